"""The frontend through which operations use the terminal."""

from functools import partial
from importlib import import_module

import click

from regnal.cli.ctl.invocation import current_command, suggested_command
from regnal.operations.errors import PromptAborted
from regnal.operations.frontend import Frontend


def _confirm(question: str) -> bool:
    try:
        return click.confirm(question)
    except click.Abort as error:
        raise PromptAborted from error


TERMINAL = Frontend(
    notify=click.echo,
    warn=partial(click.echo, err=True),
    confirm=_confirm,
    suggested_command=suggested_command,
    current_command=current_command,
    # Only restores need this module, which would slow the start of other commands.
    load_tracker=lambda: (
        import_module("regnal.cli.ctl.backups.progress").showing_progress
    ),
)
