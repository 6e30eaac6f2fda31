"""`upgrade`: upgrade the cluster to a new major version of PostgreSQL."""

import click

from regnal.cli.ctl.citus_limits import UPGRADE, reject_citus
from regnal.cli.ctl.member_selection import cluster_argument, force_option
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.operations.upgrade.workflow import UpgradeWorkflow


class MajorVersion(click.IntRange):
    name = "major version, such as 18"


@click.command("upgrade")
@cluster_argument
@click.option(
    "--to",
    "version",
    type=MajorVersion(10, 99),
    metavar="VERSION",
    help="The new major version, such as 18",
)
@click.option(
    "--hold-back",
    metavar="MEMBER",
    help="The standby that keeps the old data for --undo  [default: one that can be spared]",
)
@click.option(
    "--no-hold-back",
    is_flag=True,
    help="Upgrade all standbys, so --undo is not possible",
)
@click.option(
    "--undo",
    is_flag=True,
    help="Return to the old version, losing all later transactions",
)
@click.option(
    "--finish",
    is_flag=True,
    help="Upgrade the standby that was held back, ending --undo",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Run the checks and show the plan, but change nothing",
)
@force_option
@pass_session
def upgrade_command(
    session: CtlSession,
    cluster_name: str | None,
    version: int | None,
    hold_back: str | None,
    no_hold_back: bool,
    undo: bool,
    finish: bool,
    dry_run: bool,
    force: bool,
) -> None:
    """Upgrade the cluster to a new major version of PostgreSQL

    Install the new version on every member first. The command checks all members and
    rehearses pg_upgrade. The leader then stops, runs pg_upgrade and starts the new version, and
    the standbys follow without copying their tables. If anything fails before pg_upgrade has
    finished, the cluster stays on the old version.

    Rerun the command to follow an upgrade after an interruption.
    """
    if sum((version is not None, undo, finish)) != 1:
        raise click.UsageError("Give one of --to VERSION, --finish, --undo")
    if hold_back is not None and no_hold_back:
        raise click.UsageError("Give only one of --hold-back and --no-hold-back")
    if version is None and (hold_back is not None or no_hold_back):
        raise click.UsageError(
            "--hold-back and --no-hold-back can be given only with --to"
        )
    reject_citus(session, "upgrade", UPGRADE)
    cluster = session.cluster(session.scope(cluster_name))
    workflow = UpgradeWorkflow(session, cluster, dry_run=dry_run, force=force)
    if version is not None:
        workflow.upgrade(version, hold_back, may_hold=not no_hold_back)
    elif undo:
        workflow.undo()
    else:
        workflow.finish()
