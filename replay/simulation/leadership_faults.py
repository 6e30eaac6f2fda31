"""Fault scenarios in which a member could be mistaken about who has led, or about another member's
settings: careless administrators, hooks that fail, a restored DCS and a deleted `sync` key.
"""

import random
from collections.abc import Sequence

from regnal.messages.base import Instant, MemberName
from regnal.replay.simulation.faults import LAST, PRIMARY, STANDBY, Fault, FaultGroup
from regnal.replay.simulation.targeted_faults import (
    HOST_LOSS_FAULTS,
    TARGETED_SCENARIOS,
    FaultScenario,
    draw_seconds,
    shift_faults,
)


def a_pause_ends_without_the_leaders_daemon(rng: random.Random) -> FaultGroup:
    """Resume before or after the lease of a primary without a daemon has expired."""
    kind = rng.choice(("stop_daemon", "kill_daemon", "freeze_daemon", "cut_from_store"))
    return [
        Fault(0.0, "careless_pause", (), draw_seconds(rng, 4, 50)),
        Fault(draw_seconds(rng, 0, 3), kind, (PRIMARY,), draw_seconds(rng, 60, 90)),
    ]


def a_restored_key_names_a_running_primary(rng: random.Random) -> FaultGroup:
    """Restart the daemon of a replaced primary at about the time when the DCS returns."""
    outage = draw_seconds(rng, 1, 8)
    return [
        Fault(0.0, "restore_store", (), 60, outage),
        Fault(
            1.0,
            "kill_daemon_and_guard",
            (PRIMARY,),
            59 + outage + draw_seconds(rng, -1, 2),
        ),
    ]


def the_leases_differ(rng: random.Random) -> FaultGroup:
    """Give the standbys a shorter lease, and then cut the leader off in two steps."""
    lease = rng.choice((8, 12, 16))
    faults = [Fault(0.0, "set_lease", (one,), 0, lease) for one in (STANDBY, LAST)]
    if rng.random() < 0.5:
        return [
            *faults,
            Fault(12.0, "cut_from_store", (PRIMARY,), 90),
            Fault(draw_seconds(rng, 25, 50), "cut_from_peers", (PRIMARY,), 60),
        ]
    at = draw_seconds(rng, 12, 22)
    return [
        *faults,
        Fault(at, "cut_off", (PRIMARY,), 60),
        Fault(at + 0.1, "empty_store", (), draw_seconds(rng, 1, 3)),
    ]


def a_restore_predates_a_setting(rng: random.Random) -> FaultGroup:
    return [
        Fault(0.0, "restore_store", (), 25, draw_seconds(rng, 1, 40)),
        Fault(draw_seconds(rng, 1, 10), "set_ttl", (), 0, rng.choice((40, 50))),
    ]


def the_successors_hook_fails(rng: random.Random) -> FaultGroup:
    successor = rng.choice((STANDBY, LAST))
    change = rng.choice(
        (
            Fault(2.0, "switchover", (successor,)),
            Fault(2.0, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 120),
        )
    )
    return [Fault(0.0, "failing_hook", (successor,), 120), change]


def the_successors_replay_hangs(rng: random.Random) -> FaultGroup:
    return [
        Fault(0.0, "hang_replay", (rng.choice((STANDBY, LAST)),), 200),
        Fault(draw_seconds(rng, 1, 30), rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 170),
    ]


def the_sync_key_is_deleted_without_a_leader(rng: random.Random) -> FaultGroup:
    """Let a standby fall behind, lose the leader and perhaps the other standby, and delete the key.

    The daemon of a survivor may be down at that moment, or restart later.
    """
    behind, ahead = rng.sample((STANDBY, LAST), 2)
    lost_at = draw_seconds(rng, 2, 20)
    deleted_at = lost_at + draw_seconds(rng, 0, 40)
    faults = [
        Fault(0.0, "cut_pair", (PRIMARY, behind), lost_at + 1),
        Fault(lost_at, rng.choice(HOST_LOSS_FAULTS), (PRIMARY,), 130),
        Fault(deleted_at, "delete_sync_key"),
    ]
    if rng.random() < 0.75:
        faults.insert(
            1, Fault(lost_at, "kill_host", (ahead,), draw_seconds(rng, 20, 90))
        )
    if rng.random() < 0.5:
        at = max(0.0, deleted_at + draw_seconds(rng, -5, 10))
        faults.append(Fault(at, "kill_daemon", (behind,), draw_seconds(rng, 1, 10)))
    return faults


LEADERSHIP_SCENARIOS: tuple[FaultScenario, ...] = (
    a_pause_ends_without_the_leaders_daemon,
    a_restored_key_names_a_running_primary,
    the_leases_differ,
    a_restore_predates_a_setting,
    the_successors_hook_fails,
    the_successors_replay_hangs,
    the_sync_key_is_deleted_without_a_leader,
)


def draw_leadership_scenario(
    rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> FaultGroup:
    """Draw one of `LEADERSHIP_SCENARIOS`, and in half of the cases one of `TARGETED_SCENARIOS`."""
    faults = rng.choice(LEADERSHIP_SCENARIOS)(rng)
    if rng.random() < 0.5:
        faults += shift_faults(
            draw_seconds(rng, 0, 60), rng.choice(TARGETED_SCENARIOS)(rng)
        )
    return shift_faults(at, faults)
