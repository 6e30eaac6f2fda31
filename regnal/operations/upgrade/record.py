"""Change and describe the record of an upgrade."""

from typing import Any

from regnal.actors.shared.upgrade import UPGRADE_KEY, serialize_upgrade, upgrade_in
from regnal.messages.upgrade import UpgradeRecord
from regnal.operations.config_keys import update_config_entry
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import check_upgrade_may_run
from regnal.operations.session import ClusterHandle


def start_record(
    cluster: ClusterHandle, record: UpgradeRecord, previous: UpgradeRecord | None
) -> None:
    """Request an upgrade, unless another operation has begun since `previous` was read."""

    def change(found: object) -> dict[str, Any]:
        stored = upgrade_in({UPGRADE_KEY: found})
        if stored is not None and (previous is None or stored.began != previous.began):
            raise _changed_meanwhile()
        return serialize_upgrade(record)

    update_config_entry(cluster, UPGRADE_KEY, change, check_upgrade_may_run)


def change_record(
    cluster: ClusterHandle, expected: UpgradeRecord, **fields: object
) -> None:
    """Change fields of the record. Raise CommandError if the upgrade is at another
    step, or holds back another member, than `expected` before or after the change.
    """

    def change(found: object) -> dict[str, Any]:
        stored = upgrade_in({UPGRADE_KEY: found})
        # Another command may have made the same change.
        accepted = _position(expected), _position(expected.changed(**fields))
        if stored is None or _position(stored) not in accepted:
            raise _changed_meanwhile()
        return serialize_upgrade(stored.changed(**fields))

    update_config_entry(cluster, UPGRADE_KEY, change)


def _position(record: UpgradeRecord) -> tuple[str | None, ...]:
    return record.began, record.step, record.held


def _changed_meanwhile() -> CommandError:
    return CommandError(
        "The state of the upgrade has changed meanwhile: rerun this command"
    )
