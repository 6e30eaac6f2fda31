"""`regnal validate-config`: report the problems in a configuration.

Each problem is one line on standard error. The exit status is 1 if the daemon would not
start or a value is still a placeholder, and 0 otherwise.
"""

import os
import sys
from pathlib import Path

import click

from regnal.cli.configuration_argument import configuration_argument
from regnal.cli.configuration_text import format_configuration
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource
from regnal.runtime.preflight import validation_problems


@click.command("validate-config")
@configuration_argument
@click.option(
    "-i",
    "--ignore-listen-port",
    is_flag=True,
    help="Do not check whether the ports to listen on are free.",
)
@click.option(
    "-p",
    "--print",
    "prints",
    is_flag=True,
    help="Print the local configuration, passwords included, if it is valid.",
)
def validate_config_command(
    file: Path | None, ignore_listen_port: bool, prints: bool
) -> None:
    """Check a configuration, including any PATRONI_* environment variables.

    FILE is a YAML file or a directory of YAML files. Without FILE, the configuration is
    read from PATRONI_CONFIGURATION or the other environment variables.
    """
    source = ConfigurationSource(file, os.environ)
    try:
        effective = source.load()
    except ConfigurationError as error:
        click.echo(str(error), err=True)
        sys.exit(1)
    for warning in effective.warnings:
        click.echo(f"warning: {warning}", err=True)
    problems = validation_problems(effective, with_ports=not ignore_listen_port)
    for problem in problems:
        click.echo(f"{'' if problem.is_fatal else 'warning: '}{problem}", err=True)
    if any(problem.is_fatal for problem in problems):
        sys.exit(1)
    if prints:
        click.echo(format_configuration(source.local_document), nl=False)
