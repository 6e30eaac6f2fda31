"""Read the record of a cluster-wide point-in-time recovery from the dynamic
configuration.

`regnalctl restore` writes the record, so that every daemon can recognize obsolete data.
"""

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

from regnal.messages.base import JsonText, MemberName, Timeline
from regnal.messages.reasons import Reason, because

RESTORE_KEY = "restore"

ACCEPTED = "accepted"
"""The restore step at which the restored data becomes the cluster's data."""


class Restore(NamedTuple):
    host: MemberName | None
    """The member on whose host the data is restored, or None if the record names none."""

    is_accepted: bool
    """False while the restore is in progress, during which no member may be the leader."""

    timeline: Timeline
    """First timeline of the restored data. Data on older timelines is obsolete."""

    system: str | None = None
    """System identifier of the restored data, or None if it is that of the old data."""

    replaced: str | None = None
    """System identifier of the old data, or None if it is that of the restored data."""

    database_system: str | None = None
    """System identifier of the restored data in any case, or None if it is not recorded."""

    def concerns(self, identifier: str | None) -> bool:
        """Return False if data with this system identifier were created after the restore, as by
        pg_upgrade. Their timelines cannot be compared with the record's.
        """
        if not self.is_accepted or not identifier or self.database_system is None:
            return True
        return identifier in (self.database_system, self.replaced)


@lru_cache(maxsize=4)
def parse_restore(config: JsonText | None) -> Restore | None:
    """Return the restore recorded in the dynamic configuration, or None if there is
    none.
    """
    try:
        document = json.loads(config or "{}")
    except (ValueError, RecursionError):
        return None
    record = document.get(RESTORE_KEY) if isinstance(document, dict) else None
    if not isinstance(record, dict):
        return None
    host, timeline = record.get("host"), record.get("timeline")
    system, replaced = record.get("system"), record.get("replaced")
    restored = record.get("database_system")
    return Restore(
        host=host if isinstance(host, str) else None,
        is_accepted=record.get("step") == ACCEPTED,
        timeline=timeline if isinstance(timeline, int) else 0,
        system=system if isinstance(system, str) else None,
        replaced=replaced if isinstance(replaced, str) else None,
        database_system=restored if isinstance(restored, str) else None,
    )


def explain_system_mismatch(
    restore: Restore | None, local: str | None, cluster: str | None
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
