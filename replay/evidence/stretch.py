"""A stretch in which a member's PostgreSQL took writes, and how its end is known."""

from typing import Literal

from regnal.messages.base import MemberName
from regnal.messages.frozen import frozen
from regnal.replay.evidence.evidence import Moment

Known = Literal[
    "observed",
    "fenced",
    "late",
    "still",
    "silent",
    "standbys",
    "last_beat",
    "last_record",
    "last_sign",
    "key",
    "open",
]
"""How the end is known.  observed: the daemon saw it.  fenced: the guard wrote it
down.  late: the guard did, and had not run when it should have: the host stood still, as
PostgreSQL will have, and the end is when the guard should have run.  still: the
same, and the end is when the daemon stood still.  silent: no client could use it any more, though it ran.  standbys: their streams ended.  last_beat: its
guard was heard last by who took over without waiting for the lease.  last_record: it is at least so late.
last_sign: its journal is missing, and so late others saw that it lived.
key: its journal is missing, the leader key was gone.  open: it has not ended, as far as the journals go."""


@frozen
class Writable:
    """A stretch in which a member's PostgreSQL took writes."""

    member: MemberName
    since: Moment
    until: Moment
    known: Known
