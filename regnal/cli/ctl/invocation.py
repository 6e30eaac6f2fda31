"""The global options of regnalctl. This module has few imports, because every
invocation loads it.
"""

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import click
from click.core import ParameterSource

DEFAULT_CONFIG_FILE = Path(click.get_app_dir("patroni")) / "patronictl.yaml"

DAEMON_CONFIG_FILE = Path("/etc/regnal/regnal.yml")
"""The file of the packaged service, which is used if nothing else names a DCS."""

REJECTED_KEY = "regnal.refused"
"""The key in click's `Context.meta` under which rejected requests are recorded, as a
set.
"""


class Invocation(NamedTuple):
    config_file: str | None
    """The configuration file, or None for the default file, which need not exist."""

    dcs_url: str | None
    """The DCS URL, or None to use the DCS in the configuration."""

    insecure: bool
    """True if the members' TLS certificates are not verified."""

    open_dcs: Callable[[Any], Any] | None = None
    """A replacement `DCSOpener` for tests, or None to use the real DCS."""


def is_patronictl() -> bool:
    """Return True if the program was called as `patronictl`."""
    context = click.get_current_context(silent=True)
    return context is not None and context.find_root().info_name == "patronictl"


def failures() -> set[str]:
    """Return the command's failures so far. Any entry makes it exit with status 1, unless
    the program was called as `patronictl`.
    """
    found: set[str] = click.get_current_context().meta.setdefault(REJECTED_KEY, set())
    return found


def suggested_command(*arguments: str) -> str:
    """Return a regnalctl command for the user to run next, quoted for a shell.

    It repeats the global options of the running command, and its `--group` if the same
    command is suggested. Without them, it could act on another cluster.
    """
    words = ["regnalctl"]
    if (context := click.get_current_context(silent=True)) is not None:
        root = context.find_root()
        for option in root.command.params:
            name = option.name or ""
            if root.get_parameter_source(name) is ParameterSource.COMMANDLINE:
                value = root.params[name]
                words += [option.opts[0], *([] if value is True else [str(value)])]
        group = context.params.get("group")
        if group is not None and arguments[0] == context.info_name:
            arguments = (*arguments, "--group", str(group))
    return shlex.join([*words, *arguments])


def current_command() -> str:
    """Return the running command with the arguments that were given, quoted for a shell."""
    context = click.get_current_context()
    words = [context.info_name or ""]
    for parameter in context.command.params:
        value = context.params.get(parameter.name or "")
        for one in value if isinstance(value, tuple) else (value,):
            if one is None or one is False:
                continue
            if isinstance(parameter, click.Option):
                words.append(parameter.opts[0])
            if one is not True:
                words.append(str(one))
    return suggested_command(*words)


def print_hint(text: str) -> None:
    """Print a hint on standard error, unless the program was called as `patronictl`.

    Scripts written for Patroni may take any output there for an error.
    """
    if not is_patronictl():
        click.echo(text, err=True)
