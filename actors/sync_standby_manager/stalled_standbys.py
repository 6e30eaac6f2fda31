"""Decide when to give up a standby that appears connected but confirms no WAL.

If a standby hangs or its replies are lost, PostgreSQL shows it as streaming until
wal_sender_timeout (60 s by default), and commits wait for it. The record of the service
reports such a stall, and whether commits wait. Polls then show whether the standby is still at
the same position, so that no decision rests on a report that may be outdated.

A standby that is unresponsive for `REPLACED_AFTER` is replaced by a responsive one, which is
harmless. In quorum mode, it loses its vote meanwhile. Without a replacement, the leader would
run alone and no member could take over. The standby is therefore removed only after
`takeover_after` or `REMOVED_AFTER` if commits wait, and otherwise after `retry_timeout`.

Missed heartbeats are independent evidence that a standby is lost, and shorten the waits
(`missed_heartbeats.py`).
"""

from collections.abc import Iterator

from regnal.messages.application_name import sender_key
from regnal.messages.base import LSN, Bytes, Instant, Seconds
from regnal.messages.frozen import frozen, replace
from regnal.messages.postgres import PostgresStatus, WalSender

REPLACED_AFTER: Seconds = 1.0
"""Time without a confirmation after which another standby is preferred."""

REMOVED_AFTER: Seconds = 3.0
"""Time without a confirmation after which a standby is removed without a replacement, if
commits wait and `takeover_after` is not set.
"""

SLOWEST_WRITE_RATE = 2 << 20
"""Bytes per second that a slow standby is assumed to write. A WAL receiver that always has more to
write reports nothing until a segment is full, so it gets the time for what it was sent.
"""

UNHEARD_REPLACED_AFTER: Seconds = 0.2
"""The same time while heartbeats are being missed too."""

UNHEARD_REMOVED_AFTER: Seconds = 1.0
"""Time without a confirmation after which a standby is removed without a replacement, if
too few standbys acknowledge heartbeats.
"""


@frozen
class CommitWait:
    """A period in which, according to the record, commits wait for named standbys."""

    is_store_asked: bool = False
    store_answers: bool = False
    """True if a DCS snapshot has arrived in this period."""


@frozen
class StalledStandby:
    """A standby that has not confirmed all the WAL that the primary has written."""

    name: str
    """The standby's name, lowercased."""

    flushed: LSN
    """The confirmed LSN: flush, write or replay, according to synchronous_commit."""

    seen_at: Instant
    lasted: Seconds
    """Observed time without progress. Long gaps between polls are not counted in full."""

    in_flight: Bytes = 0
    """The WAL that the standby was sent, and has not confirmed."""

    is_recorded: bool = False
    """True if the record reported the stall. Its time counts once a poll has confirmed it."""

    is_unheard: bool = False
    """True if the stall has coincided with missed heartbeats."""

    is_lost: bool = False
    """True if the stall has lasted long enough for a removal before `retry_timeout`."""

    def is_overdue(self, limit: Seconds) -> bool:
        """Return True if the stall has lasted for `limit`, and slowness does not explain it."""
        return self.lasted >= max(limit, self.in_flight / SLOWEST_WRITE_RATE)

    def with_missed_heartbeats(self, *, may_remove: bool) -> StalledStandby:
        """Return the stall as judged while heartbeats are being missed. The judgment
        holds until the standby confirms WAL, even if it gets no more heartbeats.
        """
        return replace(
            self,
            is_unheard=self.lasted >= UNHEARD_REPLACED_AFTER,
            is_lost=self.is_lost
            or (may_remove and self.lasted >= UNHEARD_REMOVED_AFTER),
        )


def find_stalls(
    previous: tuple[StalledStandby, ...],
    status: PostgresStatus,
    now: Instant,
    longest_step: Seconds,
    synchronous_commit: str = "on",
) -> tuple[StalledStandby, ...]:
    """Return the standbys with unconfirmed WAL in `status`, continuing the `previous`
    entries.

    `longest_step` is the most time that one interval between observations may add.
    """
    return tuple(
        _iterate_stalls(previous, status, now, longest_step, synchronous_commit)
    )


def with_recorded_stall(
    stalls: tuple[StalledStandby, ...], recorded: StalledStandby
) -> tuple[StalledStandby, ...]:
    """Return `stalls` with one that the record reports. If polls have found it too, it counts
    from the earlier start.
    """
    known = next((one for one in stalls if one.name == recorded.name), None)
    if known is None or not known.lasted:
        merged = recorded
    elif known.flushed == recorded.flushed:
        lasted = max(known.lasted, known.seen_at - recorded.seen_at)
        merged = replace(known, lasted=lasted)
    else:
        return stalls
    return (*(one for one in stalls if one is not known), merged)


def give_up_blockers(
    stalls: tuple[StalledStandby, ...], synchronous: frozenset[str], limit: Seconds
) -> tuple[StalledStandby, ...]:
    """Mark the overdue stalls as lost, once those of all `synchronous`
    standbys are overdue. Until then, the one that stalled last may still release the commits.

    This includes other standbys, which would otherwise be chosen next and block commits again.
    """
    if any(
        one.name in synchronous and one.lasted and not one.is_overdue(limit)
        for one in stalls
    ):
        return stalls
    return tuple(
        replace(one, is_lost=True) if one.is_overdue(limit) else one for one in stalls
    )


def confirmed_position(sender: WalSender, synchronous_commit: str) -> LSN | None:
    """Return the standby's LSN that commits wait for under `synchronous_commit`."""
    match synchronous_commit:
        case "remote_apply":
            return sender.replay_lsn
        case "remote_write":
            return sender.write_lsn
        case _:
            return sender.flush_lsn


def stalled_names(
    previous: tuple[StalledStandby, ...], timeout: Seconds
) -> frozenset[str]:
    return frozenset(one.name for one in previous if one.lasted >= timeout)


def _iterate_stalls(
    previous: tuple[StalledStandby, ...],
    status: PostgresStatus,
    now: Instant,
    longest_step: Seconds,
    synchronous_commit: str,
) -> Iterator[StalledStandby]:
    before = {one.name: one for one in previous}
    written = status.write_lsn
    for sender in status.senders:
        name = sender_key(sender.application_name)
        last = before.get(name)
        flushed = confirmed_position(sender, synchronous_commit)
        goes_on = last and last.flushed == flushed and last.lasted >= REPLACED_AFTER
        is_idle = synchronous_commit == "remote_apply" and not status.waiting_commits
        if is_idle and not goes_on:
            # A standby reports its replay LSN promptly only while a commit waits for it.
            # Otherwise it may take 10 s (wal_receiver_status_interval), which is not a
            # hang. Its removal ends the wait, but not a stall that was already found.
            flushed = sender.flush_lsn
        if flushed is None or written is None or flushed >= written:
            continue
        in_flight = (sender.sent_lsn or flushed) - flushed
        if last is None or last.flushed != flushed:
            yield StalledStandby(name, flushed, now, 0.0, in_flight)
        else:
            step = min(max(0.0, now - last.seen_at), longest_step)
            yield replace(
                last, seen_at=now, lasted=last.lasted + step, in_flight=in_flight
            )
