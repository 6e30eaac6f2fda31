"""The facts: what this member knows, learned from its messages in the order of the journal.

The state of an actor begins with them, `class Watchdog(Facts)`: it learns them by `know`, and
besides only what is its own business.  Of what it does not hear it knows nothing.
"""

from dataclasses import field
from typing import Literal, TypeVar

from regnal.actors.known.lease import OF_THE_LEASE, OwnLease, lease_known
from regnal.actors.known.postmaster import Postmaster, heard_of
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved, ClusterView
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

Server = Literal["primary", "standby", "absent"]


@frozen
class Facts:
    """Configuration, store, lease and PostgreSQL, as far as they were heard of."""

    member: MemberName
    settings: Settings | None = None
    cluster: ClusterView | None = None
    """As the store last showed it."""

    last_leader: MemberName | None = None
    """Whoever led last; None: nobody was seen to."""

    lease: OwnLease = field(default_factory=OwnLease)
    postgres: PostgresStatus | None = None
    """As last observed, or promoted since."""

    postmaster: Postmaster = field(default_factory=Postmaster)
    runs: Server | None = None
    """What was observed last, or what the last phase says; None: not known."""

    phase: Phase = "unknown"
    intent: str | None = None
    """`kind` of what the supervisor carries out."""

    @property
    def has_lease(self) -> bool:
        return self.lease.is_ours

    @property
    def paused(self) -> bool:
        return self.settings is not None and self.settings.paused


F = TypeVar("F", bound=Facts)


def know(facts: F, message: Message) -> F:
    """The facts after the message; the very same, if it tells nothing new of them."""
    match message:
        case PostgresObserved(status=status):
            return replace(
                facts,
                postgres=status,
                postmaster=heard_of(facts.postmaster, message),
                runs=_running(status) or facts.runs,
            )
        case ClusterObserved(view=view):
            last_leader = view.leader_name or facts.last_leader
            return replace(facts, cluster=view, last_leader=last_leader)
        case ConfigurationApplied(settings=settings):
            return replace(facts, settings=settings)
        case PhaseChanged(phase=phase, intent=intent):
            runs = _SETTLED.get(phase, facts.runs)
            return replace(facts, phase=phase, intent=intent, runs=runs)
        case PostgresStarted():
            return replace(facts, postmaster=heard_of(facts.postmaster, message))
        case PostmasterExited() if not facts.postmaster.is_late(message):
            postmaster = heard_of(facts.postmaster, message)
            return replace(facts, postmaster=postmaster, runs="absent")
        case PostgresPromoted(lsn=lsn, timeline=timeline) if facts.postgres is not None:
            news = {"in_recovery": False, "write_lsn": lsn, "timeline": timeline}
            return replace(facts, postgres=facts.postgres.model_copy(update=news))
        case _ if isinstance(message, OF_THE_LEASE):
            lease = lease_known(facts.lease, message, facts.settings)
            return replace(facts, lease=lease)
        case _:
            return facts


_SETTLED: dict[Phase, Server] = {
    "primary": "primary",
    "standby": "standby",
    "stopped": "absent",
    "absent": "absent",
}


def _running(status: PostgresStatus) -> Server | None:
    """None: it does not tell."""
    if status.process == "absent":
        return "absent"
    if status.in_recovery is None:
        return None
    return "standby" if status.in_recovery else "primary"
