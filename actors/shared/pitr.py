"""Read the record of a cluster-wide point-in-time recovery from the dynamic
configuration.

`regnalctl restore` writes the record, so that every daemon can recognize obsolete data.
"""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from regnal.messages.base import JsonText
from regnal.messages.reasons import Reason, because
from regnal.messages.restore import RestoreRecord, parse_record

RESTORE_KEY = "restore"


@lru_cache(maxsize=4)
def parse_restore(config: JsonText | None) -> RestoreRecord | None:
    """Return the restore recorded in the dynamic configuration, or None if there is
    none.
    """
    try:
        document = json.loads(config or "{}")
    except ValueError, RecursionError:
        return None
    record = document.get(RESTORE_KEY) if isinstance(document, dict) else None
    return parse_record(record)


def explain_system_mismatch(
    restore: RestoreRecord | None, local: str | None, cluster: str | None
) -> Reason | None:
    """Return the reason if the restore explains why the system identifier of the local data
    differs from the cluster's. Return None if they are equal, or for any other mismatch.

    Replaced data count as different before the `initialize` key has changed. If their server
    were started in between, its daemon would exit afterward.
    """
    if restore is None or not local or not cluster:
        return None
    if restore.is_accepted and local == restore.replaced:
        return because("DATA_OF_REPLACED_SYSTEM", host=restore.host)
    if local != cluster and (local == restore.system or not restore.is_accepted):
        return because("RESTORE", host=restore.host)
    return None


def keep_restore_record(
    current: Mapping[str, Any], replacement: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the replacement configuration `replacement`, keeping the current restore
    record.

    A configuration that was written before the restore must not make obsolete data
    eligible for promotion again.
    """
    if RESTORE_KEY in replacement or RESTORE_KEY not in current:
        return dict(replacement)
    return {**replacement, RESTORE_KEY: current[RESTORE_KEY]}
