"""`GET /patroni?now`: how far this member is at this moment (KNOW-01)."""

import json

import pytest

from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.operations import PhaseChanged
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because
from regnal.messages.requests import RequestAnswered, StatusAsked
from tests.actors.builders import standby
from tests.actors.rest.requests import ASKED, leader

QUESTION = StatusAsked(**ASKED)


def test_postgres_is_looked_at_before_the_answer() -> None:
    asked = leader(QUESTION)
    assert ObservePostgres() in asked.said
    assert not [m for m in asked.said if isinstance(m, RequestAnswered)]


def test_the_answer_has_what_was_seen() -> None:
    told = leader(QUESTION, standby(received_lsn=4711))
    (answer,) = [m for m in told.said if isinstance(m, RequestAnswered)]
    assert json.loads(answer.body)["xlog"]["received_location"] == 4711
    assert told.state.pending == ()


ENDING = PhaseChanged(
    phase="stopping", previous="primary", state="stopping", intent="demote_postgres"
)
GAVE_WAY = CandidacyJudged(reason=because("GAVE_WAY"))


@pytest.mark.parametrize("then", [(QUESTION, GAVE_WAY), (GAVE_WAY, QUESTION)])
def test_a_leader_that_gave_way_answers_while_its_server_hangs(then) -> None:
    """WAIT-05."""
    told = leader(ENDING, *then)
    (answer,) = [m for m in told.said if isinstance(m, RequestAnswered)]
    status = json.loads(answer.body)
    assert (status["role"], status["stands_aside"]) == ("demoted", True)
    assert told.state.pending == ()


def test_a_leader_that_only_stops_is_looked_at() -> None:
    assert ObservePostgres() in leader(ENDING, QUESTION).said
