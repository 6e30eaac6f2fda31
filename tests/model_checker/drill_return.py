"""The transition in which the member of a recovery drill meets the first DCS again."""

from collections.abc import Iterator

from regnal.messages.cluster import StorePosition, StoreWentBack
from regnal.replay.fakes.postgres import get_standby_names
from tests.model_checker.daemon_events import DrillRuns
from tests.model_checker.faults import Successor
from tests.model_checker.state import DrillOutcome, ModelState, Move
from tests.model_checker.transition import ModelContext, PendingTransition


def generate_returns(context: ModelContext, state: ModelState) -> Iterator[Successor]:
    """Yield a transition for each state in which the member can return now."""
    drill, index = state.drill, len(state.hosts) - 1
    if drill is None or drill.outcomes is None:
        return
    if drill.uses_snapshot and _is_original_needed(state, context.names[index]):
        return
    for outcome in drill.outcomes.value:
        move = Move("returns from a drill on", index, outcome.name)
        yield move, _return(context, state, outcome)


def _is_original_needed(state: ModelState, name: str) -> bool:
    """Return True if the original leads, has led, has made a promise, or is trusted to have a
    commit.

    An administrator who overwrites it then loses data without any help from the daemon.
    """
    keys = state.keys
    holders = [one.holder for one in keys.term.lineage] if keys.term else []
    if name in (keys.holder, *holders) or state.hosts[-1].server.promise is not None:
        return True
    is_awaited = any(
        name in get_standby_names(host.server).names for host in state.hosts
    )
    is_listed = keys.sync is not None and keys.sync.lists(name)
    return bool(state.acknowledged) and (is_awaited or is_listed)


def _return(
    context: ModelContext, state: ModelState, outcome: DrillOutcome
) -> PendingTransition:
    assert state.drill is not None
    index, is_running = len(state.hosts) - 1, outcome.host.daemon is not None
    transition = PendingTransition(context, state)
    transition.stop_daemon(index)
    drill = state.drill._replace(
        outcomes=None, daemon="returned" if is_running else None
    )
    transition.state = transition.state._replace(drill=drill)
    transition.daemon_events.append(DrillRuns(index, outcome.events))
    transition.hosts[index] = outcome.host
    if not is_running:
        transition.start_daemon(index)
        return transition
    # Its primary runs under a lease of the second DCS, which the first one cannot end.
    view = context.dcs_transitions.view(state.dcs)
    transition.change(index, is_unfenced=True, views=(view,), view=view)
    position = StorePosition(revision=0)
    transition.deliver(index, StoreWentBack(before=position, now=position))
    return transition
