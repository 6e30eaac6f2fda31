"""`GET /patroni?now` reports this member's current WAL position (KNOW-01)."""

import json

import pytest

from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because
from regnal.messages.requests import RequestAnswered, StatusAsked
from tests.actors.builders import standby
from tests.actors.rest.requests import REQUEST_FIELDS, leader

REQUEST = StatusAsked(**REQUEST_FIELDS)


def test_postgres_is_polled_before_response() -> None:
    requested = leader(REQUEST)
    assert ObservePostgres() in requested.emitted
    assert not [m for m in requested.emitted if isinstance(m, RequestAnswered)]


def test_response_contains_fresh_status() -> None:
    harness = leader(REQUEST, standby(received_lsn=4711))
    (response,) = [m for m in harness.emitted if isinstance(m, RequestAnswered)]
    assert json.loads(response.body)["xlog"]["received_location"] == 4711
    assert harness.state.pending == ()


ENDING = PhaseChanged(
    phase="stopping", previous="primary", state="stopping", intent="demote_postgres"
)
GAVE_WAY = CandidacyJudged(reason=because("GAVE_WAY"))


@pytest.mark.parametrize("then", [(REQUEST, GAVE_WAY), (GAVE_WAY, REQUEST)])
def test_leader_that_stepped_down_responds_while_server_hangs(then) -> None:
    harness = leader(ENDING, *then)
    (response,) = [m for m in harness.emitted if isinstance(m, RequestAnswered)]
    status = json.loads(response.body)
    assert (status["role"], status["stands_aside"]) == ("demoted", True)
    assert harness.state.pending == ()


def test_stopping_leader_is_polled() -> None:
    assert ObservePostgres() in leader(ENDING, REQUEST).emitted
