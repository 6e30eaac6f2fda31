"""The console's data for one cluster (see `bridges.http.console_endpoint`)."""

import asyncio
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

from regnal.actors.facts import Facts
from regnal.actors.rest.candidates import candidates_document
from regnal.actors.rest.cluster import leader_position
from regnal.actors.shared.stale_status import for_display
from regnal.actors.shared.upstreams import configured_upstream
from regnal.bridges.interface import Clock
from regnal.configuration.problems import ConfigurationError
from regnal.messages.base import Instant, JsonText, MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import Settings
from regnal.runtime.console.cluster_settings import cluster_settings
from regnal.runtime.console.forecast import forecast_document
from regnal.runtime.console.incidents import MemberIncidents
from regnal.runtime.console.lost_members import LostMembers
from regnal.runtime.console.survey import Fetch, survey_members
from regnal.runtime.console.trends import Trends, TrendSample, Writes
from regnal.runtime.console.writes import may_block_commits, write_availability
from regnal.runtime.member_warnings import member_problem

SURVEY_LIFETIME: Seconds = 4.0
"""The time for which all clients share one survey, which bounds the load that they can
put on the members.
"""

MISSED_CYCLES = 3
"""The number of `loop_wait` cycles without a sample that makes a gap in the trends."""


class _RunningSurvey(NamedTuple):
    leader: MemberName | None
    started_at: Instant
    document: "asyncio.Task[dict[str, Any]]"


class ClusterConsole:
    """The trends, incidents and forecast of one cluster. It has no thread of its own."""

    def __init__(
        self,
        facts: Callable[[], Facts],
        fetch: Fetch,
        clock: Clock,
        dcs_hosts: Callable[[], Sequence[str]],
        dcs_lacks_spare: Callable[[], bool] = lambda: False,
        ensemble: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        """`facts` must be fast and thread-safe. Only its settings, DCS snapshot and DCS
        reachability are used. `dcs_hosts` returns the hosts of the configured DCS servers.
        `dcs_lacks_spare` is `EmbeddedDCS.lacks_spare_voter`. `ensemble` returns
        `ensemble_hosts`.
        """
        self._dcs_hosts = dcs_hosts
        self._dcs_lacks_spare = dcs_lacks_spare
        self._ensemble = ensemble
        self._facts = facts
        self._fetch = fetch
        self._clock = clock
        self._trends = Trends()
        self.incidents = MemberIncidents(fetch)
        self._incidents_at: Instant | None = None
        self._lost = LostMembers()
        self._recorded: ClusterView | None = None
        self._was_local_primary = False
        self._survey: _RunningSurvey | None = None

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
        if view is not None:
            self._lost.record(view)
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
        current, settings = _current_view(facts), facts.settings
        return {
            "writes": write_availability(current, settings)
            if current and settings
            else "unknown",
            "upstreams": {
                one.name: configured_upstream(view, one) for one in members if view
            },
            "problems": _problems(view, settings) if view else {},
            "blocked_actions": _blocked_actions(current),
            "cluster_incidents": self.incidents.rows(),
            "incidents_unknown": self.incidents.unknown,
            "lost_members": self._lost.document(
                view, self.incidents.merged, settings.ttl
            )
            if view and settings
            else [],
        }

    async def refresh_incidents(self) -> None:
        facts, now, last = self._facts(), self._clock(), self._incidents_at
        if facts.cluster is None or (last is not None and now - last < SURVEY_LIFETIME):
            return
        self._incidents_at = now
        others = [one for one in facts.cluster.members if one.name != facts.member]
        await self.incidents.refresh(others)

    async def forecast(self) -> dict[str, Any]:
        facts, now = self._facts(), self._clock()
        view, settings, survey = facts.cluster, facts.settings, self._survey
        if view is None or settings is None:
            return _EMPTY_FORECAST | {
                "age": 0.0,
                "unknown": "the DCS has not been read",
            }
        if (
            survey is None
            or survey.leader != view.leader_name
            or (survey.document.done() and now - survey.started_at >= SURVEY_LIFETIME)
        ):
            task = asyncio.create_task(self._run_survey(view, settings, now))
            survey = self._survey = _RunningSurvey(view.leader_name, now, task)
        # Other clients wait for the same task, so one that disconnects must not cancel it.
        document = await asyncio.shield(survey.document)
        unknown = None
        if _current_view(self._facts()) is None:
            unknown = "the DCS is unreachable, and a failover needs it"
            document = document | {"sites": [], "site_warnings": []}
        elif view.leader is None:
            unknown = "the cluster has no leader"
        elif document["failover"]["successor"] and self._dcs_lacks_spare():
            unknown = (
                "this process reaches no spare voter of the DCS, which may lose its "
                "majority with the leader's host"
            )
        return document | {
            "age": round(self._clock() - survey.started_at, 1),
            "unknown": unknown,
            "failover": None if unknown else document["failover"],
        }

    async def candidates(self) -> dict[str, Any]:
        """Return the body of `GET /candidates`, for a client that has been authorized."""
        facts = self._facts()
        view, settings = facts.cluster, facts.settings
        if view is None or settings is None:
            return {"members": [], "slots": {}}
        survey = await survey_members(view, settings, self._fetch)
        return candidates_document(survey.peers, view, settings)

    async def _run_survey(
        self, view: ClusterView, settings: Settings, now: Instant
    ) -> dict[str, Any]:
        survey = await survey_members(view, settings, self._fetch)
        for peer in survey.peers:
            if (peer.role, peer.state) == ("primary", "running"):
                self._trends.confirm(peer.name, now)
        lease = _longest_lease(view, settings)
        return forecast_document(
            view, settings, survey, lease, self._dcs_hosts(), self._ensemble()
        )


_EMPTY_FORECAST: dict[str, Any] = {
    "members": [],
    "leader": None,
    "failover": None,
    "sites": [],
    "site_warnings": [],
    "backup": {"ended": None, "problem": None, "unknown": "the leader is unknown"},
}


def _current_view(facts: Facts) -> ClusterView | None:
    """Return the DCS snapshot, or None if there is none or the DCS is unreachable."""
    return facts.cluster if facts.store_lost_at is None else None


def _longest_lease(view: ClusterView, settings: Settings) -> Seconds:
    """Return the TTL of the leader's lease, or an upper bound. A shorter `fencing.lease`
    is known only to the member that sets it.
    """
    if view.leader_name == settings.name:
        return settings.ttl
    try:
        return max(settings.ttl, cluster_settings(settings.scope, view.config).ttl)
    except ConfigurationError:
        return settings.ttl


def _problems(view: ClusterView, settings: Settings | None) -> dict[MemberName, str]:
    problems = {
        one.name: problem
        for one in view.members
        if (problem := member_problem(view, one))
    }
    if settings and view.leader_name and may_block_commits(view, settings):
        problems.setdefault(
            view.leader_name,
            "commits are probably blocked, because no synchronous standby is running "
            "(synchronous_mode_strict)",
        )
    return problems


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
        actions = ("switchover", "failover", "pause", "reinitialize")
        return dict.fromkeys(actions, "the DCS is unreachable")
    if all(member.name == view.leader_name for member in view.members):
        return dict.fromkeys(("switchover", "failover"), "there is no replica")
    return {}
