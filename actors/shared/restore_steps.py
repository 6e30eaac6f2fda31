"""The order of the steps that recover data, and put them in place or discard them.

`regnalctl restore` observes the files, asks for the next step, and performs it, until none is
left. Every step can be repeated. After an interruption, a command therefore repeats those
whose result neither the record nor the files prove.
"""

from collections.abc import Collection
from enum import StrEnum, auto
from typing import Literal, NamedTuple

from regnal.messages.restore import RestoreRecord

Goal = Literal["recover", "stop_and_recover", "accept", "cancel", "rebuild"]
"""What a command must achieve. The first two end with data to inspect, which come from a backup
or were kept by an accepted restore. `rebuild` is a restore on a host without data.
"""


class Action(StrEnum):
    STOP_CLUSTER = auto()
    """Write the record, which makes the daemons stop."""

    RECOVER = auto()
    """Recover data next to the data directory, replacing earlier restored data."""

    PROMOTE = auto()
    """Wait until all members have stopped, begin the new timeline, and record it."""

    SWAP = auto()
    ACCEPT = auto()
    """Make this member the next leader, and record the restore as accepted."""

    FINISH = auto()
    """Let the daemon use the data, and remove what the swap has left."""

    SWAP_BACK = auto()
    DELETE = auto()
    """Delete restored data that are not in place."""

    WITHDRAW = auto()
    """Put the previous record back, which releases the daemons."""


class Refusal(StrEnum):
    NOT_RECOVERED = auto()
    RESTORED_DATA_MISSING = auto()
    OLD_DATA_MISSING = auto()


class RestoreFiles(NamedTuple):
    """What was observed on this host. The last three concern the restore in progress."""

    is_pending: bool
    """True if a restore was begun without stopping the cluster."""

    is_fetched: bool
    has_swap_begun: bool = False
    has_restored_data: bool = False
    has_only_restored_data: bool = False


def next_step(
    goal: Goal,
    record: RestoreRecord | None,
    files: RestoreFiles,
    done: Collection[Action],
) -> Action | Refusal | None:
    """Return the next step, or None at the goal. `done` has the steps of the running command."""
    active = None if record is None or record.is_accepted else record
    steps: tuple[Action | Refusal, ...]
    if goal == "recover":
        steps = (Action.RECOVER,)
    elif goal == "stop_and_recover":
        # The new record describes the old data, so they must be in place first.
        is_swapping = files.has_swap_begun and Action.STOP_CLUSTER not in done
        reversal = (Action.SWAP_BACK,) if is_swapping else ()
        steps = (*reversal, Action.STOP_CLUSTER, Action.RECOVER)
    elif goal == "cancel":
        steps = _steps_to_cancel(active, files)
    elif goal == "rebuild":
        recovery = () if files.has_swap_begun else (Action.RECOVER,)
        steps = (
            (*recovery, Action.SWAP, Action.ACCEPT)
            if Action.ACCEPT not in done
            else (Action.FINISH,)
        )
    elif active is not None:
        steps = _steps_to_accept(active, files)
    elif files.is_pending:
        steps = (Action.STOP_CLUSTER,)
    else:
        steps = () if record is None else (Action.FINISH,)
    return next((one for one in steps if one not in done), None)


def _steps_to_accept(
    record: RestoreRecord, files: RestoreFiles
) -> tuple[Action | Refusal, ...]:
    if record.step not in ("looking", "accepting"):
        return (Refusal.NOT_RECOVERED,)
    if not files.has_restored_data:
        return (Refusal.RESTORED_DATA_MISSING,)
    if files.has_swap_begun:
        return Action.SWAP, Action.ACCEPT
    if not files.is_fetched:
        return (Refusal.NOT_RECOVERED,)
    return Action.PROMOTE, Action.SWAP, Action.ACCEPT


def _steps_to_cancel(
    record: RestoreRecord | None, files: RestoreFiles
) -> tuple[Action | Refusal, ...]:
    if record is None:
        return (Action.DELETE,) if files.is_pending else ()
    if files.has_swap_begun:
        return Action.SWAP_BACK, Refusal.OLD_DATA_MISSING
    if files.has_only_restored_data and not record.from_scratch:
        return (Refusal.OLD_DATA_MISSING,)
    return Action.DELETE, Action.WITHDRAW
