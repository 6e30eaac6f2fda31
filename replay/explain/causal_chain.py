"""Trace the causal chain from the end of an outage back to its first cause, across
members.

Within one member, each message records the message that caused it. Between members, the
link is the leader key: a member that sees the key change observes the former leader's
release or transfer of the lease.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from pydantic_core import to_json

from regnal.actors.election.rules import UNEVENTFUL
from regnal.messages.base import MemberName, Seconds
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.message_text import describe_record
from regnal.replay.explain.report import Link, Reference
from regnal.replay.explain.window import IncidentRecords, MemberRecord

MAX_FACTS_BYTES = 8 * 1024
"""Maximum size in bytes of the facts in one link. The journal has the complete facts."""

LEASE_RELEASE_TYPES = ("leader_released", "leader_handed_over", "release_leader")
"""Message types with which a leader releases or transfers its lease."""

MAX_WATCH_DELAY: Seconds = 2.0
"""Time within which watchers see a change of the leader key."""

NOTABLE_TYPES = frozenset(
    {
        "actor_failed",
        "clock_skew_seen",
        "clock_stepped",
        "crash_recovered",
        "daemon_started",
        "database_initialised",
        "demote_postgres",
        "diverged_wal_kept",
        "divergence_checked",
        "failsafe_answered",
        "fencing_judged",
        "guard_failed",
        "guard_fenced",
        "intent_failed",
        "leader_acquired",
        "leader_elected",
        "leader_handed_over",
        "leader_lost",
        "leader_released",
        "lease_refused",
        "lease_unconfirmed",
        "member_joined",
        "member_left",
        "operation_failed",
        "peers_probed",
        "postgres_cloned",
        "postgres_promoted",
        "postgres_rewound",
        "postgres_started",
        "postgres_stopped",
        "postmaster_exited",
        "pre_promote_ended",
        "recovery_skipped",
        "replication_ended",
        "restart_requested",
        "shutdown_completed",
        "shutdown_requested",
        "stall_noticed",
        "store_answered",
        "store_unreachable",
        "switchover_requested",
        "upgrade_installed",
        "upgrade_prepared",
        "upgrade_staged",
    }
)
"""Message types that always appear in a report."""

REPORTED_ACTORS = ("election", "postgres_supervisor", "sync_standby_manager")
"""Actors whose decisions appear in a report."""


def is_reported(one: MemberRecord) -> bool:
    """Return True if the record is important enough to appear in the report."""
    if not one.is_step:
        return one.kind in NOTABLE_TYPES
    return (
        one.component in REPORTED_ACTORS
        and one.kind != ""
        and one.kind not in UNEVENTFUL
    )


def build_causal_chain(
    end: MemberRecord | None,
    former: MemberName,
    records: IncidentRecords,
    roots: Iterable[str] = (),
) -> tuple[Link, ...]:
    """Return the chain from the first cause to `end`, or an empty tuple if `end` is
    None.

    `roots` holds the IDs of the messages, from any member, that show the cause. Those
    that the chain does not reach are placed at its start.
    """
    if end is None:
        return ()
    backwards = list(_walk_causes(end, records))
    first = backwards[-1]
    if first.member != former:
        release = _find_lease_release(first, former, records)
        if release is not None:
            backwards += _walk_causes(release, records)
    known = {one.id for one in backwards}
    before = [
        records.messages[root]
        for root in roots
        if root in records.messages and root not in known
    ]
    before.sort(key=lambda one: one.timestamp)
    return build_links([*before, *reversed(backwards)], records)


def build_links(
    selected: Iterable[MemberRecord], records: IncidentRecords
) -> tuple[Link, ...]:
    """Convert journal records to the `Link` values of a report."""
    return tuple(build_link(one, records) for one in selected)


def build_link(one: MemberRecord, records: IncidentRecords) -> Link:
    return Link(
        moment=one.timestamp,
        member=one.member,
        part=one.component,
        what=one.kind,
        is_decision=one.is_step,
        heard=records.type_of(one.id) if one.is_step else None,
        facts=summarize_facts(one),
        said=tuple(filter(None, map(records.type_of, one.emitted))),
        text=describe_record(
            one.kind, one.data, is_decision=one.is_step, offset=one.offset
        ),
        at=Reference(member=one.member, record=one.record),
    )


def summarize_facts(one: MemberRecord) -> dict[str, Any]:
    """Return the record's facts without the cluster view, control data and oversized
    values.

    `regnal replay state` shows the complete state.
    """
    facts = {
        name: value
        for name, value in one.data.items()
        if name not in ("view", "control")
    }
    if len(to_json(facts)) <= MAX_FACTS_BYTES:
        return facts
    return {
        name: value
        for name, value in facts.items()
        if len(to_json(value)) <= MAX_FACTS_BYTES // 8
    }


def list_member_events(
    member: MemberName, records: IncidentRecords
) -> tuple[Link, ...]:
    """Return the member's notable observations and decisions.

    Repetitions are collapsed into one entry, with their count and the time of the last
    one.
    """
    entries: list[Link] = []
    counts: list[int] = []
    last: list[float] = []
    for one in records.of_member(member):
        if not is_reported(one):
            continue
        found = build_link(one, records)
        repeated_index = next(
            (
                i
                for i in range(-1, -1 - MAX_CYCLE_LENGTH, -1)
                if _is_repetition(entries, i, found)
            ),
            None,
        )
        if repeated_index is None:
            entries.append(found)
            counts.append(1)
            last.append(found.moment)
        else:
            counts[repeated_index] += 1
            last[repeated_index] = found.moment
    return tuple(
        _add_repeat_count(one, times, until)
        for one, times, until in zip(entries, counts, last, strict=True)
    )


MAX_CYCLE_LENGTH = 2
"""Longest cycle of entries that is collapsed as a repetition, such as a request and
response.
"""


def _is_repetition(entries: Sequence[Link], index: int, one: Link) -> bool:
    if -index > len(entries):
        return False
    before = entries[index]
    return (before.part, before.what, before.text) == (one.part, one.what, one.text)


def _add_repeat_count(one: Link, times: int, until: float) -> Link:
    if times == 1:
        return one
    text = f"{one.text}, {times} times until {format_clock(until)}"
    return one.model_copy(update={"text": text})


def _walk_causes(end: MemberRecord, records: IncidentRecords) -> Iterator[MemberRecord]:
    """Yield a message and its causes, newest first: message, emitting step, handled
    message.
    """
    seen: set[str] = set()
    message: MemberRecord | None = end
    while message is not None and message.id not in seen:
        seen.add(message.id)
        yield message
        step = records.emitting_steps.get(message.id)
        if step is not None:
            yield step
        message = records.messages.get(message.cause or "")


def _find_lease_release(
    seen: MemberRecord, former: MemberName, records: IncidentRecords
) -> MemberRecord | None:
    """Return the former leader's release or transfer of the lease near `seen`, or None."""
    found: Sequence[MemberRecord] = [
        one
        for one in records.of_member(former)
        if not one.is_step
        and one.kind in LEASE_RELEASE_TYPES
        and -MAX_WATCH_DELAY <= one.timestamp - seen.timestamp <= MAX_WATCH_DELAY
    ]
    return found[-1] if found else None
