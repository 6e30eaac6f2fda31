"""The part of the election's state that is used only without a term record."""

from regnal.messages.base import Instant, MemberName
from regnal.messages.cluster import Revision
from regnal.messages.frozen import frozen


@frozen
class ForeignState:
    due_until: Instant | None = None
    """Time until which this member may acquire a leader key that already names it.

    It is set after an acquisition with an unknown result or a handover to this member.
    A running primary may use the key after that time too. None means that the name alone
    gives no right to the lease.
    """

    is_found: bool = False
    """True if the first snapshot after daemon startup named this member in the leader
    key.

    The key dates from before the restart, or from a backup of the DCS.
    """

    is_vain: bool = False
    """True if the lease is being acquired only in order to release it."""

    is_for_primary: bool = False
    """True if PostgreSQL was a primary when the pending lease request was sent."""

    patroni_led_under: Revision | None = None
    """The last revision of `sync` under which a Patroni member held the leader key although
    `sync` named another leader, or None if that was never seen.
    """

    left_unfenced: bool = False
    """True if the leader key expired during a pause or before this daemon saw a leader.

    The former primary may then be unfenced and accept writes without a daemon.
    """

    streamed_under: MemberName | None = None
    """The leader at the time when this daemon last saw the standby stream, or None."""
