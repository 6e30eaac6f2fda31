"""Refuse the operations that would damage a Citus cluster."""

import click

from regnal.cli.ctl.session import CtlSession

RESTORE = (
    "Groups that are restored separately do not fit together: a distributed transaction could "
    "be committed in one group and missing in another, and the coordinator could refer to "
    "shards that have moved. Create a restore point with citus_create_restore_point(), and "
    "recover every group to it with the backup tool"
)
SIDE_INSTANCE = (
    "The restored server would have the addresses and credentials of the live nodes. It would "
    "read distributed tables from them instead of from the backup, and could commit or roll "
    "back their prepared transactions. Restore the backup with the backup tool, on a host that "
    "cannot reach the cluster"
)
UPGRADE = (
    "Citus must save and restore its metadata around pg_upgrade (citus_prepare_pg_upgrade and "
    "citus_finish_pg_upgrade), and all groups must change their version together. Follow the "
    'section "Upgrading PostgreSQL" in docs/citus.md'
)


def reject_citus(
    session: CtlSession, operation: str, reason: str, group: int | None = None
) -> None:
    """Raise click.ClickException if the configuration or `--group` names a Citus group."""
    if session.is_citus or group is not None:
        raise click.ClickException(
            f"`{operation}` is not supported for a Citus group. Nothing was changed. {reason}"
        )
