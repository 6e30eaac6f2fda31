"""A click group that imports each command only when it is used.

This keeps startup fast. It also means that a missing optional library breaks only the
command that needs it.
"""

import difflib
from collections.abc import Callable, Iterable, Mapping
from importlib import import_module
from itertools import groupby
from typing import Any, NamedTuple

import click
from click.shell_completion import CompletionItem

from regnal.bridges.error_text import without_errno
from regnal.cli.terminal import escaping_output
from regnal.operations.errors import CommandError, PromptAborted

ARGUMENTS_KEY = "regnal.arguments"
"""The key in click's `Context.meta` of the program's arguments, as they were typed."""

_PACKAGES = {"psycopg2": "psycopg2-binary", "dateutil": "python-dateutil"}
"""Package names for modules whose package is named differently. On a package index, the
module's own name could belong to an unrelated project.
"""


class LazyCommand(NamedTuple):
    """The import location of a command, and its summary for the command list."""

    module: str
    name: str
    """The name of the click command object in the module."""

    summary: str
    section: str = "Commands"
    """The heading under which `--help` lists the command."""


def suggest_command(name: str, commands: Iterable[str]) -> str | None:
    """Return the command whose name is closest to `name`, or None if none is close."""
    return next(
        iter(difflib.get_close_matches(name, list(commands), n=1, cutoff=0.7)), None
    )


class LazyGroup(click.Group):
    """A command group that lists and loads the commands in `lazy_commands`, in
    that order. `suggest_elsewhere` returns another program's command line for a name that
    is no command of this group, or None.
    """

    def __init__(
        self,
        *,
        lazy_commands: Mapping[str, LazyCommand],
        suggest_elsewhere: Callable[[str], str | None] = lambda _: None,
        **options: Any,
    ) -> None:
        super().__init__(**options)
        self._lazy_commands = lazy_commands
        self._suggest_elsewhere = suggest_elsewhere

    def main(self, *arguments: Any, **options: Any) -> Any:
        with escaping_output():
            return super().main(*arguments, **options)

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta.setdefault(ARGUMENTS_KEY, tuple(args))
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(self._lazy_commands)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        location = self._lazy_commands.get(cmd_name)
        if location is None:
            return None
        try:
            command = getattr(import_module(location.module), location.name)
        except ModuleNotFoundError as error:
            package = _PACKAGES.get(error.name or "")
            remedy = f"pip install {package}" if package else "reinstall Regnal"
            raise click.ClickException(
                f"`{cmd_name}` needs the Python module {error.name}, "
                f"which is not installed here: {remedy}"
            ) from error
        assert isinstance(command, click.Command)
        return command

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command. Pass its errors to click without Python's notation, and point
        out an option of this group that was given after the command.
        """
        try:
            return super().invoke(ctx)
        except click.NoSuchOption as error:
            if not any(error.option_name in one.opts for one in self.params):
                raise
            raise click.UsageError(
                f"{error.message} Put it before the command, directly after "
                f"`{ctx.command_path}`.",
                error.ctx,
            ) from error
        except PromptAborted as error:
            raise click.Abort from error
        except CommandError as error:
            raise click.ClickException(without_errno(str(error))) from error
        except click.ClickException as error:
            error.message = without_errno(error.message)  # type: ignore[misc]  # a new exception would lose its subclass
            raise

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve the command, and suggest the closest one if there is none."""
        name = args[0]
        if name not in self._lazy_commands and not ctx.resilient_parsing:
            close = self._suggest_elsewhere(name)
            close = close or suggest_command(name, self._lazy_commands)
            if close is not None:
                ctx.fail(f"No such command {name!r}. Did you mean {close!r}?")
        return super().resolve_command(ctx, args)

    def shell_complete(
        self, ctx: click.Context, incomplete: str
    ) -> list[CompletionItem]:
        """Complete command names, without importing the commands, and then options."""
        names = [
            CompletionItem(name, help=location.summary)
            for name, location in self._lazy_commands.items()
            if name.startswith(incomplete)
        ]
        return names + click.Command.shell_complete(self, ctx, incomplete)

    def format_commands(
        self, ctx: click.Context, formatter: click.HelpFormatter
    ) -> None:
        """Write the command list for `--help` without importing the commands."""
        commands = self._lazy_commands.items()
        for section, group in groupby(commands, key=lambda one: one[1].section):
            with formatter.section(section):
                formatter.write_dl([(name, one.summary) for name, one in group])
