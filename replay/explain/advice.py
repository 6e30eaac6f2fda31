"""Recommend settings that would have made an outage shorter or safer, and state their
cost.

Each function in `ADVISERS` examines one outage for one setting. No adviser recommends a
change that risks data loss, because the reader may act on the advice in a hurry.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib import import_module
from typing import Any

from regnal.actors.shared.cross_site import REMOTE_MODES
from regnal.actors.shared.failover_forecast import UNCONFIRMED_COMMIT_LEVELS
from regnal.messages.base import MemberName, Seconds
from regnal.messages.postgres import PostgresCloned
from regnal.replay.evidence.decoding import (
    JudgedCandidate,
    RaceJudged,
    RecordedSettings,
    is_synchronous,
)
from regnal.replay.evidence.evidence import MemberEvent
from regnal.replay.evidence.polled_roles import find_absent_members
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.report import Advice, Loss
lazy from regnal.configuration.schema_cluster import MIN_TTL
lazy from regnal.configuration.timers import shortest_lease

MIN_GAIN: Seconds = 2.0

SLOW_RESTART: Seconds = 5.0
"""A restart in place that takes longer than this is slower than most failovers."""

LEASE_EXPIRY_CAUSES = (
    "host_lost",
    "site_lost",
    "daemon_killed",
    "daemon_frozen",
    "daemon_stalled",
    "fenced_by_guard",
    "watchdog",
    "leader_cut_off_from_dcs",
    "unknown",
)


@dataclass(frozen=True)
class AdviceInput:
    """The input of the advisers: an outage with its cause, blockers, data loss and
    settings.
    """

    context: OutageContext
    root: str
    root_facts: Mapping[str, Any]
    blockers: tuple[CauseFinding, ...]
    loss: Loss | None
    settings: RecordedSettings
    """The former leader's settings at the time it stopped accepting writes."""


Adviser = Callable[[AdviceInput], Iterator[Advice]]


def collect_advice(inputs: AdviceInput) -> tuple[Advice, ...]:
    """Run all advisers, and return the first recommendation for each setting."""
    outage = inputs.context.outage
    if outage.upgrade is not None or outage.undo is not None:
        return ()  # these settings change neither the pause nor what an undo loses
    found: dict[str, Advice] = {}
    for adviser in ADVISERS:
        for one in adviser(inputs):
            found.setdefault(one.setting, one)
    return tuple(found.values())


def _did_successor_lose_dcs(context: OutageContext) -> bool:
    """Return True if the successor could not reach the DCS at some time in the outage."""
    spans = context.evidence.overlapping(
        context.outage.successor or "",
        "store",
        "unreachable",
        context.writes_ended,
        context.end,
    )
    return any(spans)


def advise_shorter_lease(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend a shorter lease if the outage included a long wait for the lease to
    expire.
    """
    lease = inputs.settings.get("ttl")
    if inputs.root not in LEASE_EXPIRY_CAUSES or not isinstance(lease, int | float):
        return
    if inputs.context.outage.successor in (None, inputs.context.member):
        return  # no other member took over anyway
    if any(one.code in ("paused", "no_eligible_candidate") for one in inputs.blockers):
        return  # no member could have used a lease that expired earlier
    if _did_successor_lose_dcs(inputs.context):
        return
    term = inputs.context.outage.term
    if term is None or term.ended is None or term.ended > inputs.context.end:
        return  # no journal shows when the key expired
    if term.ended - inputs.context.writes_ended < lease / 2:
        return
    if lease > MIN_TTL:
        yield Advice(
            setting="ttl",
            now=f"{lease:g}",
            try_=f"{MIN_TTL:g}",
            gain=(
                f"the leader key would have expired {lease - MIN_TTL:.0f} s earlier; a "
                "shorter lease also expires sooner during a brief DCS or daemon stall "
                "(lower loop_wait and retry_timeout to fit: loop_wait + 2 * "
                "retry_timeout <= ttl)"
            ),
        )
        return
    if inputs.context.is_led_by_patroni:
        return  # Patroni has no fencing.lease
    shortest = _compute_shortest_lease(inputs.settings)
    if shortest is not None and lease - shortest >= MIN_GAIN:
        yield Advice(
            setting="fencing.lease",
            now=f"{lease:g}",
            try_=f"{shortest:g}",
            gain=(
                f"the leader key would have expired {lease - shortest:.0f} s earlier; a "
                f"daemon or host that stalls for {shortest:g} s then also causes a "
                "failover"
            ),
        )


def _compute_shortest_lease(settings: RecordedSettings) -> Seconds | None:
    """Return the shortest allowed lease, or None if the settings are unknown."""
    loop_wait, retry_timeout = settings.get("loop_wait"), settings.get("retry_timeout")
    if loop_wait is None or retry_timeout is None:
        return None
    is_off = settings.get("watchdog_mode") == "off"
    margin = None if is_off else settings.get("watchdog_safety_margin", 0)
    return shortest_lease(loop_wait, retry_timeout, margin)


def advise_immediate_failover(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend `primary_start_timeout: 0` if restarting PostgreSQL in place took long.

    This applies only in synchronous mode, because a failover could otherwise lose
    commits.
    """
    if not is_synchronous(inputs.settings):
        return
    timeout = inputs.settings.get("primary_start_timeout")
    is_same = inputs.context.outage.successor == inputs.context.member
    took = inputs.context.end - inputs.context.writes_ended
    if inputs.root not in RESTART_CAUSES or timeout == 0 or inputs.context.was_paused:
        return
    term = inputs.context.outage.term
    if is_same and term and term.ended is not None and term.ended < inputs.context.end:
        return  # the key was free, and still no standby took over
    if (
        took < SLOW_RESTART
        or inputs.context.run is None
        or not any(_was_streaming(inputs.context, one) for one in inputs.context.others)
        or not (is_same or inputs.root == START_FAILED)
    ):
        return
    yield Advice(
        setting="primary_start_timeout",
        now=f"{timeout}",
        try_="0",
        gain=(
            "an eligible standby would have taken over instead of a restart that took "
            f"{took:.1f} s; every crash then causes a failover"
        ),
    )


START_FAILED = "start_failed_after_crash"

RESTART_CAUSES = (
    "postgres_crashed",
    "postgres_killed",
    "postgres_oom_killed",
    "postgres_stopped_by_hand",
    "disk_full",
    START_FAILED,
)
"""The causes after which `primary_start_timeout` decides between a restart and a failover."""


def advise_synchronous_mode(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend synchronous or strict mode if acknowledged transactions may have been
    lost.
    """
    loss = inputs.loss
    if loss is None or loss.acknowledged == 0 or loss.wal_bytes == 0:
        return
    if not is_synchronous(inputs.settings):
        yield Advice(
            setting="synchronous_mode",
            now="off",
            try_="on",
            gain="an automatic failover then loses no acknowledged transaction; commits wait for "
            "a standby while one is available",
        )
    elif (
        level := inputs.settings.get("synchronous_commit", "on")
    ) in UNCONFIRMED_COMMIT_LEVELS:
        yield Advice(
            setting="synchronous_commit",
            now=level,
            try_="on",
            gain="commits would have waited for the synchronous standbys",
        )
    elif loss.is_unprotected and not inputs.settings.get("synchronous_mode_strict"):
        yield Advice(
            setting="synchronous_mode_strict",
            now="false",
            try_="true",
            gain=(
                "no commit would have been acknowledged without a synchronous standby; "
                "writes then block while none is available"
            ),
        )


def advise_cross_site(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend remote synchronous standbys if the loss of a site left no eligible candidate, or
    may have lost acknowledged transactions.
    """
    mode, loss = inputs.settings.get("synchronous_cross_site", "any"), inputs.loss
    if (
        inputs.root != "site_lost"
        or mode in REMOTE_MODES
        or inputs.context.is_led_by_patroni
    ):
        return
    is_stuck = any(one.code == "no_eligible_candidate" for one in inputs.blockers)
    if is_stuck or (loss and 0 not in (loss.acknowledged, loss.wal_bytes)):
        yield Advice(
            setting="synchronous_cross_site",
            now=mode,
            try_="prefer_remote",
            gain=(
                "in synchronous mode, a healthy standby at another site then has every "
                "acknowledged commit and can take over; commits wait for that site"
            ),
        )


def advise_failsafe_mode(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend `failsafe_mode` if a DCS problem caused the outage."""
    if inputs.root not in ("dcs_down", "dcs_slow", "leader_cut_off_from_dcs"):
        return
    if inputs.settings.get("failsafe_mode") or inputs.context.was_paused:
        return
    yield Advice(
        setting="failsafe_mode",
        now="false",
        try_="true",
        gain="the primary would have continued as long as all members responded to it",
    )


def advise_on_skipped_candidates(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend changing the settings that prevented a candidate from taking over."""
    for blocker in inputs.blockers:
        is_maintenance = (
            inputs.root == "postgres_stopped_by_hand"
            and inputs.context.outage.successor == inputs.context.member
        )
        if blocker.code == "paused" and not is_maintenance:
            gain = "the primary would have been restarted or replaced automatically"
            if inputs.context.outage.ended is None and inputs.root != "postgres_frozen":
                tool = "patronictl" if inputs.context.is_led_by_patroni else "regnalctl"
                gain += (
                    f". First start PostgreSQL on {inputs.context.member} if possible, because "
                    f"the others may lack its last transactions; then run `{tool} resume`"
                )
            yield Advice(setting="pause", now="true", try_="false", gain=gain)
        for step in blocker.shown_by:
            if isinstance(step, MemberEvent) and isinstance(step.content, RaceJudged):
                for one in _select_avoidable(step.content, inputs.context):
                    yield from _advise_on_candidate(one, inputs)


def _select_avoidable(
    race: RaceJudged, context: OutageContext
) -> Iterable[JudgedCandidate]:
    """Return the candidates, unless no standby was synchronous. A higher count of synchronous
    standbys does not help a leader that has dropped them all.
    """
    rejected = {
        one.member
        for one in race.candidates
        if one.verdict.code == "CANDIDATE_NOT_SYNCHRONOUS"
    }
    known = context.evidence.members_at(context.just_before) | set(context.others)
    return () if known - {context.member} <= rejected else race.candidates


def _advise_on_candidate(one: JudgedCandidate, inputs: AdviceInput) -> Iterator[Advice]:
    name, code = one.member, one.verdict.code
    if code == "CANDIDATE_NOFAILOVER":
        yield Advice(
            setting=f"tags.nofailover, tags.failover_priority ({name})",
            now="nofailover",
            try_="failover_priority: 1",
            gain=f"{name} could have taken over; a low priority keeps it the last choice",
        )
    elif code == "CANDIDATE_NOT_SYNCHRONOUS" and _was_streaming(inputs.context, name):
        count = inputs.settings.get("synchronous_node_count") or 1
        yield Advice(
            setting="synchronous_node_count",
            now=f"{count}",
            try_=f"{count + 1}",
            gain=f"with more synchronous standbys {name} might have been one",
        )


def _was_streaming(context: OutageContext, member: MemberName) -> bool:
    """Return True if the member was running and streaming just before writes stopped."""
    evidence, timestamp = context.evidence, context.just_before
    is_running = evidence.state(member, "daemon", timestamp) == "running"
    return (
        is_running and evidence.state(member, "replication", timestamp) == "streaming"
    )


def advise_guard(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend the guard if it was disabled when the daemon died or stalled."""
    if inputs.root not in ("daemon_killed", "daemon_frozen", "daemon_stalled"):
        return
    if inputs.settings.get("guard") is not False:
        return
    yield Advice(
        setting="fencing.guard",
        now="off",
        try_="on",
        gain=(
            "the guard would have killed PostgreSQL before the lease expired; "
            "without it, a frozen daemon can cause a split-brain"
        ),
    )


def advise_rewind(inputs: AdviceInput) -> Iterator[Advice]:
    """Recommend `use_pg_rewind` if it was off and the former leader was cloned again."""
    cloned = inputs.context.evidence.first(
        inputs.context.writes_ended,
        inputs.context.evidence.end,
        PostgresCloned,
        member=inputs.context.member,
    )
    if cloned is None or inputs.settings.get("use_pg_rewind"):
        return
    if inputs.context.outage.successor in (None, inputs.context.member):
        return  # its data did not diverge
    yield Advice(
        setting="postgresql.use_pg_rewind",
        now="false",
        try_="true",
        gain=(
            f"{inputs.context.member} would have been rewound instead of cloned again "
            "(requires wal_log_hints or data checksums)"
        ),
    )


def advise_regnal(inputs: AdviceInput) -> Iterator[Advice]:
    """For an observed Patroni cluster, report the simulated outage under Regnal."""
    context = inputs.context
    if not context.is_observed:
        return
    absent = find_absent_members(context.evidence, context.writes_ended, context.end)
    if inputs.blockers or absent - {context.member} or context.outage.ended is None:
        return  # The simulation would lack what delayed the real failover.
    members = len(inputs.context.others_in_term) + 1
    # Import lazily, because no other report needs the simulator and most of the actors.
    simulation = import_module("regnal.replay.what_if.simulate_observed")
    cause = simulation.choose_simulated_cause(inputs.root, inputs.root_facts)
    instead = simulation.simulate_under_regnal(cause, inputs.settings, members)
    if instead is not None:
        yield Advice(
            setting="led by",
            now="Patroni",
            try_="Regnal",
            gain=(
                f"in a simulation, {_format_duration(instead.as_configured)} without "
                "writes with these settings, "
                f"{_format_duration(instead.with_takeover)} with quorum commit and "
                "takeover_after, which also preserve every acknowledged commit"
            ),
        )


def _format_duration(seconds: Seconds) -> str:
    return f"{seconds:.1f} s" if seconds else "less than a second"


ADVISERS: tuple[Adviser, ...] = (
    advise_regnal,
    advise_shorter_lease,
    advise_immediate_failover,
    advise_synchronous_mode,
    advise_cross_site,
    advise_failsafe_mode,
    advise_on_skipped_candidates,
    advise_guard,
    advise_rewind,
)
