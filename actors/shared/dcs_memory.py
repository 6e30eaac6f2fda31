"""What a member remembers of the DCS. `last_dcs_state.py` updates it."""

from regnal.actors.shared.authority import Standing
from regnal.messages.base import Instant
from regnal.messages.cluster import ClusterView, Revision, SyncState
from regnal.messages.frozen import frozen
from regnal.messages.term_record import Term


@frozen
class DCSMemory:
    """The cluster's DCS keys as they were before any data loss in the DCS."""

    past: ClusterView | None = None
    """The last complete snapshot, with the last known leader; None if none was ever
    seen.
    """

    is_seen: bool = False
    """True if this daemon process watched the DCS up to the loss.

    A snapshot loaded from disk after a restart can be much older.
    """

    lost_at: Instant | None = None
    """Time at which the DCS was first seen to have lost data, or None if it is current."""

    remnant: ClusterView | None = None
    """The snapshot at `lost_at`. A key is trusted again once it has been rewritten
    since.
    """

    went_back: bool = False
    """True if a DCS rollback was detected and no snapshot has arrived since."""

    sync_revision: Revision | None = None
    """Revision for a compare-and-swap on the `sync` key, or None if the key does not
    exist.
    """

    standing: Standing = "foreign"
    """How the term record in the last snapshot relates to the one in `past`."""

    is_disputed: bool = False
    """True if too little shows that the DCS has gone back. The standing is then `forked`, unless
    the member continues its own term.
    """

    has_other_wal: bool = False
    """True if the standing is `forked`, and a comparison has found WAL that the leader lacks."""

    has_no_data: bool = False
    """True if the data directory is empty, so that there is nothing to remember."""

    deleted_term: Term | None = None
    """The last term record, from the deletion of the `sync` key until the next claim."""

    deleted_sync: SyncState | None = None
    """The last `sync` key while the DCS has none, if it restricted the candidates."""

    @property
    def term(self) -> Term | None:
        """Return the last term record that this member accepted, or None if there is none."""
        return self.deleted_term or (self.past.term if self.past else None)
