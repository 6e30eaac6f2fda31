"""The parts of the synchronous standby manager's state that concern early takeover."""

from typing import Literal

from regnal.actors.sync_standby_manager.lasting_lag import LastingLag
from regnal.messages.base import LSN, Instant
from regnal.messages.frozen import frozen
from regnal.messages.takeover import SendBeats, TakeoversJudged


@frozen
class MissedHeartbeats:
    """A period in which fewer standbys acknowledge heartbeats than before."""

    noticed_at: Instant
    is_poll_due: bool = True
    is_tested: bool = False
    """True once a test commit has given the standbys WAL to confirm."""


@frozen
class TakeoverPermission:
    """The leader's state of permitting its standbys to take over before its lease
    expires.
    """

    order: SendBeats | None = None
    """The last heartbeat command that this daemon process sent to the guard, or None."""

    may_beat: bool | None = None
    """True if the guard may be sending heartbeats, for this daemon run or an earlier
    one.

    None while it is unknown what the previous run commanded.
    """

    is_guard_reused: bool = False
    """True if the guard is that of an earlier daemon run, whose settings are unknown."""

    is_bound: bool = False
    """True if the guard has confirmed that it stops PostgreSQL when too few standbys
    respond.
    """

    heard: Literal["all", "enough", "few"] = "few"
    missed: MissedHeartbeats | None = None
    """The last decrease of `heard`, or None if all standbys or new ones respond since."""

    is_late: bool = False
    """True if `heard` is about to become `few`."""

    asked_at: Instant | None = None
    """Time of the DCS read made because acknowledgments are late or missing, or None if
    they arrive in time again.
    """

    store_answers: bool = False
    """True if the DCS has responded since `asked_at`."""

    may_be_taken: bool = False
    """True if `sync` may permit an early takeover, until the opposite is confirmed."""

    rest_until: Instant = 0.0
    """Earliest time at which early takeover is permitted again."""

    lag: LastingLag = LastingLag()
    told: TakeoversJudged | None = None
    """The last report on whether early takeover is possible."""

    ordered_at: Instant = 0.0
    """Time at which the guard was given the current heartbeat targets."""

    first: tuple[str, ...] = ()
    """Normalized names of the first standbys that were reported to the election actor."""


@frozen
class PromotionPreparation:
    """Preparation of the first standbys while the local standby holds the lease."""

    is_open: bool = True
    """True until the choice of first standbys has been reported to the election actor."""

    asked: str | None = None
    """The value for which PostgreSQL was asked to confirm that commits will wait."""

    lsn: LSN | None = None
    """The end of the WAL when PostgreSQL confirmed that, or None if it has not."""
