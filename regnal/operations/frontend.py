"""How an operation addresses the administrator.

The program installs one frontend at startup, as it configures logging, and all threads use it.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from regnal.operations.errors import CommandError

if TYPE_CHECKING:  # Every invocation of regnalctl loads this module.
    from regnal.bridges.postgres.restore.progress import Tracker


class Frontend(NamedTuple):
    """The program's implementation of each function of this module."""

    notify: Callable[[str], None]
    warn: Callable[[str], None]
    confirm: Callable[[str], bool]
    suggested_command: Callable[..., str]
    current_command: Callable[[], str]
    load_tracker: Callable[[], Tracker]


_installed: list[Frontend] = []


def install_frontend(frontend: Frontend) -> None:
    _installed[:] = [frontend]


def notify(text: str) -> None:
    """Show a plan, a step or a result."""
    _installed[0].notify(text)


def warn(text: str) -> None:
    """Show a warning apart from the command's regular output."""
    _installed[0].warn(text)


def confirm(question: str) -> bool:
    """Return True if the administrator agrees. Raises PromptAborted."""
    return _installed[0].confirm(question)


def confirm_or_abort(question: str, abort_message: str, *, force: bool) -> None:
    """Raise CommandError unless `force` is set or the administrator agrees."""
    if not force and not confirm(question):
        raise CommandError(abort_message)


def suggested_command(*arguments: str) -> str:
    """Return the command line that runs regnalctl with these arguments on this cluster."""
    return _installed[0].suggested_command(*arguments)


def current_command() -> str:
    """Return the command line that repeats the running command."""
    return _installed[0].current_command()


def load_tracker() -> Tracker:
    """Return the function that shows the progress of a long step."""
    return _installed[0].load_tracker()
