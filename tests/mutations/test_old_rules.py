"""Former rules that ignored surprising behavior of PostgreSQL or the DCS.

Each behavior was first observed on real servers. The simulator detects each former
rule, and the current rules violate no invariant.
"""

from collections.abc import Callable
from typing import Any

import pytest

from regnal.actors.election import (
    detachment,
    promotion,
    successors,
    update_cluster,
    wait_for_candidates,
)
from regnal.actors.election.state import Election
from regnal.actors.foreign import rules as foreign
from regnal.actors.registry import ACTORS
from regnal.replay.simulation import dcs_bridge
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunResult, RunSpec, simulate
from regnal.replay.simulation.world import SimulatedCluster
from tests.mutations.mutant import WITHOUT_RECORD, Patch, always, patched, without_rules
from tests.scenarios.simulated import test_synchronous

pytestmark = pytest.mark.heavy

NAMES = ("a", "b", "c")
SETTINGS: dict[str, Any] = {"ttl": 20, "loop_wait": 5, "retry_timeout": 5}
RECOVERY, START_TIMEOUT = 60, 20


def simulate_with_rule(
    *faults: str, members: tuple[str, ...] = NAMES, **settings: Any
) -> RunResult:
    schedule = sort_faults(map(parse_fault, faults))
    return simulate(RunSpec(members, 1, schedule, {**SETTINGS, **settings}))


@pytest.mark.slow
def test_ineffective_lease_renewal_is_not_trusted() -> None:
    """Invariant 1: trusting a renewal that had no effect causes split-brain.

    The etcd bridge detects such renewals; here the check is part of the model.
    """
    faults = ("32 stuck_store @primary 60", "51 cut_off @primary 30")
    assert not simulate_with_rule(*faults).has_failed
    with patched(always(dcs_bridge, "is_ineffective_renewal", False)):
        assert "accept writes" in simulate_with_rule(*faults).reason


def outage_by_a_long_recovery() -> float:
    """Return the outage duration after a crash in a single-member cluster."""
    faults = (f"31 long_recovery a 5 {RECOVERY}", "32 kill_postgres a")
    alone = simulate_with_rule(
        *faults, members=("a",), primary_start_timeout=START_TIMEOUT
    )
    (outage,) = alone.outages
    return outage.duration


def test_crash_recovery_may_exceed_start_timeout_without_candidates() -> None:
    """ELEC-11: without a failover candidate, aborting recovery would only restart it."""
    assert outage_by_a_long_recovery() < RECOVERY + 5
    assume_candidates = Patch(
        Election, "has_candidates", lambda _: property(lambda _: True)
    )
    with patched(assume_candidates):
        assert outage_by_a_long_recovery() > START_TIMEOUT + RECOVERY


def leader_after_a_switchover_under_load() -> tuple[set[str], set[str]]:
    """Stagger the daemons' cycles, so that their positions are sampled at different
    times.
    """
    faults = (
        "31 kill_daemon @standby 3.3",
        "31 kill_daemon @last 2.2",
        "36 heavy_load 60 3",
        "52 switchover -",
    )
    schedule = sort_faults(map(parse_fault, faults))
    world = SimulatedCluster(NAMES, ACTORS, seed=1, schedule=schedule, **SETTINGS)
    world.start()
    world.start_traffic()
    world.run(51)
    before = world.primaries
    world.run(20)
    return before, world.primaries


@pytest.mark.slow
def test_stale_published_positions_do_not_block_switchover() -> None:
    """ELEC-25: under load, published positions falsely exceed
    `maximum_lag_on_failover`.
    """
    before, after = leader_after_a_switchover_under_load()
    assert len(after) == 1
    assert after != before
    with patched(
        always(update_cluster, "_shows_lag", False),
        always(successors, "_confirmed_lsn", None),
    ):
        before, after = leader_after_a_switchover_under_load()
    assert after == before  # the switchover was rejected


ACQUIRE_ON_STALE_VIEW = (
    WITHOUT_RECORD,
    Patch(
        foreign,
        "acquire_lease",
        lambda acquire: lambda *arguments, only_if_ours=False: acquire(*arguments),
    ),
    always(foreign, "_may_use_key", True),
    always(promotion, "_sync_allows_promotion", True),
)
"""Each safeguard alone prevents the violation, so all are disabled."""

KEEP_LEASE_DESPITE_SYNC = (
    WITHOUT_RECORD,
    without_rules(
        promotion.leave_a_lease_that_sync_does_not_allow,
        wait_for_candidates.wait_for_members_that_may_have_more,
        detachment.wait_for_the_voters_to_detach,
        detachment.release_the_lease_if_the_voters_do_not_detach,
    ),
)


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("mutant", "scenario"),
    [
        (
            ACQUIRE_ON_STALE_VIEW,
            test_synchronous.test_isolated_former_leader_does_not_act_on_stale_state,
        ),
        (
            KEEP_LEASE_DESPITE_SYNC,
            test_synchronous.test_member_elected_on_stale_state_releases_the_lease,
        ),
    ],
)
def test_trusting_stale_cluster_view_is_detected(
    mutant: tuple[Patch, ...], scenario: Callable[[], None]
) -> None:
    """TAKE-08, SYNC-15: the DCS responds again before its watch reports the changes."""
    with patched(*mutant), pytest.raises(AssertionError):
        scenario()
