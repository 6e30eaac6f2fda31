"""Fencing rules: a server accepts writes only if it can be stopped at lease expiry."""

from dataclasses import replace

import pytest

from regnal.actors.election import fencing as rules
from regnal.actors.election.rules import ELECTION
from regnal.actors.election.substates import FencingState
from regnal.messages.fencing import (
    DisableWatchdog,
    FencingJudged,
    FencingWanted,
    WatchdogActivated,
)
from regnal.messages.lease import ReleaseLeader, RenewLeader
from regnal.messages.operations import BecomePrimary, DemotePostgres, StartAsPrimary
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because
from regnal.messages.timers import SetTimer
from tests.actors.builders import (
    HEARTBEAT,
    acquired,
    cluster_observed,
    configured,
    phase,
    standby,
    start_actor,
)
from tests.actors.election.views import (
    CHOSEN,
    CRASHED,
    LEADER,
    NOW,
    RuleCase,
    assert_rule_does_not_fire,
    assert_rule_fires,
    confirm_claim,
    decide,
    with_settings,
)

REASON = because("GUARD_FAILED", error="it ended")
FAILED = {"fencing": FencingState("failed", REASON)}
REQUESTED = {"fencing": FencingState("wanted", answer_by=NOW + 1)}
OVERDUE = {"fencing": FencingState("wanted", answer_by=NOW - 1)}

FIRING_CASES = {
    "invariant 2, WDOG-04: a leader whose guard does not work": RuleCase(
        rules.step_down_without_fencing,
        replace(LEADER, **FAILED),
        emitted=(DemotePostgres(mode="graceful", reason=REASON),),
    ),
    "invariant 2: a promotion in progress": RuleCase(
        rules.step_down_without_fencing,
        replace(CHOSEN, phase="promoting", busy="become_primary", **FAILED),
        emitted=(DemotePostgres(mode="graceful", reason=REASON),),
    ),
    "invariant 2: about to promote": RuleCase(
        rules.want_fencing_before_the_promotion,
        replace(CHOSEN, fencing=replace(CHOSEN.fencing, answer="idle")),
        emitted=(FencingWanted(),),
    ),
    "WDOG-03: the guard is not armed yet": RuleCase(
        rules.wait_for_fencing_before_the_promotion, replace(CHOSEN, **REQUESTED)
    ),
    "invariant 2: about to start again": RuleCase(
        rules.want_fencing_before_the_start,
        replace(CRASHED, fencing=replace(CRASHED.fencing, answer="idle")),
        emitted=(FencingWanted(),),
    ),
    "invariant 2: not armed yet for the start": RuleCase(
        rules.want_fencing_before_the_start, replace(CRASHED, **REQUESTED)
    ),
    "WDOG-04: the lease winner cannot be fenced": RuleCase(
        rules.release_without_fencing,
        replace(CHOSEN, **FAILED),
        emitted=(ReleaseLeader,),
    ),
    "invariant 2: fencing was not confirmed in time": RuleCase(
        rules.release_without_fencing,
        replace(CHOSEN, **OVERDUE),
        emitted=(ReleaseLeader,),
    ),
}

NON_FIRING_CASES = {
    "left to the administrator while paused": RuleCase(
        rules.step_down_without_fencing,
        replace(with_settings(LEADER, paused=True), **FAILED),
    ),
    "already stopping": RuleCase(
        rules.step_down_without_fencing,
        replace(LEADER, busy="demote_postgres", **FAILED),
    ),
    "fencing is armed": RuleCase(rules.step_down_without_fencing, LEADER),
    "armed before the promotion": RuleCase(
        rules.want_fencing_before_the_promotion, CHOSEN
    ),
    "no wait is needed": RuleCase(rules.wait_for_fencing_before_the_promotion, CHOSEN),
    "the response is overdue": RuleCase(
        rules.wait_for_fencing_before_the_promotion, replace(CHOSEN, **OVERDUE)
    ),
    "armed before the start": RuleCase(rules.want_fencing_before_the_start, CRASHED),
    "it does not work, so there is no start": RuleCase(
        rules.want_fencing_before_the_start, replace(CRASHED, **FAILED)
    ),
    "a standby leader writes nothing": RuleCase(
        rules.release_without_fencing,
        replace(with_settings(CHOSEN, standby_cluster={"host": "far"}), **FAILED),
    ),
    "the confirmation may still arrive": RuleCase(
        rules.release_without_fencing, replace(CHOSEN, **REQUESTED)
    ),
}


@pytest.mark.parametrize("case", FIRING_CASES.values(), ids=FIRING_CASES)
def test_rule_fires(case: RuleCase) -> None:
    assert_rule_fires(case)


@pytest.mark.parametrize("case", NON_FIRING_CASES.values(), ids=NON_FIRING_CASES)
def test_rule_does_not_fire(case: RuleCase) -> None:
    assert_rule_does_not_fire(case)


@pytest.mark.parametrize("response", ["idle", "wanted", "failed"])
def test_no_writes_are_accepted_before_fencing_is_armed(response: str) -> None:
    """Covers safety invariant 2."""
    given = FencingState(response, REASON, answer_by=NOW + 1)
    for situation in (CHOSEN, CRASHED):
        emitted = decide(replace(situation, fencing=given)).emitted
        assert not [m for m in emitted if isinstance(m, BecomePrimary | StartAsPrimary)]
    assert BecomePrimary in [type(m) for m in decide(CHOSEN).emitted]
    assert StartAsPrimary in [type(m) for m in decide(CRASHED).emitted]


def test_lease_winner_promotes_once_fencing_is_armed() -> None:
    result = start_actor(
        ELECTION,
        configured(),
        phase("standby"),
        standby(receiver=None),
        cluster_observed("pg1", "pg2", leader="pg1"),
        acquired(until=130.0),
    )
    assert result.of(FencingWanted)
    assert not result.of(BecomePrimary)
    assert not result.receive(FencingJudged(verdict="idle")).of(BecomePrimary)
    armed = result.receive(FencingJudged(verdict="stands"))
    assert confirm_claim(armed).of(BecomePrimary)
    late = result.receive(HEARTBEAT, at=106.0)
    assert late.of(ReleaseLeader)


def test_a_leader_without_fencing_renews_until_it_has_stopped() -> None:
    """It shuts down cleanly, so no other member may become leader meanwhile."""
    step = decide(replace(LEADER, **FAILED))
    result = decide(replace(step.state, heartbeat_at=NOW), HEARTBEAT)
    assert RenewLeader in [type(message) for message in result.emitted]
    assert ObservePostgres in [type(message) for message in result.emitted]


def test_with_a_hardware_watchdog_a_leader_steps_down_before_it_is_reset() -> None:
    """WDOG-02: the host would be reset 5 s before the lease expires, so during a DCS
    outage PostgreSQL must have stopped by then.
    """
    step = decide(LEADER, WatchdogActivated(timeout=25))
    alarms = [m.at for m in step.emitted if isinstance(m, SetTimer)]
    assert NOW + 15 in alarms
    step = decide(replace(step.state, store_lost_at=NOW), HEARTBEAT, at=NOW + 15)
    assert step.rule == "step_down_before_the_lease_ends"
    off = decide(LEADER, WatchdogActivated(timeout=25)).state
    assert decide(off, DisableWatchdog()).state.margin == 5
