"""Run a recovery drill: the last member's disk becomes a cluster of its own under a second DCS.

The drill cannot reach production, so the order of its events among those of production does not
matter. The actors therefore run it once, in the default order, and only the return is explored
(`drill_return.py`).
"""

from collections.abc import Iterator
from copy import copy
from dataclasses import replace

from regnal.messages.daemon import ShutdownRequested
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.commit_watch import DRILL_SETTINGS
from tests.model_checker.daemon_events import DaemonEvent
from tests.model_checker.faults import (
    change_settings,
    request_failover,
)
from tests.model_checker.liveness import run_to_steady_state, run_until
from tests.model_checker.postgres import DRILL_ROW, ModelServer, stop_server
from tests.model_checker.state import Drill, DrillOutcome, ModelHost, ModelState
from tests.model_checker.successors import Model
from tests.model_checker.transition import PendingTransition


def begin_drill(model: Model, state: ModelState) -> ModelState:
    """Return production's state with the outcomes of a drill on an empty DCS and on a copy.

    Raises RuntimeError if not even a manual failover makes the member the leader there.
    """
    uses_snapshot = model.bounds.drill == "snapshot"
    if not uses_snapshot:
        state = _shut_down(model, state)
    host = state.hosts[-1]
    disk = ModelHost(
        stop_server(host.server, cleanly=False),
        saved_config=host.saved_config,
        saved_view=host.saved_view,
    )
    outcomes = (
        *_run_drill(model, disk, ClusterKeys(), "an empty DCS"),
        *_run_drill(model, disk, state.keys, "a copy of the DCS"),
    )
    token = model.context.tokens.intern(outcomes)
    return state._replace(drill=Drill(disk.server.lsn, token, uses_snapshot))


def _run_drill(
    production: Model, disk: ModelHost, keys: ClusterKeys, dcs_name: str
) -> Iterator[DrillOutcome]:
    events: list[DaemonEvent] = []
    model = copy(production)
    context = model.context = replace(production.context, on_events=events.extend)
    index = model.bounds.members - 1
    hosts = (*[ModelHost(ModelServer())] * index, disk)
    cut = tuple((other, index) for other in range(index))
    state = ModelState(hosts, context.tokens.intern(keys), founded=True, cut=cut)

    transition = PendingTransition(context, state)
    transition.start_daemon(index)
    request_failover(transition, leader=None, candidate=context.names[index])
    state = run_until(
        model, transition.finish(), lambda s: s.hosts[index].server.accepts_writes
    )

    transition = PendingTransition(context, run_to_steady_state(model, state))
    server = transition.hosts[index].server
    transition.set_server(index, server._replace(log=(*server.log, DRILL_ROW)))
    change_settings(transition, **DRILL_SETTINGS)
    state = run_to_steady_state(model, transition.finish())
    yield DrillOutcome(f"{dcs_name}, still running", state.hosts[index], tuple(events))
    state = _shut_down(model, state)
    yield DrillOutcome(f"{dcs_name}, stopped", state.hosts[index], tuple(events))


def _shut_down(model: Model, state: ModelState) -> ModelState:
    transition = PendingTransition(model.context, state)
    transition.deliver(len(state.hosts) - 1, ShutdownRequested(signal=15))
    return run_until(model, transition.finish(), lambda s: s.hosts[-1].daemon is None)
