"""`regnal barman` (alias `patroni_barman`): run Barman operations through
pg-backup-api.

`recover` is a method for creating replicas and bootstrapping clusters. `config-switch`
is an `on_role_change` callback. docs/contracts.md#helper-programs specifies the options
and exit statuses.
"""

import logging
import sys
from typing import Any

import click

from regnal.cli.script_logging import configure_script_logging
from regnal.cli.scripts.barman_api import (
    BackupApi,
    BackupApiUnavailable,
    NoUsableResponse,
    RetryPolicy,
)

logger = logging.getLogger(__name__)

API_NOT_WORKING = 254
NO_COMMAND = 255

RECOVERY_FAILED = 1
RECOVERY_UNKNOWN = 2

SWITCH_SKIPPED = 1
SWITCH_FAILED = 2
SWITCH_UNKNOWN = 3

CONFIG_SWITCH_POLL_INTERVAL = 1.0
"""Polling interval in seconds. It is short, because a configuration switch completes
quickly.
"""

_TRIGGER_ROLES = {
    "promoted": ("primary", "promoted", "master"),
    "demoted": ("replica", "demoted"),
    "always": ("primary", "promoted", "master", "standby_leader", "replica", "demoted"),
}

_barman_server = click.option(
    "--barman-server", required=True, help="Name of the PostgreSQL server in Barman."
)


@click.group("barman", invoke_without_command=True)
@click.option(
    "--api-url",
    required=True,
    help="URL of pg-backup-api, such as http://localhost:7480",
)
@click.option(
    "--cert-file",
    type=click.Path(exists=True, dir_okay=False),
    help="Client certificate, if the API requires one.",
)
@click.option(
    "--key-file",
    type=click.Path(exists=True, dir_okay=False),
    help="Private key of the client certificate.",
)
@click.option(
    "--retry-wait",
    type=click.FloatRange(min=0),
    default=2,
    show_default=True,
    help="Seconds to wait before retrying a failed API request.",
)
@click.option(
    "--max-retries",
    type=click.IntRange(min=1),
    default=5,
    show_default=True,
    help="Maximum number of attempts for each API request.",
)
@click.option("--log-file", help="Log to this file instead of standard error.")
@click.pass_context
def barman_command(
    context: click.Context,
    api_url: str,
    cert_file: str | None,
    key_file: str | None,
    retry_wait: float,
    max_retries: int,
    log_file: str | None,
) -> None:
    """Restore a backup or switch the configuration on a remote Barman host."""
    if context.invoked_subcommand is None:
        click.echo(context.get_help())
        sys.exit(NO_COMMAND)
    configure_script_logging(log_file)
    retry_policy = RetryPolicy(max_retries, retry_wait)
    context.obj = BackupApi(api_url, cert_file, key_file, retry_policy)


# Ignore unknown options, because the daemon appends its own to the configured ones.
@barman_command.command(
    "recover",
    context_settings={"ignore_unknown_options": True, "allow_extra_args": True},
)
@_barman_server
@click.option(
    "--backup-id",
    default="latest",
    show_default=True,
    help="The backup to restore, in the syntax of `barman recover`.",
)
@click.option(
    "--ssh-command",
    required=True,
    help="SSH command with which Barman connects to this host, such as 'ssh postgres@HOST'.",
)
@click.option(
    "--data-directory", "--datadir", required=True, help="Directory to restore into."
)
@click.option(
    "--loop-wait",
    type=click.FloatRange(min=0),
    default=10,
    show_default=True,
    help="Seconds between status checks.",
)
@click.pass_obj
def recover_command(
    api: BackupApi,
    barman_server: str,
    backup_id: str,
    ssh_command: str,
    data_directory: str,
    loop_wait: float,
) -> None:
    """Restore a backup to this host.

    Use this command in `postgresql.create_replica_methods` or `bootstrap.method`.

    Exit status: 0 restored, 1 failed, 2 result unknown, 254 API unavailable.
    """
    operation = {
        "type": "recovery",
        "backup_id": backup_id,
        "remote_ssh_command": ssh_command,
        "destination_directory": data_directory,
    }
    if not _run_operation(api, barman_server, operation, loop_wait, RECOVERY_UNKNOWN):
        logger.error("Barman could not restore the backup; see the Barman log.")
        sys.exit(RECOVERY_FAILED)
    logger.info("The backup is restored to %s.", data_directory)


@barman_command.command("config-switch")
@_barman_server
@click.option(
    "--barman-model", help="Barman configuration model to apply to the server."
)
@click.option("--reset", is_flag=True, help="Deactivate the server's current model.")
@click.option(
    "--switch-when",
    type=click.Choice(tuple(_TRIGGER_ROLES)),
    required=True,
    help="The role changes that trigger the switch.",
)
@click.argument("action", type=click.Choice(["on_role_change"]))
@click.argument("role", type=click.Choice(_TRIGGER_ROLES["always"]))
@click.argument("cluster")
@click.pass_obj
def config_switch_command(
    api: BackupApi,
    barman_server: str,
    barman_model: str | None,
    reset: bool,
    switch_when: str,
    action: str,
    role: str,
    cluster: str,
) -> None:
    """Apply or reset a Barman configuration model.

    Use this command as `postgresql.callbacks.on_role_change`. The daemon appends
    ACTION, ROLE and CLUSTER.

    Exit status: 0 switched, 1 skipped, 2 failed, 3 result unknown, 254 API unavailable.
    """
    if reset == (barman_model is not None):
        raise click.UsageError("give either --barman-model or --reset")
    if role not in _TRIGGER_ROLES[switch_when]:
        logger.info("Nothing to do for %s: --switch-when=%s.", role, switch_when)
        sys.exit(SWITCH_SKIPPED)
    operation: dict[str, Any] = {"type": "config_switch"}
    operation |= {"reset": True} if reset else {"model_name": barman_model}
    if not _run_operation(
        api, barman_server, operation, CONFIG_SWITCH_POLL_INTERVAL, SWITCH_UNKNOWN
    ):
        logger.error("Barman could not switch its configuration; see the Barman log.")
        sys.exit(SWITCH_FAILED)
    logger.info("Barman's configuration of %s is switched.", barman_server)


def _run_operation(
    api: BackupApi,
    server: str,
    operation: dict[str, Any],
    poll_interval: float,
    status_if_unknown: int,
) -> bool:
    try:
        api.check()
        return api.run_operation(server, operation, poll_interval)
    except BackupApiUnavailable as error:
        logger.error("pg-backup-api does not work: %s", error)
        sys.exit(API_NOT_WORKING)
    except NoUsableResponse as error:
        logger.error("pg-backup-api returned no usable response: %s", error)
        sys.exit(status_if_unknown)
