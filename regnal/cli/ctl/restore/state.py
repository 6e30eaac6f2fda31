"""The record of a cluster-wide restore: the key `restore` of the dynamic configuration.

It is kept in the DCS so that an interrupted restore can be resumed or undone at any
step. The members also act on it (see `regnal.actors.shared.pitr`).
"""

from dataclasses import asdict, fields, replace
from datetime import datetime
from typing import Any, Literal

import click

from regnal.actors.shared.pitr import ACCEPTED, RESTORE_KEY
from regnal.cli.ctl.config_keys import update_config_entry
from regnal.cli.ctl.exclusion import check_restore_may_run
from regnal.cli.ctl.session import ClusterHandle
from regnal.cli.ctl.settings import dynamic_configuration
from regnal.messages.base import MemberName, Timeline
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import frozen

RETAINED_RESTORES = 10
"""The number of restores that the record retains. The backups of older ones have
normally expired.
"""

RestoreStep = Literal["stopping", "restoring", "looking", "accepting", "accepted"]


@frozen
class RestoreRecord:
    host: MemberName
    """The member on whose host the restore runs."""

    by: str
    began: str
    """The time at which the restore started stopping the cluster, in ISO
    8601 format.
    """

    to: str
    """The recovery target, as displayed to the user."""

    kept: str
    """The name to which the old data directory is renamed on that host."""

    left: Timeline
    """The timeline of the old data."""

    above: Timeline
    """The highest timeline known to have been used. The restored data gets a higher
    one.
    """

    step: RestoreStep = "stopping"
    timeline: Timeline = 0
    """The first timeline of the restored data, or 0 if it has not been recorded yet."""

    reached: str | None = None
    """The commit time of the last restored transaction, or None if it is not known yet."""

    backup_ended: str | None = None
    """The end of the backup that was restored, or None if it is not recorded. It is later than
    `reached` if nothing was committed after the backup.
    """

    stopped: str | None = None
    """A time at which the old data had stopped, or None if it is not recorded."""

    system: str | None = None
    """The system identifier of the restored data, or None if it is that of the old data."""

    replaced: str | None = None
    """The system identifier of the old data, or None if it is that of the restored data."""

    database_system: str | None = None
    """The system identifier of the restored data in any case, or None if it is not recorded."""

    from_scratch: bool = False
    """True if the host had no data, because all hosts were lost."""

    previous: "RestoreRecord | None" = None
    """The previously accepted restore, or None if there was none."""

    @property
    def old_data_end(self) -> datetime:
        """The time up to which the old data were the cluster's."""
        return datetime.fromisoformat(self.stopped or self.began)

    @property
    def is_accepted(self) -> bool:
        return self.step == ACCEPTED

    @property
    def accepted(self) -> "tuple[RestoreRecord, ...]":
        """Return the accepted restores in this chain of records, newest first."""
        found = [self] if self.is_accepted else []
        before = self.previous
        while before is not None and len(found) < RETAINED_RESTORES:
            found.append(before)
            before = before.previous
        return tuple(found)


def read_record(view: ClusterView) -> RestoreRecord | None:
    """Return the record of the latest restore, or None if there is no valid record."""
    return _parse_record((dynamic_configuration(view) or {}).get(RESTORE_KEY))


def write_record(
    cluster: ClusterHandle, record: RestoreRecord | None, before: RestoreRecord | None
) -> None:
    """Replace the record `before` with `record`. Raise click.ClickException on failure,
    or if another process has changed the record.
    """

    def change(found: object) -> dict[str, Any] | None:
        if _serialize(_parse_record(found)) not in (
            _serialize(before),
            _serialize(record),
        ):
            raise click.ClickException(
                "Another process has changed this restore meanwhile: rerun this command to see "
                "its current state"
            )
        return _serialize(record)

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


def _parse_record(found: object) -> RestoreRecord | None:
    """Parse a stored record. Return None if the value is not a valid record."""
    if not isinstance(found, dict):
        return None
    known = {one.name for one in fields(RestoreRecord)}
    values = {name: value for name, value in found.items() if name in known}
    try:
        return RestoreRecord(
            **{**values, "previous": _parse_record(values.get("previous"))}
        )
    except TypeError:
        return None


def _serialize(record: RestoreRecord | None) -> dict[str, Any] | None:
    """Serialize a record, omitting None and zero values and keeping at most
    `RETAINED_RESTORES` restores.
    """
    if record is None:
        return None
    older = record.previous.accepted[: RETAINED_RESTORES - 1] if record.previous else ()
    kept: RestoreRecord | None = None
    for one in reversed(older):
        kept = replace(one, previous=kept)
    return _without_empty_values(asdict(replace(record, previous=kept)))


def _without_empty_values(document: dict[str, Any]) -> dict[str, Any]:
    return {
        name: _without_empty_values(value) if isinstance(value, dict) else value
        for name, value in document.items()
        if value not in (None, 0)
    }
