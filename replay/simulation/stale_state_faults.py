"""Fault scenarios in which information is missing or stale, or an
operation hangs.

Each was first encountered outside the simulator: a WAL position that is not available
yet, a member that is still starting, a DCS that lost keys or restored old ones, or a
hung server. In these scenarios, a rule that treats an unknown value as known loses
acknowledged rows, and a rule that only retries waits forever.
"""

import random
from collections.abc import Sequence
from dataclasses import replace

from regnal.messages.base import Instant, MemberName
from regnal.replay.simulation.faults import (
    LAST,
    PRIMARY,
    STANDBY,
    SYNC,
    Fault,
    FaultGroup,
)
from regnal.replay.simulation.targeted_faults import (
    HOST_LOSS_FAULTS,
    TARGETED_SCENARIOS,
    FaultScenario,
    dcs_responses_are_lost,
    draw_seconds,
    shift_faults,
    the_leader_is_lost,
)


def a_voter_has_yet_to_replay(rng: random.Random) -> FaultGroup:
    """Crash the only standby that has the latest rows while its replay lags, so that it
    reports less WAL than it has. The leader fails too.
    """
    ahead, behind = rng.sample((STANDBY, LAST), 2)
    # Favor a loss before the leader has dropped the standby that is cut off.
    latest = rng.choice((4, 10))
    held, lost = draw_seconds(rng, 2, latest), draw_seconds(rng, 20, 40)
    faults = [
        Fault(0.0, "hold_replay", (ahead,), 90, draw_seconds(rng, 1, 40)),
        Fault(1.0, "cut_pair", (PRIMARY, behind), 90),
        Fault(held, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 120),
    ]
    if rng.random() < 0.5:
        return [*faults, Fault(held + 0.1, "kill_host", (ahead,), lost)]
    return [*faults, Fault(held + lost / 2, "kill_backend", (ahead,))]


def all_stop_in_a_pause(rng: random.Random) -> FaultGroup:
    """Stop all servers cleanly, one after another, during a pause. One of them is slow
    to start again.
    """
    first = draw_seconds(rng, 1, 8)
    return [
        Fault(0.0, "pause", (), 20),
        Fault(first, "stop_postgres", (STANDBY,)),
        Fault(first + draw_seconds(rng, 0, 3), "stop_postgres", (LAST,)),
        Fault(first + draw_seconds(rng, 3, 8), "stop_postgres", (PRIMARY,)),
        Fault(
            0.0,
            "slow_start",
            (rng.choice((PRIMARY, STANDBY, LAST)),),
            40,
            draw_seconds(rng, 1, 15),
        ),
    ]


def the_dcs_comes_back_empty(rng: random.Random) -> FaultGroup:
    """Bring the DCS back empty after an outage shorter or longer than the lease. In
    half of the cases, also replace a standby's host.
    """
    downtime = rng.choice((draw_seconds(rng, 2, 15), draw_seconds(rng, 25, 60)))
    faults = [Fault(0.0, "empty_store", (), downtime)]
    if rng.random() < 0.5:
        member = rng.choice((STANDBY, LAST, SYNC))
        faults.append(Fault(0.0, "replace_host", (member,), downtime * rng.random()))
    return faults


def the_dcs_is_restored(rng: random.Random) -> FaultGroup:
    """Restore the DCS from a backup that was taken before the leader or the synchronous
    standby changed.
    """
    kind = rng.choice(("switchover", "kill_host", "stop_daemon", "cut_from_peers"))
    change = Fault(
        3.0, kind, () if kind == "switchover" else (PRIMARY,), draw_seconds(rng, 25, 35)
    )
    faults = [
        Fault(0.0, "restore_store", (), 60, draw_seconds(rng, 1, 45)),
        change if kind != "switchover" else Fault(3.0, kind),
    ]
    if rng.random() < 0.7:
        pair = (PRIMARY, rng.choice((STANDBY, LAST, SYNC)))
        faults.append(Fault(40.0, "cut_pair", pair, draw_seconds(rng, 22, 60)))
    return faults


def two_start_the_same_timeline(rng: random.Random) -> FaultGroup:
    """Cause two promotions to the same timeline number: the second successor never sees
    the first, which returns later.
    """
    first, second = draw_seconds(rng, 1, 3), draw_seconds(rng, 28, 40)
    return [
        Fault(0.0, "cut_pair", (STANDBY, LAST), second + 20),
        Fault(first, "kill_host", (PRIMARY,), second + draw_seconds(rng, 20, 60)),
        Fault(
            second, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), draw_seconds(rng, 25, 60)
        ),
    ]


def a_session_ends_too_early(rng: random.Random) -> FaultGroup:
    """Expire a member's session early, as Consul does when the local agent fails, while
    the leader key remains.
    """
    ended = Fault(0.0, "end_session", (rng.choice((PRIMARY, SYNC, LAST)),))
    if rng.random() < 0.5:
        return [ended]
    kind = rng.choice(("cut_from_store", "cut_off"))
    cut = Fault(0.0, kind, (PRIMARY,), draw_seconds(rng, 2, 40))
    return [cut, replace(ended, at=0.5, targets=(PRIMARY,))]


def the_leader_hangs(rng: random.Random) -> FaultGroup:
    """Freeze the leader's PostgreSQL, briefly or for a long time, while its daemon
    keeps running.
    """
    span = rng.choice((draw_seconds(rng, 1, 15), draw_seconds(rng, 30, 90)))
    return [Fault(0.0, "freeze_postgres", (PRIMARY,), span)]


def a_query_holds_up_the_successor(rng: random.Random) -> FaultGroup:
    return [
        Fault(0.0, "hold_replay", (STANDBY,), 90, draw_seconds(rng, 0.5, 20)),
        Fault(0.0, "hold_replay", (LAST,), 90, draw_seconds(rng, 0.5, 20)),
        Fault(draw_seconds(rng, 2, 8), rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 90),
    ]


def the_successor_promotes_for_minutes(rng: random.Random) -> FaultGroup:
    late = draw_seconds(rng, 20, 150)
    faults = [
        Fault(0.0, "late_promotion", (member,), 200, late) for member in (STANDBY, LAST)
    ]
    return [*faults, Fault(1.0, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 60)]


def the_dcs_link_is_slow(rng: random.Random) -> FaultGroup:
    """Slow the leader's network down so that DCS requests can arrive after they have
    timed out.
    """
    late = draw_seconds(rng, 1, 15)
    return [Fault(0.0, "slow_network", (PRIMARY,), draw_seconds(rng, 40, 90), late)]


def reads_are_delayed(rng: random.Random) -> FaultGroup:
    late = Fault(
        0.0, "slow_reads", (), draw_seconds(rng, 20, 60), draw_seconds(rng, 0.5, 6)
    )
    others = (the_leader_is_lost, dcs_responses_are_lost, *TARGETED_SCENARIOS)
    return [late, *rng.choice(others)(rng)]


def draw_stale_state_scenario(
    rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> FaultGroup:
    """Draw one of `STALE_STATE_SCENARIOS`. In half of the cases, add one of `TARGETED_SCENARIOS` up to a
    minute later.
    """
    faults = rng.choice(STALE_STATE_SCENARIOS)(rng)
    if rng.random() < 0.5:
        faults += shift_faults(
            draw_seconds(rng, 0, 60), rng.choice(TARGETED_SCENARIOS)(rng)
        )
    return shift_faults(at, faults)


STALE_STATE_SCENARIOS: tuple[FaultScenario, ...] = (
    a_voter_has_yet_to_replay,
    all_stop_in_a_pause,
    the_dcs_comes_back_empty,
    the_dcs_is_restored,
    two_start_the_same_timeline,
    a_session_ends_too_early,
    the_leader_hangs,
    a_query_holds_up_the_successor,
    the_successor_promotes_for_minutes,
    the_dcs_link_is_slow,
    reads_are_delayed,
)
