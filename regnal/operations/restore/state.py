"""Read and write the record of a cluster-wide restore in the DCS."""

from datetime import datetime
from typing import Any

from regnal.actors.shared.pitr import RESTORE_KEY
from regnal.messages.cluster import ClusterView
from regnal.messages.restore import (
    RestoreRecord,
    parse_complete_record,
    serialize_record,
)
from regnal.operations.config_keys import update_config_entry
from regnal.operations.errors import CommandError
from regnal.operations.exclusion import check_restore_may_run
from regnal.operations.session import ClusterHandle
from regnal.operations.settings import dynamic_configuration


def read_record(view: ClusterView) -> RestoreRecord | None:
    """Return the record of the latest restore, or None if there is no valid record."""
    return parse_complete_record((dynamic_configuration(view) or {}).get(RESTORE_KEY))


def write_record(
    cluster: ClusterHandle, record: RestoreRecord | None, before: RestoreRecord | None
) -> None:
    """Replace the record `before` with `record`. Raise CommandError on failure,
    or if another process has changed the record.
    """

    def change(found: object) -> dict[str, Any] | None:
        if serialize_record(parse_complete_record(found)) not in (
            serialize_record(before),
            serialize_record(record),
        ):
            raise CommandError(
                "Another process has changed this restore meanwhile: rerun this command to see "
                "its current state"
            )
        return serialize_record(record)

    # A restore that is already in progress can always be finished or undone.
    starts = _is_in_progress(record) and not _is_in_progress(before)
    update_config_entry(
        cluster, RESTORE_KEY, change, check_restore_may_run if starts else None
    )


def _is_in_progress(record: RestoreRecord | None) -> bool:
    return record is not None and not record.is_accepted


def parse_optional_time(text: str | None) -> datetime | None:
    """Parse a timestamp field of the record. None is returned unchanged."""
    return None if text is None else datetime.fromisoformat(text)
