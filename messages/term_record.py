"""The term record: the field `term` of the `sync` key, which records who led last.

A term begins with a member's claim and ends with the next one. docs/architecture.md explains
why the record keeps the cluster safe, and docs/contracts.md specifies its format.
"""

from typing import NamedTuple

from regnal.messages.base import Instant, MemberName, Seconds, Timeline, Value

TERM_PROTOCOL = 5
"""First protocol version whose members keep the term record. A member below it counts as Patroni,
because it can lead without a claim."""


def term_id(holder: MemberName, ancestors: int, now: Instant) -> str:
    """Return an ID for a new term. The clock tells it from a claim that a restore has erased."""
    return f"{holder}.{ancestors}.{round(now * 1000):x}"


class PastTerm(NamedTuple):
    """A term as it was when it ended."""

    id: str
    holder: MemberName
    sequence: int
    timeline: Timeline


class ReplacedKey(Value):
    """What a claim has replaced in the `sync` key, and restores if it is given back."""

    leader: MemberName | None
    standbys: tuple[MemberName, ...]
    quorum: int
    recovered: bool
    timeline: Timeline
    """The claimant's timeline. A promotion would have increased it."""


class Term(Value):
    """The current term and its ancestry."""

    id: str
    holder: MemberName
    sequence: int
    """Number of writes of the `sync` key in this term."""

    timeline: Timeline
    """The timeline of the holder's primary, or the one that its promotion is expected to start."""

    address: str | None = None
    """The holder's `conn_url`, which identifies it after a change of its name; None if unknown."""

    system: str | None = None
    """The system identifier to which the timelines refer, or None if it is unknown."""

    origin: str | None = None
    """The ID of the first term in the ancestry, or None if this is that term."""

    number: int = 1
    """The position of this term in the ancestry."""

    ancestors: tuple[PastTerm, ...] = ()
    """The most recent earlier terms, oldest first."""

    lease: Seconds = 0.0
    """The duration of the holder's lease."""

    unfenced: bool = False
    """True if the holder has disarmed its guard for a pause."""

    config: int | str | None = None
    """The revision of the `config` key from which `lease` and `unfenced` follow, or None if that
    is unknown.
    """

    recovered: bool = False
    """True if a member has written this record back after the DCS lost it."""

    awaits_config: bool = False
    """True if the `config` key that belongs to a recovered record has yet to be written back."""

    before: ReplacedKey | None = None
    """Set from a standby's claim until its first write as the primary."""

    @property
    def lineage(self) -> tuple[PastTerm, ...]:
        """Return the ancestors, followed by this term."""
        own = PastTerm(self.id, self.holder, self.sequence, self.timeline)
        return (*self.ancestors, own)

    def descends_from(self, other: Term) -> bool:
        """Return True if this record includes every write of `other`, as it does if they are equal.

        The order of two terms would not be enough. After a restore of the DCS, two members can
        continue from the same term, and a primary can begin to acknowledge commits alone within one.
        A term that is too old to be among the ancestors is compared by its number.
        """
        if self.origin == (
            other.origin or other.id
        ) and self.number - other.number > len(self.ancestors):
            return True
        return self.lists(other)

    def lists(self, other: Term) -> bool:
        """Return True if the listed terms include every write of `other`."""
        return any(
            one.id == other.id and one.sequence >= other.sequence
            for one in self.lineage
        )

    def is_later_than(self, other: Term) -> bool:
        return self.descends_from(other) and not other.descends_from(self)

    def belongs_to(self, system: str | None) -> bool:
        """Return False if the record is known to be that of another database system."""
        return system is None or self.system in (None, system)

    def has_forked_from(self, other: Term) -> bool:
        """Return True if the two records have a term in common, and neither includes the other."""
        if self.descends_from(other) or other.descends_from(self):
            return False
        known = {one.id for one in other.lineage}
        return any(one.id in known for one in self.lineage)

    def has_replaced(
        self, member: MemberName, address: str, timeline: Timeline
    ) -> bool:
        """Return True if another member has claimed since `member` became a primary on `timeline`.

        A server that an administrator has promoted is on a timeline that none of its member's
        terms reached, and that is not before the holder's.
        """
        if member == self.holder or (address, timeline) == (
            self.address,
            self.timeline,
        ):
            return False
        return timeline < self.timeline or any(
            one.holder == member and one.timeline >= timeline for one in self.ancestors
        )
