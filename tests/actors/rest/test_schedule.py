"""Parsing of the timestamps of scheduled actions (docs/wire-contract.md 4.10)."""

from contextlib import suppress
from datetime import UTC, datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.rest.schedule import BadSchedule, parse_schedule
from tests.actors.builders import WALL

NOW = datetime.fromtimestamp(WALL / 1e6, UTC)
UNREADABLE = (
    "Unable to parse scheduled timestamp. It should be in an unambiguous format, "
    "e.g. ISO 8601"
)


@pytest.mark.parametrize(
    ("text", "at"),
    [
        ("2030-05-01T02:00:00+00:00", "2030-05-01T02:00:00+00:00"),
        ("2030-05-01T02:00Z", "2030-05-01T02:00:00+00:00"),
        ("2030-05-01 02:00 UTC", "2030-05-01T02:00:00+00:00"),
        ("2030-05-01 02:00:00.5 +02:00", "2030-05-01T02:00:00.500000+02:00"),
        ("May 1 2030 2am -0500", "2030-05-01T02:00:00-05:00"),
    ],
)
def test_timestamp_with_time_zone_is_accepted(text: str, at: str) -> None:
    schedule = parse_schedule(text, "restart", WALL)
    assert schedule.at == at
    assert schedule.due_us == datetime.fromisoformat(at).timestamp() * 1e6


@pytest.mark.parametrize(
    ("text", "status", "response"),
    [
        pytest.param(
            "2030-05-01T02:00:00",
            400,
            "Timezone information is mandatory for the scheduled restart",
            id="no zone",
        ),
        pytest.param(
            "2030-05-01 02:00 CET",
            400,
            "Timezone information is mandatory for the scheduled restart",
            id="an ambiguous zone abbreviation",
        ),
        pytest.param(
            "2020-05-01T02:00:00Z",
            422,
            "Cannot schedule restart in the past",
            id="past",
        ),
        pytest.param("tomorrow", 422, UNREADABLE, id="words"),
        pytest.param("", 422, UNREADABLE, id="nothing"),
        pytest.param("99999999999999999999999", 422, UNREADABLE, id="a huge number"),
        pytest.param("2030-13-45T99:00Z", 422, UNREADABLE, id="no such day"),
    ],
)
def test_other_texts_are_refused(text: str, status: int, response: str) -> None:
    with pytest.raises(BadSchedule) as refused:
        parse_schedule(text, "restart", WALL)
    assert (refused.value.status, refused.value.text) == (status, response)


def test_time_without_date_uses_date_of_given_clock() -> None:
    """A journal that is replayed on another day therefore gives the same result."""
    assert NOW.hour < 23
    schedule = parse_schedule("23:59 UTC", "switchover", WALL)
    assert (
        schedule.at
        == NOW.replace(hour=23, minute=59, second=0, microsecond=0).isoformat()
    )


@pytest.mark.heavy
@given(st.text(max_size=40))
def test_arbitrary_text_is_parsed_or_rejected(text: str) -> None:
    with suppress(BadSchedule):
        assert parse_schedule(text, "restart", WALL).due_us > WALL


@given(st.text("0123456789:-+.TZ /apmUTC", max_size=30))
def test_time_like_text_is_parsed_or_rejected(text: str) -> None:
    with suppress(BadSchedule):
        assert parse_schedule(text, "restart", WALL).due_us > WALL
