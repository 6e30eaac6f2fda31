"""Verify a journal's hash chain, and compare it with other members' observations.

The chain reveals changed, removed and inserted records. It cannot reveal that the end
was truncated or that the whole journal was rewritten. That requires an *attested head*
(`--witness`): a head of the chain (record number and hash) that another host recorded
earlier.
"""

from collections.abc import Callable, Iterable
from pathlib import Path

from regnal.journal.appender import ChainHead
from regnal.journal.chain_check import Damage
from regnal.journal.encoding import NO_HASH
from regnal.journal.ending import JournalEnd, classify_end
from regnal.journal.paths import RecordNumber
from regnal.journal.reader import ALL_RECORDS, JournalRecord, JournalWindow, scan
from regnal.journal.retention import ExpiredRange
from regnal.messages.base import Bytes, MemberName
from regnal.messages.frozen import frozen

PROGRESS_INTERVAL = 1000
"""Number of records between progress reports, which takes a few milliseconds."""


@frozen
class VerificationResult:
    """The result of verifying a journal."""

    member: MemberName | None
    """The journal's member, or None if no segment has a readable start record."""

    first: RecordNumber
    head: ChainHead
    """The last record. Its number is 0 if the journal is empty."""

    ends_at: str
    """Hybrid time of the last record, including held ones, or "" if there is none."""

    records: int
    segments: int
    lost: int
    """Number of records that the journal itself reports as never written."""

    gaps: int
    expired: tuple[ExpiredRange, ...]
    """The ranges that the journal reports as removed by retention."""

    damages: tuple[Damage, ...]
    """The damage found, in chain order, excluding removals by retention."""

    confirmed: tuple[ChainHead, ...]
    """The record numbers and hashes, saved on other hosts, that match the hash chain.
    """

    contradicted: tuple[ChainHead, ...]
    """The record numbers and hashes, saved on other hosts, that should be in the hash
    chain but are not.
    """

    end: JournalEnd = "unknown"

    @property
    def is_start_missing(self) -> bool:
        """True if earlier records are absent, and none says that retention removed them."""
        return self.first > 1 and not any(
            removed.first < self.first <= removed.last + 1 for removed in self.expired
        )

    @property
    def is_whole(self) -> bool:
        """True if the records are intact and nothing shows that later ones are missing."""
        return self.is_intact and self.end != "truncated"

    @property
    def is_intact(self) -> bool:
        serious = any(damage.is_serious for damage in self.damages)
        return self.records > 0 and not serious and not self.contradicted


def verify(
    directory: Path,
    attested_heads: Iterable[ChainHead] = (),
    window: JournalWindow = ALL_RECORDS,
    on_progress: Callable[[Bytes], None] = lambda done: None,
) -> VerificationResult:
    """Verify the chain in the segments that overlap the window. Raises OSError.

    A record number and hash from another host whose record retention has removed, or
    whose record depends on a lost one, is neither confirmed nor contradicted. `on_progress`
    is called periodically with the number of bytes read.
    """
    expected = set(attested_heads)
    numbers = {attested.number for attested in expected}
    found: set[ChainHead] = set()
    member: MemberName | None = None
    records = segments = lost = gaps = 0
    incarnation: object = None
    first: RecordNumber = 0
    last: JournalRecord | None = None
    latest: JournalRecord | None = None
    done: Bytes = 0
    expired: list[ExpiredRange] = []
    damages: list[Damage] = []
    for item in scan(directory, window, with_held=True, whole_segments=True):
        if isinstance(item, Damage):
            damages.append(item)
            continue
        latest = item
        if item.is_held:
            continue
        last = item
        records += 1
        done += len(item.stored_line)
        if records % PROGRESS_INTERVAL == 0:
            on_progress(done)
        match item.kind:
            case "message" | "step":
                pass  # The common case is matched first.
            case "start":
                segments += 1
                member = item.fields["member"]
                incarnation = item.fields.get("incarnation")
            case "gap":
                gaps += 1
                lost += item.fields["lost"]
            case "expired":
                expired.append(ExpiredRange(item.fields["first"], item.fields["last"]))
        first = first or item.n
        if item.n in numbers and ChainHead(item.n, item.hash) in expected:
            found.add(ChainHead(item.n, item.hash))
    head = ChainHead(0, NO_HASH) if last is None else ChainHead(last.n, last.hash)
    dependent = {damage.first for damage in damages if damage.what == "dependent"}
    return VerificationResult(
        member=member,
        first=first,
        head=head,
        ends_at="" if latest is None else str(latest.fields.get("hlc", "")),
        records=records,
        segments=segments,
        lost=lost,
        gaps=gaps,
        expired=tuple(expired),
        damages=tuple(d for d in damages if not _is_expired(d, expired)),
        confirmed=tuple(sorted(found)),
        contradicted=tuple(
            attested
            for attested in sorted(expected - found)
            if attested.number not in dependent
            and not _was_removed(attested.number, first, expired)
        ),
        end="unknown"
        if last is None or window.until is not None
        else classify_end(directory, last, incarnation, damages),
    )


def _is_expired(damage: Damage, expired: Iterable[ExpiredRange]) -> bool:
    if damage.what != "missing":
        return False
    return any(
        removed.first <= damage.first and damage.last <= removed.last
        for removed in expired
    )


def _was_removed(
    number: RecordNumber, first: RecordNumber, expired: Iterable[ExpiredRange]
) -> bool:
    return number < first or any(
        removed.first <= number <= removed.last for removed in expired
    )
