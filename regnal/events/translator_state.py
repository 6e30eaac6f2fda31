"""The small, bounded state that the event translator carries from one journal record to
the next.

The state is JSON-serializable. A publisher that restores it after a restart produces
the same events as one that ran without interruption.
"""

import math
from typing import Any, Literal, NamedTuple

from pydantic import Field, field_serializer, model_validator

from regnal.actors.facts import Facts
from regnal.actors.rest.status import parse_object
from regnal.actors.shared.stale_status import ACTIVE_LEADER_ROLES
from regnal.events.interruption_state import Interruption
from regnal.events.stored_model import StoredModel
from regnal.messages.base import (
    LSN,
    Bytes,
    Instant,
    JsonText,
    MemberName,
    RequestId,
    Seconds,
    Timeline,
    WallTime,
)
from regnal.messages.cluster import ClusterView, Revision

MAXIMUM_INCIDENTS = 20
MAXIMUM_REQUESTS = 50
MAXIMUM_SLOT_ERRORS = 100
MAXIMUM_UPGRADE_EVENTS = 20
"""Limits on the remembered incidents, requests, slot errors and upgrade events. The oldest
are discarded first.
"""

DEFAULT_TTL: Seconds = 30.0

STOPPED_STATES = ("stopping", "stopped")
"""The states that a member publishes during and after a shutdown of PostgreSQL."""

RECONNECTION_TIME: Seconds = 10.0
"""Time in which a standby reconnects to a restarted leader: two of PostgreSQL's default retries."""

_LEGACY_CLUSTER_FIELDS = frozenset(
    {"is_led", "conn_urls", "view_config", "config_revision"}
)
"""Fields that releases up to 0.2.0 stored instead of `facts`."""


class Suspicion(StoredModel):
    """This member's evidence that the leader has failed."""

    since: Instant
    first_symptom: str
    symptoms: tuple[str, ...]
    """The symptoms that persist."""

    is_outlived: bool = False
    """True if `since` cannot be taken as the start of an outage: the leader kept running
    after it, or might have stopped accepting writes before it.
    """

    resumed_at: Instant | None = None
    """Time at which an interrupted stream was restored, or None if none was."""

    has_published: bool = False
    """True if the leader has changed its member key since `since`."""

    is_reported: bool = True
    """False while a planned step of the leader explains the symptoms."""


class PendingHandover(StoredModel):
    """A leader key that names a member which might not have acquired it yet."""

    former: MemberName
    leader: MemberName
    revision: str
    is_deferred: bool = False
    """True if `leader.elected` is due when the handover completes."""


class ObservedTerm(StoredModel):
    """A leadership term, identified by the revision of the leader key."""

    leader: MemberName
    revision: str
    position: LSN = 0
    """The highest LSN that the leader published, or 0 if unknown."""

    system: str | None = None
    """The cluster's system identifier in the term's last snapshot, or None if unknown."""

    suspicion: Suspicion | None = None
    """The suspicion against the leader, or None if it is not suspected."""

    stopping_at: Instant | None = None
    """Time of the first sign that the leader is stopping PostgreSQL on purpose, or None
    if there is none.
    """

    excused_until: Instant | None = None
    """Time until which the leader's promotion, restart or stop explains the loss of a stream.
    It is infinite during that step, and None without one.
    """

    failed_at: Instant | None = None
    """Time at which the leader first published a crash or a hang, or None if it has not done
    so since it last recovered.
    """

    ended_at: Instant | None = None
    """Time at which this run of the daemon saw the term end, or None if it did not."""

    timeline: Timeline = 0
    """The timeline of the cluster in the term's last snapshot, or 0 if unknown."""

    witnesses: tuple[MemberName, ...] = ()
    """The members in that snapshot, or none if an earlier run of the daemon received it."""


class UnendedFailover(StoredModel):
    """A reported `failover.started` without an ending. It outlasts a restart of the daemon."""

    incident: str
    former: MemberName
    began: WallTime
    timeline: Timeline
    """The `timeline` of the term that ended."""

    witnesses: tuple[MemberName, ...]
    """The members that have been present since that term."""


class TrackedLeaderChange(StoredModel):
    """A change of leader, tracked from the incident that reports the end of a term."""

    incident: str
    former: MemberName
    began_at: Instant
    position: LSN = 0
    """The highest LSN that the former leader published, or 0 if unknown."""

    suspicion: Suspicion | None = None
    """The suspicion that dates the former leader's failure, or None if there is none."""

    stopping_at: Instant | None = None
    """The `stopping_at` of the term that ended."""

    backdated_by: Seconds | None = None
    """Time by which the first sign of the outage precedes the recorded start of the
    incident, or None if there was no sign.
    """

    leader: MemberName | None = None
    """The new leader, or None if there is none yet."""

    change: str = ""
    noted_at: Instant = 0.0
    system: str | None = None
    """The `system` of the term that ended."""

    told: bool = False
    """True if the completion of the change has been reported."""

    def outage_until(self, end: Instant) -> Seconds | None:
        """Return the time from the first sign of the outage to `end`, or None if there
        was none.
        """
        if self.change == "planned":
            return None if self.stopping_at is None else end - self.stopping_at
        if self.suspicion is None:
            return None
        return end - min(self.suspicion.since, self.stopping_at or end)


class CommitHold(StoredModel):
    """The period after a promotion in which commits wait for a synchronous standby."""

    since: Instant
    until: Instant | None = None
    change: TrackedLeaderChange | None = None
    """The leader change, or None until its completion has been reported."""


class ObservedPromotion(StoredModel):
    timeline: Timeline
    lsn: LSN
    at: Instant


class TrackedRequest(StoredModel):
    """A switchover or cancellation request that this member received."""

    request: RequestId
    scheduled_at: str | None
    cancels: str | None = None
    """The user who asks to cancel a scheduled switchover, or None if this requests a
    switchover.
    """


class TranslatorState(StoredModel):
    reign: ObservedTerm | None = None
    """The most recently observed term."""

    former: ObservedTerm | None = None
    """The term that ended most recently."""

    handover: PendingHandover | None = None
    upstream: MemberName | None = None
    """The member from which this one replicates, or None if none is known."""

    stream: Literal["established", "stopped", "awaited"] = "established"
    """`stopped` from the time at which the daemon stops the local server, and `awaited`
    from its next start, or from the leader's stop for an upgrade, until it streams.
    """

    facts: Facts = Facts(member="")
    """The member's facts, of which only the cluster snapshot is used and saved."""

    is_seen: bool = False
    """True if a cluster snapshot has been received since the daemon started."""

    has_seen_leader_work: bool = True
    """False from a stall, or the start of a daemon run or a term, until the leader is seen to work. An
    outage can then be older than its first sign.
    """

    dcs_since: Instant | None = 0.0
    """Time since which neither a DCS outage nor a stall has delayed the member's view, or None
    during an outage.
    """

    config: JsonText | None = None
    """The last reported dynamic configuration, or None if there was none."""

    config_read_as: Revision | None = None
    """The last revision of the key that had this content, or None if it is unknown."""

    state: str | None = None
    role: str | None = None
    timeline: Timeline | None = None
    synchronous: str | None = None
    has_unreported_names: bool = False
    """True if `synchronous` last changed while this member was not the leader."""

    is_committing: bool = False
    """True if the record shows that the commits of the local primary complete."""

    standbys: tuple[MemberName, ...] = ()
    """The members that have been connected to that primary."""

    interruptions: tuple[Interruption, ...] = ()
    unsettled: tuple[str, ...] = ()
    """IDs of the incidents that are not settled, newest last."""

    changes: tuple[TrackedLeaderChange, ...] = ()
    unended: tuple[UnendedFailover, ...] = ()
    promotion: ObservedPromotion | None = None
    hold: CommitHold | None = None
    """The hold whose release is still to be reported, or None if there is none."""

    requests: tuple[TrackedRequest, ...] = ()
    refusals: dict[str, str] = Field(default_factory=dict)
    """The last reported error for each slot that could not be changed."""

    upgrade_events: tuple[str, ...] = ()
    """IDs of the upgrade events that were reported, or that predate the daemon's start."""

    @field_serializer("facts")
    def _serialize_facts(self, facts: Facts) -> dict[str, Any]:
        """Serialize the cluster snapshot without its large parts, the raw member
        documents and the history.
        """
        if facts.cluster is None:
            return {"member": ""}
        view = facts.cluster.model_dump(
            exclude_defaults=True, exclude={"members": {"__all__": {"document"}}}
        )
        return {"member": "", "cluster": view | {"history": None}}

    @model_validator(mode="before")
    @classmethod
    def _upgrade(cls, stored: Any) -> Any:
        if isinstance(stored, dict) and stored.keys() & _LEGACY_CLUSTER_FIELDS:
            return stored | {
                "facts": {"member": "", "cluster": _legacy_cluster(stored)}
            }
        return stored

    @property
    def current_term(self) -> ObservedTerm | None:
        """Return the term in progress, or None if there is no leader."""
        return self.reign if self.facts.leader is not None else None

    def is_leader(self, name: MemberName) -> bool:
        """Return True if this member, whose name is `name`, leads as far as it knows."""
        if self.role in ACTIVE_LEADER_ROLES:
            return self.facts.leader in (None, name)
        return self.facts.leader == name and self.is_seen and self.dcs_since is not None

    def after_restart(self) -> TranslatorState:
        """Return the state for a new run of the daemon. Earlier instants may be from
        another boot, and changes during the downtime were not reported.
        """
        forgotten = dict.fromkeys(
            ("suspicion", "stopping_at", "excused_until", "failed_at", "ended_at")
        )
        terms = {
            name: term.model_copy(update={**forgotten, "witnesses": ()})
            for name, term in (("reign", self.reign), ("former", self.former))
            if term is not None
        }
        reset = {"promotion": None, "changes": (), "is_seen": False, "handover": None}
        reset |= {"hold": None, "has_seen_leader_work": False}
        return self.model_copy(update={**reset, **terms, "dcs_since": 0.0})

    def conn_url_of(self, member: MemberName) -> str | None:
        cluster = self.facts.cluster
        published = cluster.member(member) if cluster else None
        return (published.conn_url or None) if published else None

    def with_view(self, view: ClusterView, now: Instant) -> TranslatorState:
        """Return the state updated for a new cluster snapshot. Call this before the
        snapshot is applied to `facts`.
        """
        changes: dict[str, object] = {}
        if not self.is_seen:
            changes |= {"is_seen": True, "config": view.config}  # not a change
        if not self.is_seen or view.config == self.config:
            changes["config_read_as"] = view.config_revision
        current = self.current_term
        if current is not None and current.leader != view.leader_name:
            changes["former"] = current.model_copy(update={"ended_at": now})
            changes["has_seen_leader_work"] = False
            current = None
        if view.leader is not None:
            changes["reign"] = ObservedTerm(
                leader=view.leader.name,
                revision=str(view.leader.revision),
                position=max(_position(view), current.position if current else 0),
                system=view.initialize or None,
                timeline=_timeline(view),
                witnesses=tuple(member.name for member in view.members),
                suspicion=current.suspicion if current else None,
                failed_at=_failed_at(current, view, now),
                excused_until=_excused_until(self, view, now),
                stopping_at=_stopping_at(current, self.facts.cluster, view, now)
                if self.has_seen_leader_work
                else None,
            )
        return self.model_copy(update=changes)

    def find_change(self, incident: str) -> TrackedLeaderChange | None:
        for change in self.changes:
            if change.incident == incident:
                return change
        return None

    def with_change(self, change: TrackedLeaderChange) -> TranslatorState:
        others = [c for c in self.changes if c.incident != change.incident]
        return self.model_copy(
            update={"changes": (*others, change)[-MAXIMUM_INCIDENTS:]}
        )

    def with_unended(self, failover: UnendedFailover) -> TranslatorState:
        others = self.without_unended(failover.incident).unended
        return self.model_copy(
            update={"unended": (*others, failover)[-MAXIMUM_INCIDENTS:]}
        )

    def without_unended(self, incident: str) -> TranslatorState:
        remaining = tuple(one for one in self.unended if one.incident != incident)
        return self.model_copy(update={"unended": remaining})

    def with_incident(self, name: str, includes: tuple[str, ...]) -> TranslatorState:
        remaining = [n for n in self.unsettled if n != name and n not in includes]
        return self.model_copy(
            update={"unsettled": (*remaining, name)[-MAXIMUM_INCIDENTS:]}
        )

    def without_incident(self, name: str) -> TranslatorState:
        return self.model_copy(
            update={
                "unsettled": tuple(n for n in self.unsettled if n != name),
                "changes": tuple(c for c in self.changes if c.incident != name),
            }
        )

    def with_slot_error(self, slot: str, error: str) -> TranslatorState:
        others = [item for item in self.refusals.items() if item[0] != slot]
        stored = dict([*others, (slot, error)][-MAXIMUM_SLOT_ERRORS:])
        return self.model_copy(update={"refusals": stored})

    def with_request(self, request: TrackedRequest) -> TranslatorState:
        return self.model_copy(
            update={"requests": (*self.requests, request)[-MAXIMUM_REQUESTS:]}
        )

    def without_request(self, request: RequestId) -> TranslatorState:
        remaining = tuple(r for r in self.requests if r.request != request)
        return self.model_copy(update={"requests": remaining})

    def find_request(self, request: RequestId) -> TrackedRequest | None:
        for known in self.requests:
            if known.request == request:
                return known
        return None


INITIAL_STATE = TranslatorState()


class PublishedState(NamedTuple):
    """The PostgreSQL state that a member key contains."""

    state: str
    role: str
    timeline: Timeline | None


def parse_published_state(document: JsonText) -> PublishedState | None:
    """Parse the value of a member key. Return None if it lacks a valid state or role."""
    content = parse_object(document)
    state, role = content.get("state"), content.get("role")
    if not isinstance(state, str) or not isinstance(role, str):
        return None
    timeline = content.get("timeline")
    return PublishedState(state, role, timeline if isinstance(timeline, int) else None)


def is_paused(config: JsonText | None) -> bool:
    return parse_object(config).get("pause") is True


def configured_seconds(config: JsonText | None, name: str) -> Seconds | None:
    """Return an option of the dynamic configuration, or None if it is not a number."""
    try:
        return float(str(parse_object(config).get(name)))
    except ValueError:
        return None


def configured_ttl(config: JsonText | None) -> Seconds:
    return configured_seconds(config, "ttl") or DEFAULT_TTL


def unreceived_wal(
    change: TrackedLeaderChange, promotion: ObservedPromotion
) -> Bytes | None:
    """Return the bytes of WAL that the former leader had published beyond the promotion
    LSN, or None if its position is unknown.
    """
    if not change.position:
        return None
    return max(0, change.position - promotion.lsn)


def _legacy_cluster(stored: dict[str, Any]) -> dict[str, Any]:
    """Reconstruct a partial cluster snapshot from the state that release 0.2.0 saved."""
    reign, urls = stored.get("reign"), stored.get("conn_urls")
    leader = None
    if stored.get("is_led") and isinstance(reign, dict):
        leader = {"name": reign.get("leader"), "revision": reign.get("revision")}
    unknown = {"api_url": None, "state": "", "role": "", "version": None}
    required = (
        name for name, field in ClusterView.model_fields.items() if field.is_required()
    )
    return dict.fromkeys(required) | {
        "leader": leader,
        "members": [
            {"name": name, "conn_url": url, **unknown}
            for name, url in (urls.items() if isinstance(urls, dict) else ())
        ],
        "config": stored.get("view_config"),
        "config_revision": stored.get("config_revision") or None,
    }


def _failed_at(
    term: ObservedTerm | None, view: ClusterView, now: Instant
) -> Instant | None:
    if term is not None and term.failed_at is not None:
        return term.failed_at
    leader = view.leader_member
    if leader is None:
        return None
    return now if leader.state == "crashed" or leader.is_hanging else None


def _excused_until(
    memory: TranslatorState, view: ClusterView, now: Instant
) -> Instant | None:
    leader = view.leader_member
    state = leader.state if leader is not None else "stopped"
    # The stream from the former leader can end after its successor has got the key.
    term, last = memory.current_term, memory.reign
    is_new = last is not None and last.leader != view.leader_name
    term = None if is_new else term
    is_successor = is_new or (term is not None and term.excused_until == math.inf)
    awaits_promotion = is_successor and leader is not None and leader.role == "replica"
    if state in ("restarting", "stopping") or (state == "running" and awaits_promotion):
        return math.inf
    if term is None or term.excused_until is None:
        return None
    if state in ("running", "stopped"):
        return min(term.excused_until, now + RECONNECTION_TIME)
    return math.inf if (state, term.excused_until) == ("starting", math.inf) else None


def _stopping_at(
    term: ObservedTerm | None,
    before: ClusterView | None,
    view: ClusterView,
    now: Instant,
) -> Instant | None:
    """Return the `stopping_at` of the term after a snapshot in which it continues."""
    leader = view.leader_member
    if term is None or leader is None:
        return None if term is None else term.stopping_at
    if term.stopping_at is None:
        return now if leader.state in STOPPED_STATES else None
    if leader.state == "starting":
        return None
    if not leader.is_running:
        return term.stopping_at
    # During a switchover, the stream can end before the leader has published its state.
    earlier = before.leader_member if before is not None else None
    was_running = earlier is not None and earlier.is_running
    return term.stopping_at if was_running and view.failover is not None else None


def _position(view: ClusterView) -> LSN:
    leader, status = view.leader_member, view.status
    return max(
        leader.position if leader is not None else 0,
        status.optime if status is not None else 0,
    )


def _timeline(view: ClusterView) -> Timeline:
    """The history is written after a promotion, and a stopped leader publishes no timeline."""
    leader = view.leader_member
    published = (leader.timeline if leader is not None else None) or 0
    return max(published, view.history[-1].timeline + 1 if view.history else 1)
