"""The facts: what this member knows, learned once from its messages in their order.

The state of an actor begins with them, `class Watchdog(Facts)`, and has besides only what is
its own business.  No actor learns them: it is `handed` them, also after a message that it
does not hear itself (`actors/member.py`).

An actor that knows better of one of them declares that field anew, and keeps it itself:
election its lease, since it asks the store.
"""

from collections.abc import Callable
from dataclasses import field, fields
from functools import cache
from inspect import get_annotations
from operator import attrgetter
from typing import Any, Literal, TypeVar

from regnal.actors.known.lease import OF_THE_LEASE, OwnLease, lease_known
from regnal.actors.known.postmaster import Postmaster, heard_of
from regnal.messages.base import Instant, MemberName, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    StoreAnswered,
    StorePosition,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.fencing import DisableWatchdog, WatchdogActivated, WatchdogFailed
from regnal.messages.frozen import frozen, replace
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresPromoted,
    PostgresStarted,
    PostgresStatus,
    PostmasterExited,
)
from regnal.messages.settings import ConfigurationApplied, Settings

S = TypeVar("S")

Server = Literal["primary", "standby", "absent"]


@frozen
class Facts:
    """Configuration, store, lease and PostgreSQL, as far as they were heard of."""

    member: MemberName
    settings: Settings | None = None
    cluster: ClusterView | None = None
    """The newest that the store has shown."""

    store_position: StorePosition | None = None
    """Of `cluster`; None: it does not say, or the store has gone back since."""

    store_lost_at: Instant | None = None
    """When the store was found not to answer; None: it does."""

    last_leader: MemberName | None = None
    """Whoever led last; None: nobody was seen to."""

    lease: OwnLease = field(default_factory=OwnLease)
    postgres: PostgresStatus | None = None
    """As last observed, or promoted since."""

    postmaster: Postmaster = field(default_factory=Postmaster)
    runs: Server | None = None
    """What was observed last, or what the last phase says; None: not known."""

    phase: Phase = "unknown"
    intent_kind: str | None = None
    """Of what the supervisor carries out."""

    watchdog_timeout: Seconds | None = None
    """Of the hardware watchdog; None: none is active."""

    @property
    def has_lease(self) -> bool:
        return self.lease.is_ours

    @property
    def leader(self) -> MemberName | None:
        """Name in the leader key; None: nobody's, or not known."""
        return self.cluster.leader_name if self.cluster else None

    @property
    def is_synchronous(self) -> bool:
        return self.settings is not None and self.settings.is_synchronous

    @property
    def paused(self) -> bool:
        return self.settings is not None and self.settings.paused


OF_THE_FACTS: tuple[type[Message], ...] = (
    ConfigurationApplied,
    ClusterObserved,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
    *OF_THE_LEASE,
    PostgresObserved,
    PostgresStarted,
    PostgresPromoted,
    PostmasterExited,
    PhaseChanged,
    WatchdogActivated,
    WatchdogFailed,
    DisableWatchdog,
)
"""The messages that `know` learns from."""


def know(facts: Facts, message: Message, now: Instant) -> Facts:
    """The facts after the message; the very same, if it tells nothing new of them.

    No fact is made of another one that an actor keeps itself: replay has an actor's state
    stand in for the facts.
    """
    match message:
        case _ if type(message) not in OF_THE_FACTS:
            return facts
        case ClusterObserved(view=view):
            return _know_the_cluster(facts, view)
        case StoreAnswered():
            return replace(facts, store_lost_at=None)
        case StoreUnreachable() if facts.store_lost_at is None:
            return replace(facts, store_lost_at=now)
        case StoreWentBack():
            return replace(facts, store_position=None)
        case ConfigurationApplied(settings=settings):
            return replace(facts, settings=settings)
        case PhaseChanged(phase=phase, intent=intent):
            runs = _SETTLED.get(phase, facts.runs)
            return replace(facts, phase=phase, intent_kind=intent, runs=runs)
        case WatchdogActivated(timeout=timeout):
            return replace(facts, watchdog_timeout=timeout)
        case WatchdogFailed() | DisableWatchdog():
            return replace(facts, watchdog_timeout=None)
        case _ if isinstance(message, OF_THE_LEASE):
            lease = lease_known(facts.lease, message, facts.settings)
            return replace(facts, lease=lease)
        case _:
            return _know_postgres(facts, message)


def know_afterwards(facts: Facts, message: Message, now: Instant) -> Facts:
    """`know`, for whoever reads a journal.

    Records may be missing there, and among them the word that the store went back.  So no
    view counts as late: all that follow would.
    """
    known = know(facts, message, now)
    return (
        known if known.store_position is None else replace(known, store_position=None)
    )


def handed(state: S, facts: Facts) -> S:
    """The state with these facts; the very same, if it has them, or does not begin with any."""
    kind: type = type(state)
    names, of = _handed_to(kind)
    if not names:
        return state
    news = {
        name: now
        for name, had, now in zip(names, of(state), of(facts), strict=True)
        if had is not now
    }
    return replace(state, **news) if news else state  # type: ignore[type-var]  # it is Facts


def names_handed_to(kind: type) -> tuple[str, ...]:
    """The fields that such a state has from the facts."""
    if not issubclass(kind, Facts):
        return ()
    between = kind.__mro__[: kind.__mro__.index(Facts)]
    its_own = {name for one in between for name in get_annotations(one)}
    return tuple(one.name for one in fields(Facts) if one.name not in its_own)


def running(status: PostgresStatus) -> Server | None:
    """None: it does not tell."""
    if status.process == "absent":
        return "absent"
    if status.in_recovery is None:
        return None
    return "standby" if status.in_recovery else "primary"


def as_promoted(status: PostgresStatus, promoted: PostgresPromoted) -> PostgresStatus:
    """As it is until it is observed again."""
    return status.model_copy(
        update={
            "in_recovery": False,
            "write_lsn": promoted.lsn,
            "timeline": promoted.timeline,
            "receiver": None,
        }
    )


@cache
def _handed_to(kind: type) -> tuple[tuple[str, ...], Callable[[Any], Any]]:
    names = names_handed_to(kind)
    return names, attrgetter(*names) if names else tuple


def _know_the_cluster(facts: Facts, view: ClusterView) -> Facts:
    if _is_late(view.position, facts.store_position):
        return facts
    return replace(
        facts,
        cluster=view,
        store_position=view.position,
        store_lost_at=None,
        last_leader=view.leader_name or facts.last_leader,
    )


def _is_late(shown: StorePosition | None, known: StorePosition | None) -> bool:
    """Whether something is missing there that we know already.  The store's bridge tells no
    such view; the order of `sync_standby_manager/plan.py` would break by one, so that it does
    not rest on that."""
    if shown is None or known is None or shown == known:
        return False
    return not shown.is_of_another_store(known) and shown.is_behind(known)


def _know_postgres(facts: Facts, message: Message) -> Facts:
    if facts.postmaster.is_late(message):
        return facts
    known = replace(facts, postmaster=heard_of(facts.postmaster, message))
    match message:
        case PostgresObserved(status=status):
            return replace(known, postgres=status, runs=running(status) or facts.runs)
        case PostmasterExited():
            return replace(known, runs="absent")
        case PostgresPromoted() if facts.postgres is not None:
            # How far its standbys were says nothing of the new timeline.
            alone = facts.postgres.model_copy(update={"senders": ()})
            return replace(known, postgres=as_promoted(alone, message))
        case _:
            return known


_SETTLED: dict[Phase, Server] = {
    "primary": "primary",
    "standby": "standby",
    "stopped": "absent",
    "absent": "absent",
}
