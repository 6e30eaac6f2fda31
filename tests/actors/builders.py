"""Builders for actor tests. A test passes the fields that matter; the rest default."""

from dataclasses import dataclass, field, replace
from typing import Any

from regnal.actors.facts_update import FACT_MESSAGES
from regnal.actors.member import dispatch_to_actor
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    LeaderView,
    MemberView,
    Tags,
)
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.lease import LeaderAcquired, LeaderRenewed
from regnal.messages.operations import Phase, PhaseChanged
from regnal.messages.postgres import (
    PostgresObserved,
    PostgresStatus,
    SlotView,
    WalReceiver,
    WalSender,
)
from regnal.messages.settings import PROTOCOL, ConfigurationApplied, Settings
from regnal.messages.term_record import Term
from regnal.messages.timers import TimerFired

WALL = 1_900_000_000_000_000
"""Wall-clock time, in microseconds since 1970, at which the tests' monotonic clock
reads 0.
"""

SYSTEM = "7301234567890123456"


def settings(name: str = "pg1", **fields: Any) -> Settings:
    return Settings(
        **{
            "name": name,
            "scope": "demo",
            "conn_url": f"postgres://{name}:5432/postgres",
            "api_url": f"http://{name}:8008/patroni",
            "version": "4.1.5",
            "protocol": PROTOCOL,
            **fields,
        }
    )


def configured(name: str = "pg1", **fields: Any) -> ConfigurationApplied:
    return ConfigurationApplied(
        settings=settings(name, **fields),
        document="{}",
        postgres_changed=False,
        dynamic=None,
    )


def member(name: str, **fields: Any) -> MemberView:
    return MemberView(
        **{
            "name": name,
            "conn_url": f"postgres://{name}:5432/postgres",
            "api_url": f"http://{name}:8008/patroni",
            "state": "running",
            "role": "replica",
            "version": "4.1.5",
            **fields,
        }
    )


def term(holder: str, **fields: Any) -> Term:
    return Term(
        **{
            "id": f"{holder}.0",
            "holder": holder,
            "sequence": 1,
            "timeline": 1,
            **fields,
        }
    )


def successor_of(record: Term, holder: str) -> Term:
    return term(
        holder,
        id=f"{holder}.{len(record.lineage)}",
        timeline=record.timeline + 1,
        ancestors=record.lineage,
    )


def view(
    *members: MemberView | str, leader: str | None = "pg1", **fields: Any
) -> ClusterView:
    full = [m if isinstance(m, MemberView) else member(m) for m in members]
    return ClusterView(
        **{
            "initialize": SYSTEM,
            "leader": LeaderView(name=leader, revision=1) if leader else None,
            "members": tuple(sorted(full, key=lambda m: m.name)),
            "config": "{}",
            "config_revision": 1,
            "failover": None,
            "sync": None,
            "history": (),
            "status": None,
            "failsafe": None,
            **fields,
        }
    )


def cluster_observed(
    *members: MemberView | str, leader: str | None = "pg1", **fields: Any
) -> ClusterObserved:
    return ClusterObserved(view=view(*members, leader=leader, **fields))


def tags(**fields: Any) -> Tags:
    return Tags(**fields)


def primary(**fields: Any) -> PostgresObserved:
    return PostgresObserved(
        status=PostgresStatus(
            **{
                "process": "accepting",
                "data_directory": "valid",
                "server_version": 150018,
                "system_identifier": SYSTEM,
                "in_recovery": False,
                "timeline": 1,
                "write_lsn": 1000,
                "synchronous_standby_names": "",
                **fields,
            }
        )
    )


def standby(**fields: Any) -> PostgresObserved:
    return PostgresObserved(
        status=PostgresStatus(
            **{
                "process": "accepting",
                "data_directory": "valid",
                "server_version": 150018,
                "system_identifier": SYSTEM,
                "in_recovery": True,
                "timeline": 1,
                "received_lsn": 900,
                "replayed_lsn": 890,
                "primary_conninfo_host": "pg1",
                "primary_conninfo_port": "5432",
                "receiver": WalReceiver(
                    status="streaming",
                    sender_host="pg1",
                    sender_port=5432,
                    slot_name="pg2",
                    latest_end_lsn=900,
                ),
                "synchronous_standby_names": "",
                **fields,
            }
        )
    )


def sender(name: str, lsn: int | None = 1000, **fields: Any) -> WalSender:
    return WalSender(
        **{
            "pid": 1,
            "username": "replicator",
            "application_name": name,
            "client_addr": None,
            "state": "streaming",
            "sync_state": "async",
            "sync_priority": 0,
            "write_lsn": lsn,
            "flush_lsn": lsn,
            "replay_lsn": lsn,
            **fields,
        }
    )


def slot(name: str, lsn: int | None = 1000, **fields: Any) -> SlotView:
    return SlotView(
        **{
            "name": name,
            "type": "physical",
            "database": None,
            "plugin": None,
            "active": False,
            "restart_lsn": lsn,
            "confirmed_flush_lsn": None,
            "has_xmin": False,
            "wal_status": "reserved",
            **fields,
        }
    )


def phase(
    reached: Phase,
    previous: Phase = "unknown",
    state: str = "running",
    intent: str | None = None,
    **fields: Any,
) -> PhaseChanged:
    return PhaseChanged(
        phase=reached, previous=previous, state=state, intent=intent, **fields
    )


def acquired(
    until: Instant = 130.0, name: str = "pg1", ttl: Seconds | None = None
) -> LeaderAcquired:
    return LeaderAcquired(member=name, valid_until=until, ttl=ttl)


def renewed(
    until: Instant = 140.0, name: str = "pg1", ttl: Seconds | None = None
) -> LeaderRenewed:
    return LeaderRenewed(member=name, valid_until=until, ttl=ttl)


HEARTBEAT = TimerFired(name="heartbeat", due_at=0.0)


def envelope[M: Message](
    message: M, at: Instant = 100.0, name: str = "pg1"
) -> Envelope[M]:
    return Envelope(
        id=f"{name}/1/1",
        hlc=HybridTime(WALL + int(at * 1_000_000), 0, name),
        at=at,
        emitted_by="test",
        cause=None,
        trace=None,
        message=message,
    )


def run_step[S](
    actor: ActorDefinition[S], state: S, received: Envelope[Message]
) -> Step[S]:
    """Dispatch one message to the actor and return the resulting step."""
    return dispatch_to_actor(actor, state, received).step_or_raise()


@dataclass(frozen=True)
class ActorHarness[S]:
    """An actor, its current state, and the messages emitted in its last step."""

    actor: ActorDefinition[S]
    step: Step[S]
    at: Instant = 100.0
    emitted_before: tuple[Message, ...] = field(default=())

    @property
    def state(self) -> S:
        return self.step.state

    @property
    def emitted(self) -> tuple[Message, ...]:
        return self.step.emitted

    @property
    def all_emitted(self) -> tuple[Message, ...]:
        """All emitted messages, including those of the last step."""
        return self.emitted_before + self.emitted

    def receive(self, *messages: Message, at: Instant | None = None) -> ActorHarness[S]:
        """Dispatch the messages in order at time `at` (default: the previous time)."""
        harness = self if at is None else replace(self, at=at)
        for message in messages:
            assert type(message) in (*self.actor.handles, *FACT_MESSAGES), type(message)
            step = run_step(self.actor, harness.state, envelope(message, harness.at))
            harness = replace(
                harness,
                step=step,
                emitted_before=harness.emitted_before + harness.emitted,
            )
        return harness

    def of[M: Message](self, message_type: type[M]) -> tuple[M, ...]:
        """Return the messages of this type that the last step emitted."""
        return tuple(
            message for message in self.emitted if isinstance(message, message_type)
        )


def start_actor[S](
    actor: ActorDefinition[S], *messages: Message, name: str = "pg1"
) -> ActorHarness[S]:
    """Return a new actor that has received `messages`."""
    return ActorHarness(actor, Step(actor.initial(name))).receive(*messages)
