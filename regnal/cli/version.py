"""`regnal version`, and the version string that Regnal's programs report."""

from importlib.metadata import version
from pathlib import Path

import click

from regnal.configuration.settings import PATRONI_VERSION

_PATRONI_PROGRAM_NAMES = frozenset({"patroni", "patronictl", "patroni_raft_controller"})


def version_text(program: str) -> str:
    """Return Regnal's version.

    Under a Patroni name, it is the build metadata of the compatible Patroni version, because
    Kubernetes operators parse the whole text as a semantic version.
    """
    own_version = version("regnal")
    if Path(program).name in _PATRONI_PROGRAM_NAMES:
        return f"{PATRONI_VERSION}+regnal.{own_version}"
    return own_version


@click.command("version")
@click.pass_context
def version_command(context: click.Context) -> None:
    """Print name and version"""
    program = context.find_root().info_name or "regnal"
    click.echo(f"{program} {version_text(program)}")
