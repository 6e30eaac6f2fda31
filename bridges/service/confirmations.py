"""Track whether each standby of a primary confirms WAL.

PostgreSQL shows a standby as streaming until `wal_sender_timeout`, even if no byte arrives.
A healthy standby confirms WAL within milliseconds, and reports periodically while there is none.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from regnal.messages.base import LSN, Instant, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.service import ConfirmationChanged, ConfirmationState

PROOF_TIME: Seconds = 0.9
"""Time without progress that counts as a stall. Two consecutive probes must be enough."""

REPORT_MARGIN: Seconds = 2.0
"""Time by which a standby's report may be late."""


@frozen
class StandbySample:
    name: str
    """The result of `sender_key` for its `application_name`."""

    is_synchronous: bool
    """True if PostgreSQL counts its confirmations for commits."""

    flushed: LSN | None
    """None for a client that is no physical standby, and before the first report."""

    report: str | None = None
    """A value that changes with each of its reports, or None if that is unknown."""


@frozen
class ReplicationSample:
    """What one probe saw of a primary's commits and standbys."""

    flushed: LSN
    synchronous_standby_names: str
    standbys: tuple[StandbySample, ...]
    waiting: frozenset[int]
    """The transactions whose commits wait for a standby."""

    flushing: frozenset[int] = frozenset()
    """The transactions that wait for a write to the local WAL."""

    last_completed: int = 0
    """A value that advances when a transaction completes."""

    is_read_only: bool = False
    """True if the configuration files make transactions read-only."""

    is_full: bool = False
    """True if only reserved connections are left."""

    allows_local_commits: bool = False
    report_interval: Seconds = 0.0
    """Time after which the primary requests a report, whatever the standby's own interval is. It
    is half of `wal_sender_timeout`, and 0 if idle standbys need not report.
    """


@frozen
class Transition:
    """The two probes between which a state changed."""

    former_seen_at: Instant | None
    first_seen_at: Instant

    def former_seen_ago(self, now: Instant) -> Seconds | None:
        return None if self.former_seen_at is None else now - self.former_seen_at


@dataclass(slots=True)
class _Standby:
    sample: StandbySample
    state: ConfirmationState
    reported_at: Instant
    """When its last report was first seen."""

    lag: Transition | None = None
    """Since when it has lacked WAL without advancing."""

    silence: Transition | None = None


class Confirmations:
    """The recorded state of each standby. The methods yield the messages to emit."""

    def __init__(self) -> None:
        self._standbys: dict[str, _Standby] = {}
        self._sampled_at: Instant | None = None

    def silent(self) -> dict[str, Transition]:
        """Return when each standby that is silent became so."""
        return {
            name: one.silence for name, one in self._standbys.items() if one.silence
        }

    def note_sample(
        self, sample: ReplicationSample, now: Instant
    ) -> Iterator[ConfirmationChanged]:
        latest, self._sampled_at = Transition(self._sampled_at, now), now
        # After a reconnection, the former connection can remain until it times out.
        physical = [one for one in sample.standbys if one.flushed is not None]
        physical.sort(key=lambda one: (one.flushed, one.report or ""))
        connected = {one.name: one for one in physical}
        for name in sorted(self._standbys.keys() - connected.keys()):
            del self._standbys[name]
            yield _change(name, "disconnected", latest, now)
        for name, seen in connected.items():
            standby = self._standbys.setdefault(name, _Standby(seen, "unknown", now))
            silence = _find_silence(standby, seen, sample, latest)
            state: ConfirmationState = "silent" if silence else "confirming"
            if state != standby.state:
                standby.state, standby.silence = state, silence
                flushed = seen.flushed if silence else None
                yield _change(name, state, silence or latest, now, flushed)

    def forget(self, now: Instant) -> Iterator[ConfirmationChanged]:
        """Record that the standbys' states are no longer known."""
        for name in self._standbys:
            yield _change(name, "unknown", Transition(self._sampled_at, now), now)
        self._standbys, self._sampled_at = {}, None


def _find_silence(
    standby: _Standby,
    seen: StandbySample,
    sample: ReplicationSample,
    latest: Transition,
) -> Transition | None:
    """Update `standby`, and return since when it has been silent, or None if it is not."""
    now, before, standby.sample = latest.first_seen_at, standby.sample, seen
    if (seen.report, seen.flushed) != (before.report, before.flushed):
        standby.reported_at = now
    if (seen.flushed or 0) >= sample.flushed:
        standby.lag = None
    elif standby.lag is None or seen.flushed != before.flushed:
        standby.lag = latest
    if standby.lag and now - standby.lag.first_seen_at >= PROOF_TIME:
        return standby.lag
    is_expected = seen.report is not None and sample.report_interval > 0
    quiet_for = now - standby.reported_at
    if is_expected and quiet_for > REPORT_MARGIN + sample.report_interval:
        return Transition(standby.reported_at, now)
    return None


def _change(
    name: str,
    state: ConfirmationState,
    transition: Transition,
    now: Instant,
    flushed: LSN | None = None,
) -> ConfirmationChanged:
    return ConfirmationChanged(
        standby=name,
        state=state,
        flushed=flushed,
        former_seen_ago=transition.former_seen_ago(now),
        first_seen_ago=now - transition.first_seen_at,
    )
