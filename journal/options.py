"""Configurable limits of the journal."""

from regnal.messages.base import Bytes, Seconds
from regnal.messages.frozen import frozen

MEBIBYTE: Bytes = 1024 * 1024
DAY: Seconds = 86400.0


@frozen
class JournalOptions:
    """Journal limits. The defaults suit a small cluster on one disk."""

    segment_bytes: Bytes = 8 * MEBIBYTE
    """Size of the records, with repeated text counted in full, at which a segment is sealed and a
    new one is started. Readers begin at the start of a segment, so this limits the time to explain
    an incident or to replay a state.
    """

    segment_age: Seconds = DAY
    """Age at which a segment is sealed regardless of its size."""

    keep_bytes: Bytes = 1024 * MEBIBYTE
    """Size limit of the pinned segments, and separately of all others. The oldest sealed
    segments are removed.
    """

    keep_age: Seconds = 30 * DAY
    """Age at which a sealed segment is removed, unless it is pinned."""

    keep_pinned_age: Seconds = 365 * DAY
    """Age at which even a pinned segment is removed."""

    patience: Seconds = 0.5
    """Timeout for a journal write, after which the daemon continues without waiting."""

    buffer_bytes: Bytes = 8 * MEBIBYTE
    """Memory for records while the disk is unavailable. Further records are dropped and
    counted.
    """

    coalesce_seconds: Seconds = 3600.0
    """Maximum time for which routine records are held before they are written."""

    quiet_bytes: Bytes = 128 * 1024
    """Size of held records, about ten cycles, above which repeated ones are omitted.

    Omitting records requires a snapshot. If a snapshot is larger, as in a large
    cluster, its size is the threshold instead.
    """

    retry_seconds: Seconds = 1.0
    """Interval between retries after a disk error."""
