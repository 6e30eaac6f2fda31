"""Switchover and failover by request (docs/wire-contract.md 4.7)."""

from typing import Any

import pytest

from regnal.actors.rest.actor import REST
from regnal.actors.rest.state import RestState
from regnal.messages.candidacy import SwitchoverRefused
from regnal.messages.cluster import (
    ClusterObserved,
    FailoverRequest,
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    SyncState,
)
from regnal.messages.dcs_commands import WriteFailover
from regnal.messages.probes import PeersProbed, PeerStatus, ProbePeers
from regnal.messages.reasons import because
from regnal.messages.requests import SwitchoverRequested
from regnal.messages.settings import PROTOCOL
from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from tests.actors.builders import (
    ActorHarness,
    cluster_observed,
    configured,
    member,
    primary,
    start_actor,
    tags,
)
from tests.actors.rest.requests import (
    CANCEL_SWITCHOVER,
    failover,
    leader,
    responses,
    switchover,
)

NO_CANDIDATES = "switchover is not possible: no good candidates have been found"
AT = "2030-05-01T02:00:00+00:00"
WRITTEN = KeyWritten(key="failover", revision=9, request="r1")
MEMBERS = (member("pg1", role="primary"), member("pg2"), member("pg3"))
SYNC = {"synchronous_mode": "on"}
QUORUM = {"synchronous_mode": "quorum"}
SYNC_PG3 = cluster_observed(
    *MEMBERS, sync=SyncState(leader="pg1", standbys=("pg3",), quorum=0, revision=1)
)
SYNC_EMPTY = cluster_observed(
    *MEMBERS, sync=SyncState(leader="pg1", standbys=(), quorum=0, revision=1)
)
OWN_KEY = FailoverRequest(leader="pg1", candidate="pg2", scheduled_at=None, revision=9)


def probed(*names: str, request: str | None = "r1", **fields: Any) -> PeersProbed:
    return PeersProbed(
        peers=tuple(
            PeerStatus(**{"name": name, "answered": True, "state": "running", **fields})
            for name in names
        ),
        asked_at=100.0,
        request=request,
    )


def waiting(requested: SwitchoverRequested | None = None) -> ActorHarness[RestState]:
    """Return a leader that has written the `failover` key for a request whose caller
    awaits the result.
    """
    return leader(requested or switchover(), probed("pg2"), WRITTEN)


SITES = cluster_observed(
    member("pg1", role="primary", site="east"),
    member("pg2", site="west", xlog_location=800),
    member("pg3", site="west", xlog_location=900),
    member("pg4", site="north", tags=tags(nofailover=True)),
)


def test_a_switchover_to_a_site_goes_to_its_best_member() -> None:
    probing = leader(switchover(candidate=None, site="west"), seen=SITES)

    (requested,) = probing.of(ProbePeers)
    (written,) = probing.receive(probed("pg3")).of(WriteFailover)
    assert [target.name for target in requested.targets] == ["pg3"]
    assert (written.leader, written.candidate) == ("pg1", "pg3")


def test_a_later_switchover_to_a_site_names_its_member_at_once() -> None:
    """P-ELEC-24: the request names a member, so that members that do not support sites
    can execute it.
    """
    requested = switchover(candidate=None, site="west", scheduled_at=AT)

    (written,) = leader(requested, seen=SITES).of(WriteFailover)

    assert (written.candidate, written.scheduled_at) == ("pg3", AT)


def rejection(harness: ActorHarness[RestState]) -> tuple[int, str]:
    (response,) = responses(harness)
    assert not harness.of(WriteFailover)
    assert not harness.of(ProbePeers)
    assert not harness.state.pending
    return response


@pytest.mark.parametrize(
    ("given", "requested", "response"),
    [
        pytest.param(
            leader(),
            failover(candidate=None),
            (400, "Failover could be performed only to a specific candidate"),
            id="failover without a candidate",
        ),
        pytest.param(
            leader(),
            failover(candidate=None, leader="pg1"),
            (400, "Failover could be performed only to a specific candidate"),
            id="failover without a candidate, with a leader",
        ),
        pytest.param(
            leader(),
            switchover(leader=None),
            (400, "Switchover could be performed only from a specific leader"),
            id="switchover without a leader name",
        ),
        pytest.param(
            leader(),
            failover(scheduled_at=AT),
            (400, "Failover can't be scheduled"),
            id="failover later",
        ),
        pytest.param(
            leader(paused=True),
            switchover(scheduled_at=AT),
            (400, "Can't schedule switchover in the paused state"),
            id="later, in pause",
        ),
        pytest.param(
            leader(),
            switchover(scheduled_at="2030-05-01T02:00"),
            (400, "Timezone information is mandatory for the scheduled switchover"),
            id="no zone",
        ),
        pytest.param(
            leader(),
            switchover(scheduled_at="2020-05-01T02:00Z"),
            (422, "Cannot schedule switchover in the past"),
            id="past",
        ),
        pytest.param(
            leader(),
            switchover(scheduled_at="teatime"),
            (
                422,
                (
                    "Unable to parse scheduled timestamp. It should be in an unambiguous "
                    "format, e.g. ISO 8601"
                ),
            ),
            id="no time",
        ),
        pytest.param(
            leader(paused=True),
            switchover(candidate=None),
            (
                400,
                "Switchover is possible only to a specific candidate in a paused state",
            ),
            id="to anybody, in pause",
        ),
        pytest.param(
            leader(),
            switchover(candidate="pg1"),
            (400, "Switchover target and source are the same"),
            id="to itself",
        ),
        pytest.param(
            leader(seen=SITES),
            switchover(candidate="pg2", site="west"),
            (400, "Specify a candidate or a site, not both"),
            id="to a member and to a site",
        ),
        pytest.param(
            leader(seen=SITES),
            switchover(candidate=None, site="north"),
            (
                412,
                (
                    "switchover is not possible: no member at site north can become the leader "
                    "(known sites: east, north, west)"
                ),
            ),
            id="to a site without an eligible member",
        ),
        pytest.param(
            leader(),
            switchover(leader="pg3"),
            (412, "leader name does not match"),
            id="another leader",
        ),
        pytest.param(
            leader(cluster_observed(*MEMBERS, leader=None)),
            switchover(),
            (412, "leader name does not match"),
            id="no leader",
        ),
        pytest.param(
            leader(seen=SYNC_PG3, **SYNC),
            switchover(candidate="pg2"),
            (412, "candidate name does not match with sync_standby"),
            id="an asynchronous candidate",
        ),
        pytest.param(
            leader(),
            switchover(candidate="pg9"),
            (412, "candidate does not exists"),
            id="an unknown candidate",
        ),
        pytest.param(
            leader(),
            failover(candidate="pg9"),
            (412, "candidate does not exists"),
            id="failover to an unknown candidate",
        ),
        pytest.param(
            leader(seen=SYNC_EMPTY, **SYNC),
            switchover(candidate=None),
            (412, "switchover is not possible: can not find sync_standby"),
            id="no synchronous standby",
        ),
        pytest.param(
            leader(seen=cluster_observed(MEMBERS[0])),
            switchover(candidate=None),
            (
                412,
                (
                    "switchover is not possible: "
                    "cluster does not have members except leader"
                ),
            ),
            id="alone",
        ),
        pytest.param(
            leader(seen=cluster_observed(MEMBERS[0], member("pg2", api_url=None))),
            switchover(),
            (412, "switchover is not possible: no good candidates have been found"),
            id="a candidate that cannot be probed",
        ),
        pytest.param(
            leader(),
            failover(candidate="pg1"),
            (503, "Failover failed (pg1 is already the leader)"),
            id="failover to the leader",
        ),
    ],
)
def test_refusals(
    given: ActorHarness[RestState],
    requested: SwitchoverRequested,
    response: tuple[int, str],
) -> None:
    """REST-21, REST-22, SCHED-01, PAUSE-02: in the order of the table."""
    assert rejection(given.receive(requested)) == response


def test_the_first_applicable_rejection_is_returned() -> None:
    """REST-21: pause is looked at before the time is."""
    harness = leader(paused=True).receive(
        switchover(scheduled_at="teatime", candidate="pg1")
    )
    assert rejection(harness)[1] == "Can't schedule switchover in the paused state"


@pytest.mark.parametrize(
    ("given", "requested", "targets"),
    [
        pytest.param(leader(), switchover(), ("pg2",), id="the candidate"),
        pytest.param(leader(), switchover(candidate=None), ("pg2", "pg3"), id="all"),
        pytest.param(leader(), failover("pg3"), ("pg3",), id="failover"),
        pytest.param(
            leader(seen=SYNC_PG3, **SYNC),
            switchover(candidate=None),
            ("pg3",),
            id="synchronous standbys",
        ),
        pytest.param(
            leader(seen=SYNC_PG3, **SYNC),
            failover("pg2"),
            ("pg2",),
            id="a failover may go to an asynchronous one",
        ),
        pytest.param(
            leader(seen=SYNC_PG3, **QUORUM),
            switchover("pg1", "pg2"),
            ("pg2",),
            id="in quorum mode election queries the voters",
        ),
        pytest.param(
            leader(cluster_observed(*MEMBERS, leader=None)),
            failover("pg2"),
            ("pg2",),
            id="failover without a leader",
        ),
    ],
)
def test_eligible_candidates_are_probed(
    given: ActorHarness[RestState],
    requested: SwitchoverRequested,
    targets: tuple[str, ...],
) -> None:
    harness = given.receive(requested)
    (probe,) = harness.of(ProbePeers)
    assert tuple(target.name for target in probe.targets) == targets
    assert (probe.request, probe.timeout) == ("r1", 2)
    assert not responses(harness)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"answered": False, "error": "refused"}, "pg2 did not respond"),
        ({"state": "creating replica"}, "PostgreSQL on pg2 is not running"),
        ({"nofailover": True}, "pg2 is tagged nofailover"),
        ({"failover_priority": 0}, "pg2 is tagged nofailover"),
        ({"watchdog_failed": True}, "pg2 could not be fenced"),
    ],
)
def test_a_candidate_that_cannot_lead(fields: dict[str, Any], reason: str) -> None:
    harness = leader(switchover()).receive(probed("pg2", **fields))
    status, text = rejection(harness)
    assert status == 412
    assert text.startswith(f"{NO_CANDIDATES} ({reason}")


def test_switchover_rejected_for_lag_reports_lag_and_limit() -> None:
    """REST-21, ELEC-07: how far behind a candidate is, the leader alone can say."""
    lag = because("CANDIDATE_LAG", member="pg2", lag=9000000, limit=1048576)
    for before in ((), (WRITTEN,)):
        harness = leader(switchover()).receive(probed("pg2"), *before)
        harness = harness.receive(SwitchoverRefused(reasons=(lag,)))
        reason = "pg2 is 9000000 bytes behind, and the limit is 1048576"
        assert rejection(harness) == (412, f"{NO_CANDIDATES} ({reason})")
        assert not responses(harness.receive(WRITTEN, cluster_observed(*MEMBERS)))


def test_a_good_candidate_gets_the_failover_key() -> None:
    harness = leader(switchover()).receive(probed("pg2"))
    (write,) = harness.of(WriteFailover)
    assert (write.leader, write.candidate, write.scheduled_at) == ("pg1", "pg2", None)
    assert (write.request, write.deadline) == ("r1", 110.0)


def test_a_failover_names_no_leader() -> None:
    (write,) = leader(failover()).receive(probed("pg2")).of(WriteFailover)
    assert (write.leader, write.candidate) == (None, "pg2")


def test_a_failover_with_a_leader_is_a_switchover() -> None:
    harness = leader(failover("pg2", "pg1")).receive(probed("pg2"))
    (write,) = harness.of(WriteFailover)
    assert write.leader == "pg1"
    done = harness.receive(WRITTEN, cluster_observed(*MEMBERS, leader="pg2"))
    assert responses(done) == [(200, 'Successfully switched over to "pg2"')]


def test_unrelated_probe_results_are_ignored() -> None:
    harness = leader(switchover()).receive(
        probed("pg2", request=None), probed("pg2", request="x")
    )
    assert not harness.of(WriteFailover)


@pytest.mark.parametrize(
    "outcome",
    [
        KeyRefused(key="failover", request="r1"),
        KeyUnconfirmed(key="failover", error="timeout", request="r1"),
    ],
)
def test_failed_key_write_returns_503(outcome: KeyRefused | KeyUnconfirmed) -> None:
    harness = leader(switchover(), probed("pg2")).receive(outcome)
    assert responses(harness) == [(503, "failed to write failover key into DCS")]


def test_scheduled_switchover_is_written_without_probing() -> None:
    """SCHED-01: the candidates are checked when it is due."""
    harness = leader().receive(switchover(scheduled_at="2030-05-01 02:00 UTC"))
    (write,) = harness.of(WriteFailover)
    assert write.scheduled_at == AT
    assert not harness.of(ProbePeers)
    assert responses(harness.receive(WRITTEN)) == [(202, "Switchover scheduled")]


@pytest.mark.parametrize(
    ("requested", "new", "text"),
    [
        (switchover(), "pg2", 'Successfully switched over to "pg2"'),
        (switchover(), "pg3", 'Switched over to "pg3" instead of "pg2"'),
        (switchover(candidate=None), "pg3", 'Successfully switched over to "pg3"'),
        (failover(), "pg2", 'Successfully failed over to "pg2"'),
        (failover(), "pg3", 'Failed over to "pg3" instead of "pg2"'),
    ],
)
def test_success_is_a_new_leader(
    requested: SwitchoverRequested, new: str, text: str
) -> None:
    harness = waiting(requested).receive(cluster_observed(*MEMBERS, leader=new))
    assert responses(harness) == [(200, text)]
    assert harness.of(CancelTimer) == (CancelTimer(name="rest:change:r1"),)
    assert not harness.state.pending


def test_missing_leader_key_does_not_complete_request() -> None:
    """REST-24: never 'failed over to None'."""
    harness = waiting().receive(
        cluster_observed(*MEMBERS, failover=OWN_KEY),
        cluster_observed(*MEMBERS, leader=None, failover=OWN_KEY),
    )
    assert not responses(harness)
    assert responses(harness.receive(cluster_observed(*MEMBERS, leader="pg2"))) == [
        (200, 'Successfully switched over to "pg2"')
    ]


def test_a_cleared_request_without_a_new_leader_has_failed() -> None:
    harness = waiting().receive(
        cluster_observed(*MEMBERS, failover=OWN_KEY), cluster_observed(*MEMBERS)
    )
    assert responses(harness) == [(503, "Switchover failed")]


def test_failed_switchover_quotes_the_problem_of_the_leader() -> None:
    members = (member("pg1", trouble="its disk is full"), *MEMBERS[1:])
    harness = waiting().receive(
        configured(protocol=PROTOCOL),
        cluster_observed(*members, failover=OWN_KEY),
        cluster_observed(*members),
    )
    assert responses(harness) == [
        (503, "Switchover failed; pg1 reports: its disk is full")
    ]


def test_request_that_a_demoted_leader_has_cleared_can_still_succeed() -> None:
    """REST-21: a leader that was in crash recovery releases the lease instead."""
    members = (member("pg1", role="demoted", state="stopped"), *MEMBERS[1:])
    harness = waiting().receive(
        cluster_observed(*MEMBERS, failover=OWN_KEY), cluster_observed(*members)
    )
    assert not responses(harness)


def test_a_view_from_before_the_write_proves_nothing() -> None:
    """REST-24: a DCS snapshot without the request may predate the write, so it does not
    mean that the request was cleared.
    """
    assert not responses(waiting().receive(cluster_observed(*MEMBERS)))


def test_the_watch_may_be_quicker_than_the_response_to_the_write() -> None:
    """REST-24: a hand-over takes milliseconds."""
    harness = leader(
        switchover(), probed("pg2"), cluster_observed(*MEMBERS, leader="pg2")
    ).receive(WRITTEN)
    assert responses(harness) == [(200, 'Successfully switched over to "pg2"')]


def test_success_is_reported_only_after_the_promotion() -> None:
    """REST-24: a candidate can receive the leader key and still fail."""

    def handed_over(role: str) -> Any:
        candidate = member("pg2", role=role, hlc="1.0")
        return cluster_observed(MEMBERS[0], candidate, leader="pg2")

    harness = waiting().receive(handed_over("replica"))
    assert not responses(harness)
    assert responses(harness.receive(handed_over("primary"))) == [
        (200, 'Successfully switched over to "pg2"')
    ]


def test_a_failover_without_a_leader_succeeds_with_any() -> None:
    leaderless = cluster_observed(*MEMBERS, leader=None)
    harness = leader(leaderless, failover(), probed("pg2"), WRITTEN)
    assert responses(harness.receive(cluster_observed(*MEMBERS, leader="pg2"))) == [
        (200, 'Successfully failed over to "pg2"')
    ]


@pytest.mark.parametrize(("loop_wait", "seconds"), [(10.0, 20), (1.0, 20), (30.0, 60)])
def test_timeout_reports_unknown_status(loop_wait: float, seconds: int) -> None:
    harness = leader(switchover(), probed("pg2"), WRITTEN, loop_wait=loop_wait)
    (timer,) = harness.of(SetTimer)
    assert timer == SetTimer(name="rest:change:r1", at=100.0 + seconds)
    fired = harness.receive(TimerFired(name=timer.name, due_at=timer.at), at=timer.at)
    assert responses(fired) == [
        (
            503,
            (
                f"Switchover status unknown after {seconds} seconds; "
                "operation may still be in progress"
            ),
        )
    ]


def test_request_before_first_dcs_read_returns_503() -> None:
    harness = start_actor(REST, configured(), primary()).receive(switchover())
    assert [status for status, _ in responses(harness)] == [503]


SCHEDULED = FailoverRequest(leader="pg1", candidate="pg2", scheduled_at=AT, revision=5)


def test_a_scheduled_switchover_is_removed_if_it_is_still_that_one() -> None:
    harness = leader(cluster_observed(*MEMBERS, failover=SCHEDULED)).receive(
        CANCEL_SWITCHOVER
    )
    (write,) = harness.of(WriteFailover)
    assert (write.leader, write.candidate, write.scheduled_at) == (None, None, None)
    assert write.if_revision == 5
    assert responses(harness.receive(WRITTEN)) == [
        (200, "scheduled switchover deleted")
    ]


def test_cancel_of_changed_schedule_returns_409() -> None:
    harness = leader(cluster_observed(*MEMBERS, failover=SCHEDULED), CANCEL_SWITCHOVER)
    (response,) = responses(harness.receive(KeyRefused(key="failover", request="r1")))
    assert response[0] == 409


@pytest.mark.parametrize("failover_key", [None, OWN_KEY])
def test_cancel_without_scheduled_switchover_returns_404(
    failover_key: FailoverRequest | None,
) -> None:
    """REST-23: a switchover that is not scheduled is under way."""
    harness = leader(cluster_observed(*MEMBERS, failover=failover_key)).receive(
        CANCEL_SWITCHOVER
    )
    assert responses(harness) == [(404, "no switchover is scheduled")]


def with_other_collations(*names: str) -> ClusterObserved:
    return cluster_observed(
        *(
            one.model_copy(update={"other_collations": "de_DE 2.17"})
            if one.name in names
            else one
            for one in MEMBERS
        )
    )


@pytest.mark.parametrize(
    "asked", [switchover(), switchover(scheduled_at=AT), switchover(action="failover")]
)
def test_switchover_to_other_collations_is_refused_without_consent(asked) -> None:
    """CHECK-03"""
    refused = leader(with_other_collations("pg2"), asked)
    ((status, text),) = responses(refused)
    assert status == 412
    assert "de_DE 2.17" in text
    assert "accept_collations" in text
    assert not refused.of(WriteFailover)


@pytest.mark.parametrize(
    ("names", "asked"),
    [
        (["pg2"], switchover().model_copy(update={"accept_collations": True})),
        (["pg2"], failover()),
        (["pg1", "pg2"], switchover()),
        (["pg1"], switchover()),
    ],
)
def test_consent_is_given_or_not_needed(names, asked) -> None:
    """CHECK-03"""
    assert leader(with_other_collations(*names), asked).of(ProbePeers)
