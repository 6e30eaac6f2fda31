"""The record of a cluster-wide restore: the key `restore` of the dynamic configuration.

It is kept in the DCS so that an interrupted restore can be resumed or undone at any step. No
member may lead while it is not accepted.
"""

from dataclasses import asdict, fields, replace
from datetime import datetime
from typing import Any, Literal

from regnal.messages.base import MemberName, Timeline
from regnal.messages.frozen import frozen

ACCEPTED = "accepted"
"""The restore step at which the restored data becomes the cluster's data."""


RETAINED_RESTORES = 10
"""The number of restores that the record retains. The backups of older ones have
normally expired.
"""

RestoreStep = Literal["stopping", "restoring", "looking", "accepting", "accepted"]


@frozen
class RestoreRecord:
    host: MemberName | None = None
    """The member on whose host the restore runs, or None if the record names none."""

    by: str = ""
    began: str = ""
    """The time at which the restore started stopping the cluster, in ISO
    8601 format.
    """

    to: str = ""
    """The recovery target, as displayed to the user."""

    kept: str = ""
    """The name to which the old data directory is renamed on that host."""

    left: Timeline = 0
    """The timeline of the old data."""

    above: Timeline = 0
    """The highest timeline known to have been used. The restored data gets a higher
    one.
    """

    step: RestoreStep = "stopping"
    timeline: Timeline = 0
    """The first timeline of the restored data, or 0 if it has not been recorded yet."""

    reached: str | None = None
    """The commit time of the last restored transaction, or None if it is not known yet."""

    backup: str | None = None
    """The label of the backup that was restored, or None if it is not recorded."""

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

    previous: RestoreRecord | None = None
    """The previously accepted restore, or None if there was none."""

    @property
    def old_data_end(self) -> datetime:
        """The time up to which the old data were the cluster's."""
        return datetime.fromisoformat(self.stopped or self.began)

    @property
    def is_accepted(self) -> bool:
        return self.step == ACCEPTED

    @property
    def accepted(self) -> tuple[RestoreRecord, ...]:
        """Return the accepted restores in this chain of records, newest first."""
        found = [self] if self.is_accepted else []
        before = self.previous
        while before is not None and len(found) < RETAINED_RESTORES:
            found.append(before)
            before = before.previous
        return tuple(found)

    @property
    def is_complete(self) -> bool:
        """True if the record has what is needed to resume or to revert the restore."""
        return all(
            (self.host, self.by, self.began, self.to, self.kept, self.left, self.above)
        )

    def concerns(self, identifier: str | None) -> bool:
        """Return False if data with this system identifier were created after the restore, as by
        pg_upgrade. Their timelines cannot be compared with the record's.
        """
        if not self.is_accepted or not identifier or self.database_system is None:
            return True
        return identifier in (self.database_system, self.replaced)


def parse_record(found: object, depth: int = RETAINED_RESTORES) -> RestoreRecord | None:
    """Parse a stored record of up to `depth` restores, or return None if it is not an object.

    A field that is missing or of the wrong type gets its default, so a malformed record still
    stops the daemons.
    """
    if not isinstance(found, dict) or not depth:
        return None
    values = {
        one.name: found[one.name]
        for one in fields(RestoreRecord)
        if isinstance(
            found.get(one.name), str if one.default is None else type(one.default)
        )
    }
    values["previous"] = parse_complete_record(found.get("previous"), depth - 1)
    return RestoreRecord(**values)


def parse_complete_record(
    found: object, depth: int = RETAINED_RESTORES
) -> RestoreRecord | None:
    """Return the result of `parse_record` if it is complete, and otherwise None."""
    record = parse_record(found, depth)
    return record if record is not None and record.is_complete else None


def serialize_record(record: RestoreRecord | None) -> dict[str, Any] | None:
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
