"""Record the verdict, lose the leader's host, and compare."""

import json
from collections import Counter
from math import inf
from typing import NamedTuple

from regnal.messages.base import MemberName, Seconds
from regnal.replay.simulation.host import EPOCH_US
from regnal.replay.simulation.limits import LimitReached
from regnal.verdict.failover import SUCCESSOR_REPLAY_STALLED
from regnal.verdict.judge import judge_cluster
from regnal.verdict.model import Observations, Verdict
from tests.forecast.exemptions import find_exemption, is_slowed
from tests.forecast.trial import Trial
from tests.forecast.world import World

ALLOWANCE: Seconds = 4.0
"""The time for the election and the promotion. Of this, 2 s pass waiting for the lost host."""

DCS_ELECTION: Seconds = 1.5
"""The time in which the DCS replaces its own leader. It is allowed in addition."""

SLOW_ALLOWANCE: Seconds = 60.0
"""The additional time if a fault slows the failover itself, or if the verdict says so."""

STEP: Seconds = 0.1


class Outcome(NamedTuple):
    verdict: Verdict | None
    """None if the DCS was down, or if the run had ended at a documented limit."""

    counts: Counter[str]
    broken: tuple[str, ...] = ()
    """The promises that were not kept, and that nothing exempts."""


def check(trial: Trial) -> Outcome:
    world = World(trial.run, trial.servers)
    try:
        world.start()
        world.start_traffic()
        world.run(trial.moment)
        return _compare(world, trial)
    except LimitReached:
        return Outcome(None, Counter(["ended at a documented limit"]))


def _compare(world: World, trial: Trial) -> Outcome:
    leader = world.dcs.keys.holder
    if world.dcs.is_down or leader is None:
        return Outcome(None, Counter(["no DCS or no leader"]))
    verdict = _judge(world, leader)
    promise = verdict.leader_loss
    takeover_after = verdict.takeover.after if verdict.takeover else None
    if promise is None or promise.within is None or not promise.has_failover:
        broken = (
            ("a takeover is promised without a failover",) if takeover_after else ()
        )
        return Outcome(verdict, Counter(["no failover promised"]), broken)
    kind = "takeover" if promise.is_early else "lease expiry"
    election = DCS_ELECTION if trial.leads_dcs and leader in trial.servers else 0.0
    limit = min(promise.within, takeover_after or inf) + election + ALLOWANCE
    is_announced = any(f.code == SUCCESSOR_REPLAY_STALLED for f in verdict.findings)
    if is_announced or is_slowed(world, leader):
        kind, limit = "slowed failover", limit + SLOW_ALLOWANCE
    exemption = find_exemption(world, trial, leader)
    acknowledged = set(world.acknowledged) & world.rows(leader)

    world.lose_host(leader, election)
    successor = _await_successor(world, limit)

    counts, problems = Counter[str](), []
    if exemption is not None:
        counts[f"exempt, {'kept' if successor else 'not kept'}: {exemption}"] += 1
    else:
        counts[f"checked: {kind}"] += 1
        if successor is None:
            problems.append(f"no failover within {limit:g} s")
    if promise.loss == "none" and successor is not None:
        counts["checked: no data loss"] += 1
        if lost := acknowledged - world.rows(successor):
            problems.append(f"{len(lost)} acknowledged rows are lost")
    return Outcome(verdict, counts, tuple(problems))


def _await_successor(world: World, limit: Seconds) -> MemberName | None:
    """Return the member that becomes the primary in time, and still is a second later."""
    deadline = world.now + limit
    while world.now < deadline:
        promoted = world.primaries
        world.run(1.0 if promoted else STEP)
        if lasting := promoted & world.primaries:
            return min(lasting)
    return None


def _judge(world: World, leader: MemberName) -> Verdict:
    """Return the verdict from the keys alone, as every view computes it."""
    observed = Observations(EPOCH_US / 1e6 + world.now)
    settings = world.settings_of(leader)
    # The simulator gives the members their settings without storing them in the DCS.
    config = json.dumps({"synchronous_mode": settings.synchronous_mode})
    view = world.dcs.view().model_copy(update={"config": config})
    return judge_cluster(view, settings, observed)
