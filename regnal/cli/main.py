"""The `regnal` command: the daemon and its tools.

`regnal FILE`, `regnal --validate-config FILE` and `regnal --version` work as in
Patroni, so existing unit files and images can call this program as `patroni`. When it
is invoked under the name of another Patroni program, it runs the equivalent subcommand.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from regnal.cli.colors import apply_no_color
from regnal.cli.lazy_group import LazyCommand, LazyGroup, suggest_command
from regnal.cli.quickstart_text import FIRST_STEPS
from regnal.cli.terminal import escaping_output

_SECTIONS = {
    "Run and set up a cluster": {
        "run": ("run", "run", "Run the daemon"),
        "demo": ("demo", "demo", "Demonstrate a failover on a local cluster"),
        "generate-sample-config": (
            "sample",
            "generate_sample_config",
            "Generate a sample configuration",
        ),
        "generate-config": (
            "generate",
            "generate_config",
            "Generate a configuration from a running server",
        ),
        "validate-config": ("validate", "validate_config", "Check a configuration"),
        "certificates": (
            "certificates",
            "certificates",
            "Create TLS certificates for a cluster's hosts",
        ),
        "doctor": (
            "doctor.command",
            "doctor",
            "Check this host and its cluster for problems",
        ),
        "pooler": ("pooler", "pooler", "Keep a PgBouncer pointed at the primary"),
        "manual": ("manual", "manual", "Print a page of the manual (docs/...)"),
        "version": ("version", "version", "Print name and version"),
    },
    "Find out what happened": {
        "explain": (
            "analysis.explain",
            "explain",
            "Explain an incident and its root cause",
        ),
        "events": ("analysis.events", "events", "List or follow a cluster's events"),
        "observe": ("observe", "observe", "Record a journal of a Patroni cluster"),
        "journal": ("analysis.journal", "journal", "Read, verify and export journals"),
        "trace": (
            "analysis.trace",
            "trace",
            "Export incidents as OpenTelemetry traces",
        ),
        "replay": (
            "analysis.replay",
            "replay",
            "Replay the decisions recorded in journals",
        ),
        "simulate": (
            "analysis.simulate",
            "simulate",
            "Simulate faults to estimate write outages",
        ),
        "webhooks": (
            "scripts.webhooks",
            "webhooks",
            "List or resend undelivered webhook events",
        ),
    },
    "Helper programs": {
        "raft-controller": (
            "scripts.raft_controller",
            "raft_controller",
            "Run a voting node of the embedded Raft, without PostgreSQL",
        ),
        "barman": (
            "scripts.barman",
            "barman",
            "Restore a backup or switch the configuration on a remote Barman host",
        ),
        "wale-restore": (
            "scripts.wale_restore",
            "wale_restore",
            "Create a replica from the latest WAL-E backup, unless it is too old",
        ),
        "aws-tags": (
            "scripts.aws_tags",
            "aws_tags",
            "Tag this EC2 instance and its volumes with the member's role",
        ),
    },
    "For contributors": {
        "testcase": (
            "analysis.testcase",
            "testcase",
            "Generate a regression test from an incident",
        ),
        "rules": ("analysis.rules", "rules", "Print the election's decision table"),
        "states": (
            "analysis.rules",
            "states",
            "Print the PostgreSQL supervisor's state machine",
        ),
    },
}
"""The module, function and summary of each command, by its heading in `--help`."""

COMMANDS = {
    name: LazyCommand(f"regnal.cli.{module}", f"{function}_command", summary, section)
    for section, commands in _SECTIONS.items()
    for name, (module, function, summary) in commands.items()
}

PATRONI_PROGRAMS = {
    "patroni_raft_controller": "raft-controller",
    "patroni_barman": "barman",
    "patroni_wale_restore": "wale-restore",
    "patroni_aws": "aws-tags",
}
"""The subcommand that replaces each of Patroni's helper programs."""

RUN = "run"
_SPELLED_AS_OPTIONS = (
    "version",
    "validate-config",
    "generate-config",
    "generate-sample-config",
)
"""Subcommands that Patroni spells as options, such as `--validate-config FILE`."""

_HELP_OPTIONS = ("--help", "-h")


@click.group(
    cls=LazyGroup,
    lazy_commands=COMMANDS,
    help=(
        "Keep a PostgreSQL cluster highly available, and explain every failover.\n\n"
        "`regnal FILE` is short for `regnal run FILE`.\n\n"
        f"\b\n{FIRST_STEPS}"  # \b stops click from rewrapping the lines
    ),
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.pass_context
def regnal(context: click.Context) -> None:
    """The root group of all `regnal` commands."""
    apply_no_color(context)


def main() -> None:
    """Run the command line. Section 9.2 of docs/wire-contract.md lists the exit statuses."""
    program = Path(sys.argv[0]).name
    if program in PATRONI_PROGRAMS:
        _run_as_patroni_program(program)
    else:
        regnal(args=normalize_arguments(sys.argv[1:]), prog_name=program)


def _run_as_patroni_program(program: str) -> None:
    try:
        command = regnal.get_command(click.Context(regnal), PATRONI_PROGRAMS[program])
    except click.ClickException as error:  # a library is missing
        error.show()
        sys.exit(error.exit_code)
    assert command is not None
    with escaping_output():
        command(prog_name=program, **regnal.context_settings)


def normalize_arguments(arguments: Sequence[str]) -> list[str]:
    """Convert a Patroni-style command line to one that starts with a subcommand.

    With no arguments, the result runs the daemon, configured by environment variables
    only.
    """
    if arguments and (arguments[0] in COMMANDS or arguments[0] in _HELP_OPTIONS):
        return list(arguments)
    for command in _SPELLED_AS_OPTIONS:
        if f"--{command}" in arguments:
            rest = [one for one in arguments if one != f"--{command}"]
            return [command, *rest]
    if arguments and _is_mistyped_command(arguments[0]):
        return list(arguments)
    return [RUN, *arguments]


def _is_mistyped_command(argument: str) -> bool:
    is_word = argument[:1].isalpha() and not {".", "/"} & set(argument)
    is_similar = is_word and suggest_command(argument, COMMANDS) is not None
    return is_similar and not Path(argument).exists()
