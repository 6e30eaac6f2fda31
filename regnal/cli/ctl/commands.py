"""`regnalctl`: inspect and manage a cluster from the command line.

The options, prompts, tables and messages are compatible with patronictl.
docs/regnalctl.md describes them.
"""

import gc
import logging
import os
import sys
from importlib import import_module
from pathlib import Path
from typing import NoReturn

import click

from regnal.cli.colors import apply_no_color
from regnal.cli.ctl.frontend import TERMINAL
from regnal.cli.ctl.invocation import REJECTED_KEY, Invocation, is_patronictl
from regnal.cli.lazy_group import LazyCommand, LazyGroup
from regnal.operations.frontend import install_frontend

_LEVEL_VARIABLES = ("LOGLEVEL", "PATRONI_LOGLEVEL", "PATRONI_LOG_LEVEL")
"""Environment variables that set the log level. The last one that is set takes
precedence.
"""


def _command(module: str, name: str, summary: str) -> LazyCommand:
    return LazyCommand(f"regnal.cli.{module}", f"{name}_command", summary)


COMMANDS = {
    "ack": _command(
        "ctl.incidents", "ack", "Acknowledge incidents, marking them as reviewed"
    ),
    "backup": _command(
        "ctl.backups.command",
        "backup",
        "List the backups and the period that can be restored",
    ),
    "demote-cluster": _command(
        "ctl.standby", "demote_cluster", "Demote cluster to a standby cluster"
    ),
    "dsn": _command(
        "ctl.query", "dsn", "Print the DSN of a member, by default the leader"
    ),
    "edit-config": _command("ctl.config", "edit_config", "Edit cluster configuration"),
    "explain": _command(
        "ctl.explain",
        "explain",
        "Explain an incident, using the members' journals",
    ),
    "failover": _command("ctl.switchover", "failover", "Failover to a replica"),
    "flush": _command("ctl.flush", "flush", "Discard scheduled events"),
    "history": _command(
        "ctl.history", "history", "Show the history of failovers/switchovers"
    ),
    "incidents": _command(
        "ctl.incidents", "incidents", "List unacknowledged incidents"
    ),
    "list": _command("ctl.list", "list", "List the members of the cluster"),
    "pause": _command("ctl.pause", "pause", "Disable auto failover"),
    "promote-cluster": _command(
        "ctl.standby", "promote_cluster", "Promote cluster, make it run standalone"
    ),
    "query": _command("ctl.query", "query", "Query a PostgreSQL member"),
    "reinit": _command("ctl.reinit", "reinit", "Reinitialize cluster member"),
    "reload": _command("ctl.restart", "reload", "Reload cluster member configuration"),
    "remove": _command("ctl.remove", "remove", "Remove cluster from DCS"),
    "restart": _command("ctl.restart", "restart", "Restart cluster member"),
    "restore": _command(
        "ctl.restore.command",
        "restore",
        "Perform point-in-time recovery, in place or to a separate instance",
    ),
    "resume": _command("ctl.pause", "resume", "Resume auto failover"),
    "roll": _command(
        "ctl.roll",
        "roll",
        "Restart, reload or maintain all members, one at a time",
    ),
    "scaffold": _command(
        "ctl.scaffold",
        "scaffold",
        "Create the DCS keys of a cluster with an external primary",
    ),
    "show-config": _command("ctl.config", "show_config", "Show cluster configuration"),
    "switchover": _command("ctl.switchover", "switchover", "Switchover to a replica"),
    "topology": _command(
        "ctl.list", "topology", "Print the replication topology of the cluster"
    ),
    "ui": _command(
        "ctl.ui.command",
        "ui",
        "Serve a web console for all clusters in the DCS namespace",
    ),
    "upgrade": _command(
        "ctl.upgrade",
        "upgrade",
        "Upgrade the cluster to a new major version of PostgreSQL",
    ),
    "verdict": _command(
        "ctl.verdict", "verdict", "Report whether clusters are safe, for monitoring"
    ),
    "version": _command(
        "ctl.version", "version", "Output version of this command or a running cluster"
    ),
}


def _print_version(context: click.Context, _: click.Parameter, is_given: bool) -> None:
    if is_given and not context.resilient_parsing:
        command = ctl.get_command(context, "version")
        assert command is not None
        context.invoke(command)
        context.exit()


def _suggest_regnal_command(name: str) -> str | None:
    # Import it only after a mistake, to keep startup fast.
    commands = import_module("regnal.cli.main").COMMANDS
    return f"regnal {name}" if name in commands else None


@click.group(
    cls=LazyGroup,
    lazy_commands=COMMANDS,
    suggest_elsewhere=_suggest_regnal_command,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.option(
    "--version",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_version,
    help="Print the version and exit",
)
@click.option(
    "--config-file",
    "-c",
    envvar="PATRONICTL_CONFIG_FILE",
    help="Configuration file  [default: patroni/patronictl.yaml in $XDG_CONFIG_HOME "
    "or ~/.config, or else /etc/regnal/regnal.yml]",
)
@click.option(
    "--dcs-url",
    "--dcs",
    "-d",
    envvar="DCS_URL",
    help="The DCS connect url, such as etcd3://host:2379/namespace",
)
@click.option(
    "--insecure",
    "-k",
    is_flag=True,
    help="Allow connections to TLS sites without verifying their certificates",
)
@click.pass_context
def ctl(
    context: click.Context, config_file: str | None, dcs_url: str | None, insecure: bool
) -> None:
    """Command-line interface for interacting with a cluster."""
    _log_to_stderr()
    apply_no_color(context)
    install_frontend(TERMINAL)
    context.obj = Invocation(config_file, dcs_url, insecure, context.obj)


@ctl.result_callback()
@click.pass_context
def _exit_if_rejected(context: click.Context, /, *_: object, **__: object) -> None:
    """Exit with status 1 if a member rejected the request, so that scripts can detect
    the failure.

    When invoked as `patronictl`, keep status 0, which scripts written for Patroni
    expect.
    """
    if context.meta.get(REJECTED_KEY) and not is_patronictl():
        context.exit(1)


def _log_to_stderr() -> None:
    level = "WARNING"
    for variable in _LEVEL_VARIABLES:
        level = os.environ.get(variable, level)
    levels = logging.getLevelNamesMapping()
    logging.basicConfig(
        format="%(asctime)s - %(levelname)s - %(message)s",
        level=levels.get(level.upper(), logging.WARNING),
    )


def main() -> None:
    """Run regnalctl. The exit status is 0 on success, 1 on an error or a rejected
    request, and 2 on invalid usage.
    """
    # Most commands end before the first collection. Commands that run for hours,
    # such as `list --watch` and `roll`, still release their garbage.
    gc.set_threshold(200_000)
    status = 0
    try:
        ctl(prog_name=Path(sys.argv[0]).name)
    except SystemExit as exit_request:
        status = exit_request.code if isinstance(exit_request.code, int) else 1
    _exit(status)


def _exit(status: int) -> NoReturn:
    """Flush the output and exit immediately.

    Interpreter shutdown takes longer than most commands, and it could wait for a DCS
    client that is stuck.
    """
    try:
        sys.stdout.flush()
        sys.stderr.flush()
    except OSError:  # the reader closed the pipe
        status = status or 1
    os._exit(status)
