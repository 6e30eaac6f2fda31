"""Election states for the tests of the election rules, and helpers that run a rule.

`LEADER`, `STANDBY`, `RACER`, `CRASHED` and `NEWCOMER` are the situations that most
rules are about. A test changes the fields that matter to it with `replace`,
`with_settings`, `with_cluster` or `with_postgres`.
"""

from dataclasses import dataclass, replace
from typing import Any

from regnal.actors.election.emissions import find_unlisted_emission
from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.election.substates import BootstrapState, FencingState, LeaseState
from regnal.actors.rule_list import Rule
from regnal.actors.shared.claim import Claim
from regnal.actors.step import Step
from regnal.messages.base import Instant, Message
from regnal.messages.cluster import FailoverRequest, KeyWritten, SyncState
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.postgres import ControlData, PostgresStatus, Upstream
from regnal.messages.probes import PeerStatus
from regnal.messages.requests import Caller, FailsafePosted
from regnal.messages.term_record import ReplacedKey, Term, term_id
from regnal.messages.timers import SetTimer, TimerFired
from tests.actors.builders import (
    SYSTEM,
    ActorHarness,
    envelope,
    primary,
    run_step,
    sender,
    settings,
    standby,
    term,
    view,
)
from tests.actors.operator_model import control

NOW: Instant = 100.0
WAKE = TimerFired(name="election:wake", due_at=NOW)
MEMBERS = ("pg1", "pg2", "pg3")
PG2 = Upstream(member="pg2", host="pg2", port="5432", slot="pg1", is_leader=True)
PG3 = PG2.model_copy(update={"member": "pg3", "host": "pg3"})

LEADER = Election(
    member="pg1",
    settings=settings(),
    cluster=view(*MEMBERS, leader="pg1"),
    known_members=view(*MEMBERS).members,
    last_leader="pg1",
    creation=BootstrapState(seen_initialized=True),
    postgres=primary(senders=(sender("pg2"), sender("pg3"))).status,
    phase="primary",
    observed_at=NOW,
    last_lsn=1000,
    lease=LeaseState(until=NOW + 25),
    fencing=FencingState(answer="stands"),
    heartbeat_at=NOW + 5,
)
"""pg1 leads, its lease has 25 s to go, and everybody streams from it."""

STANDBY = replace(
    LEADER,
    cluster=view(*MEMBERS, leader="pg2"),
    last_leader="pg2",
    postgres=standby(primary_conninfo_host="pg2").status,
    phase="standby",
    following=replace(LEADER.following, upstream=PG2, was_primary=False),
    lease=replace(LEADER.lease, until=None),
    last_lsn=None,
)
"""pg1 streams from pg2, which leads."""


def peer(name: str, **fields: Any) -> PeerStatus:
    """Return the probe result of a standby at the same position as pg1."""
    return PeerStatus(
        **{
            "name": name,
            "answered": True,
            "role": "replica",
            "state": "running",
            "timeline": 1,
            "position": 900,
            **fields,
        }
    )


UNREACHABLE_PG2 = PeerStatus(name="pg2", answered=False, error="refused")

RACER = replace(
    STANDBY,
    cluster=view(*MEMBERS, leader=None),
    race=replace(
        STANDBY.race,
        leader_gone_at=NOW - 1,
        peers=(UNREACHABLE_PG2, peer("pg3", position=800)),
        peers_at=NOW,
    ),
)
"""The leader key of pg2 is gone, pg2 does not respond, and pg3 has less WAL than pg1.
"""

CLAIM = Claim(term("pg1", timeline=2), is_confirmed=True)

CHOSEN = replace(RACER, lease=replace(RACER.lease, until=NOW + 30), claim=CLAIM)
"""pg1 holds the lease and has claimed the term, and its PostgreSQL is still a standby."""

DOWN = PostgresStatus(
    process="absent", data_directory="valid", system_identifier=SYSTEM
)
CRASHED = replace(
    LEADER,
    postgres=DOWN.model_copy(update={"control": control("in production")}),
    phase="stopped",
    control=control("in production"),
)
"""pg1 leads, and its PostgreSQL has just died."""

STOPPED = replace(
    STANDBY,
    postgres=DOWN,
    phase="stopped",
    control=control("shut down in recovery"),
    following=replace(STANDBY.following, upstream=None),
)
"""pg1 does not run, pg2 leads."""

NEWCOMER = replace(
    STOPPED,
    postgres=PostgresStatus(process="absent", data_directory="missing"),
    phase="absent",
    control=None,
    following=replace(STOPPED.following, was_primary=True),
)
"""pg1 has no data, pg2 leads."""

FOUNDER = replace(
    NEWCOMER,
    cluster=view(leader=None, initialize=None, config=None, history=None),
    known_members=(),
    last_leader=None,
    race=replace(NEWCOMER.race, leader_gone_at=NOW - 1),
    creation=replace(NEWCOMER.creation, seen_initialized=False),
)
"""pg1 has no data, and there is no cluster."""


def with_settings(given: Election, **fields: Any) -> Election:
    return replace(given, settings=settings(**fields))


def with_cluster(given: Election, *members: Any, **fields: Any) -> Election:
    """Return the state with these members and fields changed in its DCS snapshot."""
    assert given.cluster is not None
    fields.setdefault("leader", given.cluster.leader_name)
    changed = view(*(members or given.cluster.members), **fields)
    kept = set(type(changed).model_fields) - {"leader", "members", *fields}
    return replace(
        given,
        cluster=changed.model_copy(
            update={name: getattr(given.cluster, name) for name in kept}
        ),
    )


def with_postgres(given: Election, **fields: Any) -> Election:
    assert given.postgres is not None
    return replace(given, postgres=given.postgres.model_copy(update=fields))


def request(leader: str | None = None, candidate: str | None = None) -> FailoverRequest:
    return FailoverRequest(
        leader=leader, candidate=candidate, scheduled_at=None, revision=7
    )


def with_request(
    given: Election, leader: str | None = None, candidate: str | None = None
) -> Election:
    """Return the state with a switchover or failover request in the `failover` key."""
    return with_cluster(given, failover=request(leader, candidate))


def sync(leader: str | None, *standbys: str, quorum: int = 0) -> SyncState:
    return SyncState(leader=leader, standbys=standbys, quorum=quorum, revision=3)


def posted() -> FailsafePosted:
    return FailsafePosted(
        request="r",
        caller=Caller(address="pg2", username=None, user_agent=None),
        name="pg2",
        conn_url="",
        api_url="",
        slots=(),
    )


def confirm_claim(harness: ActorHarness[Election]) -> ActorHarness[Election]:
    """Return the harness after the DCS has accepted the claim that the actor just made."""
    (claim,) = harness.of(WriteSync)
    written = KeyWritten(key="sync", revision=1, request=claim.request)
    return harness.receive(claim, written)


def first_term(before: SyncState) -> Term:
    """Return the record with which pg1 claims the key `before`, which has no record."""
    replaced = ReplacedKey(
        leader=before.leader,
        standbys=before.standbys,
        quorum=before.quorum,
        recovered=False,
        timeline=1,
    )
    return term(
        "pg1",
        id=term_id("pg1", 0, NOW),
        timeline=2,
        address=settings().conn_url,
        system=SYSTEM,
        number=1,
        lease=30.0,
        config=1,
        before=replaced,
    )


def stopped_at(lsn: int) -> ControlData:
    return control("shut down", checkpoint_lsn=lsn)


def decide(given: Election, when: Message = WAKE, at: Instant = NOW) -> Step[Election]:
    step = run_step(ELECTION, given, envelope(when, at))
    assert find_unlisted_emission(step) is None
    return step


Expected = Message | type[Message]


@dataclass(frozen=True)
class RuleCase:
    """A rule, a state, and the messages it must emit (in order, without timers)."""

    rule: Rule[Election]
    given: Election
    emitted: tuple[Expected, ...] = ()
    at: Instant = NOW
    when: Message = WAKE


def assert_rule_fires(case: RuleCase) -> Step[Election]:
    step = decide(case.given, case.when, case.at)
    assert step.rule == case.rule.__name__
    emitted = [message for message in step.emitted if not isinstance(message, SetTimer)]
    assert len(emitted) == len(case.emitted), emitted
    for message, expected in zip(emitted, case.emitted, strict=True):
        if isinstance(expected, Message):
            assert message == expected
        else:
            assert isinstance(message, expected)
    return step


def assert_rule_does_not_fire(case: RuleCase) -> None:
    assert decide(case.given, case.when, case.at).rule != case.rule.__name__
