"""`restore`: point-in-time recovery of the whole cluster, or into a separate instance."""

from pathlib import Path

import click

from regnal.bridges.backups.recovery_target import NamedTarget
from regnal.cli.ctl.backups.choice_options import choice_options
from regnal.cli.ctl.backups.tool_errors import report_tool_errors
from regnal.cli.ctl.citus_limits import RESTORE, SIDE_INSTANCE, reject_citus
from regnal.cli.ctl.member_selection import cluster_argument, force_option
from regnal.cli.ctl.modes import reject_unused
from regnal.cli.ctl.restore.target import parse_recovery_target, target_before_incident
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.ctl.times import NOW
from regnal.operations.backups.choice import BackupChoice
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.restore.beside import remove_side_instance, restore_side_instance
from regnal.operations.restore.disaster import (
    cancel_recovery,
    is_disaster_recovery,
    recover_from_disaster,
    unfinished_recovery,
)
from regnal.operations.restore.host import RestoreHost
from regnal.operations.restore.named_targets import reject_future_xid
from regnal.operations.restore.workflow import RestoreWorkflow

TABLESPACE_USE = (
    "--tablespace can be given only with --accept, or on a host without data. If the "
    "restore has finished, start the daemon"
)


@click.command("restore")
@cluster_argument
@click.option(
    "--to",
    "target_text",
    help=(
        "Recovery target: a time such as '2026-12-24 02:13', an LSN, xid:NUMBER "
        "(stops just before that transaction), or name:POINT"
    ),
)
@click.option("--latest", is_flag=True, help="Recover to the end of the WAL archive")
@click.option(
    "--before", "incident", help="Recover to just before the incident with this name"
)
@choice_options
@click.option(
    "--stop-first",
    is_flag=True,
    help="Stop the cluster before the recovery, so that no client writes any more",
)
@click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing")
@click.option(
    "--accept", is_flag=True, help="Restart the cluster with the restored data"
)
@click.option(
    "--tablespace",
    "tablespaces",
    multiple=True,
    metavar="OID=DIR",
    help="With --accept or on a host without data: the location of a restored tablespace",
)
@click.option(
    "--undo",
    is_flag=True,
    help="Cancel or revert the restore, returning to the previous data",
)
@click.option(
    "--beside",
    type=click.Path(file_okay=False),
    help=(
        "Restore to a separate read-only server in this new directory, without changing the "
        "cluster"
    ),
)
@click.option(
    "--remove",
    type=click.Path(path_type=Path, file_okay=False, exists=True),
    help="Stop a server that --beside created, and delete its directory",
)
@force_option
@pass_session
@report_tool_errors
def restore_command(
    session: CtlSession,
    cluster_name: str | None,
    target_text: str | None,
    latest: bool,
    incident: str | None,
    choice: BackupChoice,
    stop_first: bool,
    dry_run: bool,
    accept: bool,
    tablespaces: tuple[str, ...],
    undo: bool,
    beside: str | None,
    remove: Path | None,
    force: bool,
) -> None:
    """Perform point-in-time recovery, in place or to a separate instance

    Run this command on the leader's host, or on any member's host if there is no
    leader. It recovers the data to a private server for inspection, while the cluster
    keeps running. --accept then stops the cluster briefly to put that data in place, and
    --undo discards it. You can also try another recovery target.

    With --beside, the cluster keeps running and is not changed, and any member's host
    can be used.

    After the loss of all hosts, run it on a new host with an empty data directory. It
    then rebuilds the cluster from the backups in one step.
    """
    modes = [target_text is not None, latest, incident is not None, accept, undo]
    if sum([*modes, remove is not None]) != 1:
        raise click.UsageError(
            "Give one of --to MOMENT, --latest, --before INCIDENT, --accept, --undo, --remove"
        )
    if beside is not None and not beside.strip():
        raise click.UsageError("--beside is empty. Give a new directory")
    if accept or undo or remove is not None:
        reject_unused(
            "--accept, --undo or --remove", {"--beside": beside, **choice.options}
        )
    if stop_first and (accept or remove is not None or beside is not None):
        raise click.UsageError(
            "--stop-first cannot be combined with --accept, --beside or --remove"
        )
    if tablespaces and (undo or remove is not None or beside is not None):
        raise click.UsageError(TABLESPACE_USE)
    if beside is not None:
        reject_citus(session, "restore --beside", SIDE_INSTANCE)
    elif remove is None:
        reject_citus(session, "restore", RESTORE)
    locations = dict(map(_parse_tablespace, tablespaces))
    if remove is not None:
        remove_side_instance(session, cluster_name, remove, dry_run=dry_run)
    elif (accept or undo) and (
        record := unfinished_recovery(host := RestoreHost(session, cluster_name))
    ):
        if accept:
            raise click.ClickException(
                f"The restore to {record.to} on this host without data is not finished, and "
                "needs no --accept: rerun the command that started it"
            )
        cancel_recovery(host, record, dry_run=dry_run)
    elif accept:
        with RestoreWorkflow(session, cluster_name).exclusive(
            "accept", dry_run=dry_run
        ) as workflow:
            workflow.accept(dry_run=dry_run, tablespaces=locations)
    elif undo:
        with RestoreWorkflow(session, cluster_name).exclusive(
            "undo", dry_run=dry_run
        ) as workflow:
            workflow.undo(dry_run=dry_run, force=force, stop_first=stop_first)
    else:
        if incident is not None:
            target, description = target_before_incident(
                session, cluster_name, incident
            )
        else:
            target, description = parse_recovery_target(
                NOW if target_text is None else target_text
            )
        description = choice.qualify(description)
        if beside is not None:
            local = LocalMember(session, cluster_name, choice)
            route = local.choose_route(target)
            if isinstance(target, NamedTarget) and target.kind == "xid":
                reject_future_xid(local, route, int(target.value))
            restore_side_instance(
                local, Path(beside), route, target, description, dry_run=dry_run
            )
        elif is_disaster_recovery(host := RestoreHost(session, cluster_name, choice)):
            recover_from_disaster(
                host, target, description, locations, dry_run=dry_run, force=force
            )
        elif tablespaces:
            raise click.UsageError(TABLESPACE_USE)
        else:
            with RestoreWorkflow(session, cluster_name, choice).exclusive(
                "restore", dry_run=dry_run
            ) as workflow:
                workflow.restore(
                    target,
                    description,
                    dry_run=dry_run,
                    force=force,
                    stop_first=stop_first,
                )


def _parse_tablespace(text: str) -> tuple[str, Path]:
    oid, _, directory = text.partition("=")
    if not oid.isdigit() or not Path(directory).is_absolute():
        raise click.UsageError(
            f"--tablespace {text}: give an OID and an absolute path, such as 16384=/srv/space"
        )
    return oid, Path(directory).resolve()
