"""Mutual exclusion between `roll`, `restore` and `upgrade`.

All keep their record in the `config` key, which is written by compare-and-swap. Each passes
its check to `update_config_entry`, which applies it to the revision that the write replaces. If two
operators start at the same time, only one write succeeds, and the other sees its record. A restore
that has not stopped the cluster is known only on its host.
"""

from contextlib import suppress
from pathlib import Path

from regnal.actors.shared.pitr import parse_restore
from regnal.actors.shared.roll import ROLL_KEY
from regnal.actors.shared.upgrade import parse_upgrade
from regnal.bridges.postgres.restore.owner import restore_staging_directory
from regnal.bridges.postgres.restore.pending import read_pending
from regnal.messages.cluster import ClusterView
from regnal.operations.errors import CommandError
from regnal.operations.frontend import suggested_command
from regnal.operations.session import Session
from regnal.operations.settings import dynamic_configuration


def _reject_during_roll(view: ClusterView) -> None:
    """Raise CommandError if the DCS has the record of an unfinished roll."""
    roll = (dynamic_configuration(view) or {}).get(ROLL_KEY)
    if isinstance(roll, dict):
        raise CommandError(
            f"A roll is in progress (started by {roll.get('by')} at "
            f"{roll.get('began')}), and it could restart a host at any time. Let it "
            f"finish, or cancel it with `{suggested_command('roll', '--abandon')}`, then rerun "
            # The action is last, because the mask of a secret in it can cover the rest.
            f"this command. Its action is `{roll.get('action')}`"
        )


def _reject_during_restore(view: ClusterView) -> None:
    """Raise CommandError if a restore is neither accepted nor undone."""
    restore = parse_restore(view.config)
    if restore is not None and not restore.is_accepted:
        raise CommandError(
            f"A restore is in progress on {restore.host or 'an unknown member'}. Finish it "
            f"with `{suggested_command('restore', '--accept')}`, or cancel it with "
            f"`{suggested_command('restore', '--undo')}`, then rerun this command"
        )


def reject_during_local_restore(session: Session, scope: str) -> None:
    """Raise CommandError if a restore on this host has not stopped the cluster yet. A new
    timeline would make its data unusable.
    """
    data = (session.document.get("postgresql") or {}).get("data_dir")
    if not data or session.document.get("scope") != scope:
        return
    with suppress(OSError):  # This user may have no access to the data.
        if pending := read_pending(restore_staging_directory(Path(data).absolute())):
            raise CommandError(
                f"A restore to {pending.to} is in progress on this host. Finish it with "
                f"`{suggested_command('restore', '--accept')}`, or cancel it with "
                f"`{suggested_command('restore', '--undo')}`, then rerun this command"
            )


def _reject_during_upgrade(view: ClusterView) -> None:
    """Raise CommandError if an upgrade is neither finished nor undone."""
    upgrade = parse_upgrade(view.config)
    if upgrade is not None and upgrade.step == "switching":
        raise CommandError(
            f"The upgrade to PostgreSQL {upgrade.new_version} is not finished. Follow it with "
            f"`{suggested_command('upgrade', '--to', str(upgrade.new_version))}`, or cancel it with "
            f"`{suggested_command('upgrade', '--undo')}`"
        )
    if upgrade is not None and upgrade.step == "undoing":
        raise CommandError(
            f"The upgrade to PostgreSQL {upgrade.new_version} is being undone. Follow that with "
            f"`{suggested_command('upgrade', '--undo')}`, or cancel it with "
            f"`{suggested_command('upgrade', '--finish')}`"
        )
    if upgrade is not None and upgrade.is_active:
        can_undo = upgrade.held is not None or view.leader is None
        undo = f" or `{suggested_command('upgrade', '--undo')}`" if can_undo else ""
        raise CommandError(
            f"The upgrade to PostgreSQL {upgrade.new_version} is not finished. Run "
            f"`{suggested_command('upgrade', '--finish')}`{undo}, then rerun this command"
        )


def check_roll_may_run(view: ClusterView) -> None:
    _reject_during_restore(view)
    _reject_during_upgrade(view)


def check_restore_may_run(view: ClusterView) -> None:
    _reject_during_roll(view)
    upgrade = parse_upgrade(view.config)
    if upgrade is not None and upgrade.step == "upgraded" and view.leader is None:
        raise CommandError(
            f"The upgrade to PostgreSQL {upgrade.new_version} is not finished. If every upgraded "
            "member is lost, stop the daemons of the others, run "
            f"`{suggested_command('edit-config', '-s', 'upgrade=null')}`, and rerun this command"
        )
    _reject_during_upgrade(view)


def check_upgrade_may_run(view: ClusterView) -> None:
    _reject_during_upgrade(view)
    _reject_during_roll(view)
    _reject_during_restore(view)
