"""The console's data for one cluster (see `bridges.http.console_endpoint`)."""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from math import inf
from typing import Any, NamedTuple

from regnal.actors.facts import Facts
from regnal.actors.rest.candidates import candidates_document
from regnal.actors.rest.cluster import leader_position
from regnal.actors.shared.lease import OwnLease
from regnal.actors.shared.stale_status import for_display
from regnal.actors.shared.upstreams import configured_upstream
from regnal.bridges.interface import Clock
from regnal.bridges.metric import Measurement
from regnal.console.cluster_settings import judged_settings
from regnal.console.dcs_probe import DCSProbe
from regnal.console.forecast import forecast_document
from regnal.console.incidents import MemberIncidents
from regnal.console.survey import BackupStatus, Fetch, Survey, survey_members
from regnal.console.trends import Trends, TrendSample
from regnal.console.verdict_outputs import verdict_document, verdict_metrics
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.frozen import replace
from regnal.messages.settings import Settings
from regnal.verdict.dcs_outage import MemberReports, judge_without_dcs
from regnal.verdict.judge import judge_cluster
from regnal.verdict.model import Finding, Observations, Verdict
from regnal.verdict.writes import Writes, write_availability

SURVEY_LIFETIME: Seconds = 4.0
"""The time for which all clients share one survey, which bounds the load that they can
put on the members.
"""

REPORT_LIFETIME: Seconds = 3 * SURVEY_LIFETIME
"""The time for which a survey counts as evidence while the DCS is unreachable. An open
page renews it sooner.
"""

MISSED_CYCLES = 3
"""The number of `loop_wait` cycles without a sample that makes a gap in the trends."""

_MAY_BE_PRIMARY = ("unknown", "primary", "promoting", "checkpointing")
"""The phases that agree with the key of a running primary. An observer's is always `unknown`."""

_NO_SURVEY = Survey(
    (), {}, BackupStatus(unknown="the leader has not responded yet"), {}
)


class _Membership(NamedTuple):
    """A survey applies only while this is unchanged."""

    leader: MemberName | None
    names: frozenset[MemberName]


class _RunningSurvey(NamedTuple):
    membership: _Membership
    started_at: Instant
    result: asyncio.Task[Survey]


class ClusterConsole:
    """The trends, incidents and forecast of one cluster."""

    def __init__(
        self,
        facts: Callable[[], Facts],
        fetch: Fetch,
        clock: Clock,
        *,
        write_blocker: Callable[[], str | None] = lambda: None,
        read_dcs: Callable[[], object] | None = None,
        is_outdated: Callable[[], bool] = lambda: False,
    ) -> None:
        """`facts` must be fast and thread-safe. Only its settings, lease, phase, DCS snapshot
        and DCS reachability are used. `write_blocker` gives `Observations.dcs_write_blocker`.
        `read_dcs` raises DCSUnavailable if it fails, and is called only by `details`.
        `is_outdated` gives `MemberReports.is_outdated`.
        """
        self._probe = DCSProbe(read_dcs, clock) if read_dcs else None
        self._write_blocker = write_blocker
        self._is_outdated = is_outdated
        self._facts = facts
        self._fetch = fetch
        self._clock = clock
        self._trends = Trends()
        self.incidents = MemberIncidents(fetch)
        self._incidents_at: Instant | None = None
        self._absent_since: Mapping[MemberName, str] = {}
        """When this process first reported each absent member."""

        self._recorded: ClusterView | None = None
        self._was_local_primary = False
        self._survey: _RunningSurvey | None = None
        self._finished: tuple[Instant, Survey] = (-inf, _NO_SURVEY)
        """The last complete survey, with the time of its start."""

    def record(self, *, is_local_primary: bool) -> None:
        facts = self._facts()
        settings, view = facts.settings, _current_view(facts)
        if settings is None:
            return
        writes: Writes = (
            "unknown" if view is None else write_availability(view, settings)
        )
        leader = view.leader_name if view else None
        if is_local_primary:
            if leader != facts.member or writes == "standby":
                writes, leader = "accepted", facts.member
        elif self._was_local_primary and leader == facts.member and writes != "standby":
            writes = "refused"  # the member key does not show that yet
        is_witnessed = is_local_primary or self._was_local_primary
        sample = TrendSample(
            writes=writes,
            leader=leader,
            lags=_lags(view) if view else {},
            is_confirmed=is_witnessed or _shows_activity(self._recorded, view),
            ttl=settings.ttl,
            valid_for=MISSED_CYCLES * settings.loop_wait,
        )
        self._trends.add(sample, self._clock())
        self._recorded = view
        # A primary that has stopped remains a witness until another member leads.
        self._was_local_primary = is_local_primary or (
            self._was_local_primary and leader == facts.member and writes == "refused"
        )

    def trends(self, minutes: int) -> dict[str, Any]:
        return self._trends.document(minutes * 60, self._clock(), time.time())

    def details(self, own_incidents: JsonText | None = None) -> dict[str, Any]:
        facts = self._facts()
        if own_incidents is not None:
            self.incidents.set_own(facts.member, own_incidents)
        view = facts.cluster
        members = view.members if view else ()
        verdict, lacks_dcs = self._judge(facts), self._lacks_dcs(facts)
        if self._probe is not None:
            self._probe.start()
        return {
            # The probe can know this before the rest of the process does.
            **({"store_answers": False} if lacks_dcs else {}),
            "verdict": verdict_document(verdict),
            "writes": self._writes(facts),
            "upstreams": {
                one.name: configured_upstream(view, one) for one in members if view
            },
            "problems": verdict.problems,
            "blocked_actions": _blocked_actions(None if lacks_dcs else view),
            "cluster_incidents": self.incidents.rows(),
            "incidents_unknown": self.incidents.unknown,
            "lost_members": self._describe_absent(verdict),
        }

    def measurements(self) -> Sequence[Measurement]:
        facts = self._facts()
        is_leader = (
            facts.cluster is not None and facts.cluster.leader_name == facts.member
        )
        return list(verdict_metrics(self._judge(facts), is_leader=is_leader))

    def _judge(self, facts: Facts) -> Verdict:
        view, settings = facts.cluster, facts.settings
        if view is None or settings is None:
            return judge_without_dcs(settings, None)
        if self._lacks_dcs(facts):
            return judge_without_dcs(judged_settings(view, settings), self._reports())
        verdict = self._judge_snapshot(view, settings)
        if not _has_stepped_down(facts):
            return verdict
        doubt = Finding(
            "LEADER_IN_DOUBT",
            "critical",
            facts.member,
            "has stopped being the primary, which its last snapshot of the DCS does not show",
            "if this lasts, check its connection to the DCS, and see its log",
        )
        return replace(verdict, findings=(doubt, *verdict.findings))

    def _judge_snapshot(self, view: ClusterView, settings: Settings) -> Verdict:
        observed = Observations(time.time(), self._write_blocker())
        return judge_cluster(view, judged_settings(view, settings), observed)

    def _lacks_dcs(self, facts: Facts) -> bool:
        settings = facts.settings
        if settings is None or facts.store_lost_at is not None:
            return True
        if self._probe is not None and self._probe.is_overdue():
            return True
        return _has_missed_renewal(facts.lease, settings, self._clock())

    def _reports(self) -> MemberReports | None:
        """Return the responses to the last survey, or None if there are no recent ones."""
        survey = self._recent_survey()
        return survey and MemberReports(
            survey.peers, survey.troubles, self._is_outdated()
        )

    def _recent_survey(self) -> Survey | None:
        asked_at, survey = self._finished
        return survey if self._clock() < asked_at + REPORT_LIFETIME else None

    def _writes(self, facts: Facts) -> Writes:
        if facts.cluster and facts.settings and not self._lacks_dcs(facts):
            if _has_stepped_down(facts):
                return "unknown"
            return write_availability(facts.cluster, facts.settings)
        reports = self._reports()
        return "accepted" if reports and reports.accepts_writes else "unknown"

    def _describe_absent(self, verdict: Verdict) -> list[dict[str, Any]]:
        now = datetime.now(UTC).isoformat()
        self._absent_since = since = {
            one.name: self._absent_since.get(one.name, now) for one in verdict.absent
        }
        incidents = {
            one.get("member"): one["name"]
            for one in reversed(self.incidents.merged)
            if one["open"] and not one["acknowledged"]
        }
        return [
            {
                "name": one.name,
                "site": one.site,
                "since": since[one.name],
                "incident": incidents.get(one.name),
            }
            for one in verdict.absent
        ]

    async def refresh_incidents(self) -> None:
        facts, now, last = self._facts(), self._clock(), self._incidents_at
        view, settings = facts.cluster, facts.settings
        is_due = last is None or now - last >= SURVEY_LIFETIME
        if is_due and view is not None and settings is not None:
            self._incidents_at = now
            await self.incidents.refresh(view, settings, facts.member)

    async def share_incidents(self, own_incidents: JsonText) -> None:
        if not self.incidents.note_news(own_incidents):
            return
        # A member that has just refreshed its lists ignores the first announcement.
        for delay in (0, SURVEY_LIFETIME):
            await asyncio.sleep(delay)
            facts = self._facts()
            if facts.cluster is not None:
                await asyncio.gather(
                    self.refresh_incidents(),
                    self.incidents.announce(facts.cluster, facts.member),
                )

    async def forecast(self, wait: Seconds | None = None) -> dict[str, Any]:
        """Return the body of `GET /forecast`. If the members' responses take longer than `wait`,
        use the previous ones if they are recent.
        """
        facts, now = self._facts(), self._clock()
        view, settings, survey = facts.cluster, facts.settings, self._survey
        if view is None or settings is None:
            return _EMPTY_FORECAST | {
                "age": 0.0,
                "unknown": "the DCS has not been read",
            }
        if (
            survey is None
            or survey.membership != _membership(view)
            or (survey.result.done() and now - survey.started_at >= SURVEY_LIFETIME)
        ):
            task = asyncio.create_task(self._run_survey(view, now))
            survey = self._survey = _RunningSurvey(_membership(view), now, task)
        try:
            # Other clients wait for the same task, so this one must not cancel it.
            responses = await asyncio.wait_for(asyncio.shield(survey.result), wait)
            asked_at = survey.started_at
        except TimeoutError:
            recent = self._recent_survey()
            asked_at, responses = self._finished if recent else (now, _NO_SURVEY)
        verdict = self._judge_snapshot(view, settings)
        document = forecast_document(
            view, judged_settings(view, settings), responses, verdict
        )
        unknown = None
        if self._lacks_dcs(self._facts()):
            unknown = "the DCS is unreachable, and a failover needs it"
            document = document | {"sites": [], "site_warnings": []}
        elif view.leader is None:
            unknown = "the cluster has no leader"
        return document | {
            "age": round(self._clock() - asked_at, 1),
            "unknown": unknown,
            "failover": None if unknown else document["failover"],
        }

    async def candidates(self) -> dict[str, Any]:
        """Return the body of `GET /candidates`, for a client that has been authorized."""
        facts = self._facts()
        view, settings = facts.cluster, facts.settings
        if view is None or settings is None:
            return {"members": [], "slots": {}}
        survey = await survey_members(view, self._fetch)
        return candidates_document(survey.peers, view, settings)

    async def responding_members(self) -> list[MemberView]:
        """Query the members now, and return those that respond."""
        view = self._facts().cluster
        if view is None:
            return []
        survey = await survey_members(view, self._fetch)
        names = {one.name for one in survey.peers if one.answered}
        return [one for one in view.members if one.name in names]

    async def _run_survey(self, view: ClusterView, now: Instant) -> Survey:
        survey = await survey_members(view, self._fetch)
        self._finished = now, survey
        for peer in survey.peers:
            if (peer.role, peer.state) == ("primary", "running"):
                self._trends.confirm(peer.name, now)
        return survey


_EMPTY_FORECAST: dict[str, Any] = {
    "members": [],
    "leader": None,
    "failover": None,
    "sites": [],
    "site_warnings": [],
    "backup": {"ended": None, "problem": None, "unknown": "the leader is unknown"},
}


def _membership(view: ClusterView) -> _Membership:
    return _Membership(view.leader_name, frozenset(one.name for one in view.members))


def _has_missed_renewal(lease: OwnLease, settings: Settings, now: Instant) -> bool:
    """Return True if the leader's snapshot is old, although it has not noted a loss of the DCS.
    The actors of a starved daemon can be far behind its REST API.
    """
    if lease.until is None:
        return False
    renewed_at = lease.until - (lease.ttl or settings.ttl)
    return now > renewed_at + settings.loop_wait + settings.retry_timeout


def _has_stepped_down(facts: Facts) -> bool:
    """Return True if the snapshot has this member as the writable leader, which it no longer is."""
    view, settings = facts.cluster, facts.settings
    if view is None or settings is None or view.leader_name != facts.member:
        return False
    is_writable = write_availability(view, settings) == "accepted"
    return is_writable and facts.phase not in _MAY_BE_PRIMARY


def _current_view(facts: Facts) -> ClusterView | None:
    """Return the DCS snapshot, or None if there is none or the DCS is unreachable."""
    return facts.cluster if facts.store_lost_at is None else None


def _shows_activity(before: ClusterView | None, view: ClusterView | None) -> bool:
    """Return True if the leader of `before` has written its member key since."""
    earlier = before.leader_member if before else None
    later = view.member(earlier.name) if view and earlier else None
    return later is not None and later != earlier


def _lags(view: ClusterView) -> dict[MemberName, int]:
    """Return the replay lag of each replica, as `regnalctl list` shows it."""
    if view.leader is None:
        return {}
    position = leader_position(view)
    return {
        one.name: max(0, position - lsn)
        for one in (for_display(view, member) for member in view.members)
        if one.name != view.leader_name and (lsn := one.replay_lsn or one.xlog_location)
    }


def _blocked_actions(view: ClusterView | None) -> dict[str, str]:
    """Return the actions that cannot succeed now, each with the reason."""
    if view is None:
        actions = ("switchover", "cancel_switchover", "failover", "pause")
        return dict.fromkeys((*actions, "reinitialize"), "the DCS is unreachable")
    if all(member.name == view.leader_name for member in view.members):
        return dict.fromkeys(("switchover", "failover"), "there is no replica")
    return {}
