"""`backup`: list the available backups, and optionally test the newest one."""

from collections.abc import Mapping, Sequence

import click

from regnal.bridges.backups.interface import Backup
from regnal.cli.ctl.backups.choice_options import choice_options
from regnal.cli.ctl.backups.tool_errors import report_tool_errors
from regnal.cli.ctl.citus_limits import SIDE_INSTANCE, reject_citus
from regnal.cli.ctl.invocation import suggested_command
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.modes import reject_unused
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import column, print_table
from regnal.operations.backups.archiver import archiving_problems
from regnal.operations.backups.choice import BackupChoice
from regnal.operations.backups.coverage import Coverage, assess_coverage
from regnal.operations.backups.local_member import LocalMember
from regnal.operations.backups.verification import verify_backup
from regnal.operations.timestamps import local_time

COLUMNS = (
    column("label", title="Backup"),
    column("kind", title="Kind"),
    column("ended", title="Ended"),
    column("size", title="Size", align_right=True),
)

OPTIONAL_COLUMNS = (column("repository", title="Repo"), column("note", title="Note"))
"""Columns that are shown only if a backup has a value for them."""


@click.command("backup")
@cluster_argument
@group_option
@click.option(
    "--verify",
    is_flag=True,
    help="Restore the newest backup temporarily, and read all of its data",
)
@choice_options
@pass_session
@report_tool_errors
def backup_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    verify: bool,
    choice: BackupChoice,
) -> None:
    """List the backups and the period that can be restored

    Run this command on a member's host. docs/backups.md lists the supported backup
    tools.
    """
    if verify:
        reject_citus(session, "backup --verify", SIDE_INSTANCE, group)
    else:
        reject_unused("`backup` without --verify", {"--backup": choice.label})
    local = LocalMember(session, cluster_name, choice, group)
    backups = local.backups
    own = [one for one in backups if one.is_of(local.system_identifier)]
    coverage = assess_coverage(local, own) if own else Coverage({}, ())
    notes = {
        one: f"of the database system {one.system_identifier}"
        for one in backups
        if one not in own
    }
    _print_backups(backups, {**notes, **coverage.notes})
    # The leader does not continue the WAL of another timeline.
    last_listed = coverage.last_segment if choice.timeline is None else None
    for line in (*coverage.summary, *archiving_problems(local, last_listed)):
        click.echo(line)
    if not backups:
        kind = "readable backup" if local.tool.warnings() else "backup"
        raise click.ClickException(f"There is no {kind}: nothing could be restored")
    if not own and choice.label is None:
        raise click.ClickException(
            f"There is no backup of this cluster's database system ({local.system_identifier}). "
            "Take one. If the other system has the same major version, you can instead replace "
            "the cluster's data with its data: run "
            f"`{suggested_command('restore', '--latest', '--backup', backups[-1].label)}`"
        )
    if verify:
        verify_backup(local, choice.label)
    elif coverage.is_empty:
        raise click.ClickException("No backup can be restored. Take a new one")


def _print_backups(backups: Sequence[Backup], notes: Mapping[Backup, str]) -> None:
    has_repositories = any((one.repository or 1) > 1 for one in backups)
    rows = [
        {
            "label": one.label,
            "kind": one.kind,
            "ended": local_time(one.ended),
            "size": f"{one.size >> 20} MB" if one.size else "",
            "repository": str(one.repository) if has_repositories else "",
            "note": notes.get(one, ""),
        }
        for one in backups
    ]
    optional = (one for one in OPTIONAL_COLUMNS if any(row[one.key] for row in rows))
    print_table((*COLUMNS, *optional), rows, "pretty")
