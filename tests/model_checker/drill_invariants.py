"""Check that a member which returns from a recovery drill does no harm (invariant 9).

No separate check looks for discarded commits. Only a rewind to a new primary discards any. That
primary must not have the drill's data, and must not replace a holder whose lease is unbroken. In
synchronous mode, invariant 4 also requires it to have every acknowledged row.
"""

from regnal.messages.postgres import StopPostgres
from regnal.replay.fakes.configuration import changed_settings
from regnal.replay.fakes.keys import ClusterKeys
from regnal.replay.simulation.commit_watch import DRILL_SETTINGS
from tests.model_checker.canonical import NOW
from tests.model_checker.postgres import DRILL_ROW
from tests.model_checker.state import ModelHost, ModelState
from tests.model_checker.transition import ModelContext, PendingTransition


def find_drill_violation(
    transition: PendingTransition, after: ModelState
) -> str | None:
    """Return the violation of invariant 9 by a finished transition, or None."""
    if after.drill is None or after.drill.outcomes is not None:
        return None
    names = transition.context.names
    for name, was, host in zip(
        names[:-1], transition.state.hosts, after.hosts, strict=False
    ):
        if _is_deposed(name, was, host, after.keys):
            return f"invariant 9: {name} is deposed although its lease is unbroken"
        if DRILL_ROW in host.server.log:
            return f"invariant 9: {name} has the data of a drill"
    if DRILL_ROW not in after.hosts[-1].server.log:
        return f"invariant 9: {names[-1]} has lost the data of its drill"
    if _leads_with_drill(transition.context, after):
        return f"invariant 9: {names[-1]} leads with the data of a drill"
    config = after.keys.config
    if config and DRILL_SETTINGS.items() <= changed_settings(config[0]).items():
        return "invariant 9: the DCS has the configuration of a drill"
    return None


def has_met_limit(context: ModelContext, state: ModelState) -> bool:
    """Return True if the drill has taken over where nothing can tell it from a restored DCS.

    That requires that production is down and has published no WAL beyond the fork, and that the
    drill's daemon was never restarted. The invariants no longer apply then.
    """
    drill, keys = state.drill, state.keys
    if drill is None or drill.daemon != "alone":
        return False
    is_written_back = keys.term is not None and keys.term.holder == context.names[-1]
    if not is_written_back and not _leads_with_drill(context, state):
        return False
    is_led = any(host.server.accepts_writes for host in state.hosts[:-1])
    return not is_led and (keys.status.optime if keys.status else 0) <= drill.fork


def _leads_with_drill(context: ModelContext, state: ModelState) -> bool:
    is_holder = state.keys.holder == context.names[-1]
    return is_holder and state.hosts[-1].server.accepts_writes


def _is_deposed(
    name: str, before: ModelHost, after: ModelHost, keys: ClusterKeys
) -> bool:
    """Return True if a holder begins to stop its working primary, or its record is replaced."""
    if before.daemon is None or after.daemon is None or not after.server.accepts_writes:
        return False
    was = before.daemon.value.election
    if was.authority(NOW) != "holder" or not was.lease_is_safe(NOW):
        return False
    if _is_stopping(before) or after.daemon.value.election.shutdown.asked:
        return False
    return _is_stopping(after) or keys.term is None or keys.term.holder != name


def _is_stopping(host: ModelHost) -> bool:
    return any(isinstance(one.command.value, StopPostgres) for one in host.operations)
