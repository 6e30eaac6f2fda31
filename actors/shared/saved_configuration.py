"""Keep the records of restores and upgrades when a saved configuration is put back.

The records decide which data may accept writes, so an outdated copy could stop every member, or
let one with obsolete data become the leader.
"""

from collections.abc import Mapping
from typing import Any

from regnal.actors.shared.pitr import RESTORE_KEY, keep_restore_record
from regnal.actors.shared.upgrade import UPGRADE_KEY, is_earlier, upgrade_in


def without_outdated_records(
    current: Mapping[str, Any], patch: Mapping[str, Any]
) -> dict[str, Any]:
    """Return `patch` without the records that must not change `current`. A null is kept."""
    result = dict(patch)
    given, stored = upgrade_in(patch), upgrade_in(current)
    if given is not None and stored is not None and not is_earlier(stored, given):
        del result[UPGRADE_KEY]
    # Only `regnalctl restore` writes that record, and it does not send a patch.
    if isinstance(patch.get(RESTORE_KEY), Mapping):
        del result[RESTORE_KEY]
    return result


def without_records(configuration: Mapping[str, Any]) -> dict[str, Any]:
    """Return a configuration for a new cluster, which has had no restore and no upgrade."""
    return {
        k: v for k, v in configuration.items() if k not in (RESTORE_KEY, UPGRADE_KEY)
    }


def with_current_records(
    current: Mapping[str, Any], replacement: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the configuration `replacement` with the records of `current`."""
    result = keep_restore_record(
        current, without_outdated_records(current, replacement)
    )
    result.pop(UPGRADE_KEY, None)
    if UPGRADE_KEY in current:
        result[UPGRADE_KEY] = current[UPGRADE_KEY]
    return result
