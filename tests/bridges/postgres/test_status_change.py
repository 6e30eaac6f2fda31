"""When the monitor polls PostgreSQL without being asked."""

import pytest

from regnal.bridges.postgres.executor.status_change import (
    PollSchedule,
    has_status_changed,
)
from regnal.messages.application_name import PLACEHOLDER
from tests.actors.builders import primary
from tests.actors.sync_standby_manager.scenarios import streams

HEALTHY = streams("pg2", value="pg2").status
WITHOUT_STANDBY = streams("pg3", value="pg2").status
OUTAGES = {
    "backend crash": primary(process="starting").status,
    "named standby missing": WITHOUT_STANDBY,
    "second standby missing": streams("pg2", value="ANY 2 (pg2,pg3)").status,
    "no standby named": streams(value=PLACEHOLDER).status,
}


@pytest.mark.parametrize("outage", OUTAGES)
def test_polling_lengthens_an_outage_by_at_most_a_tenth(outage):
    """REPL-32: the standbys reconnect only after the daemon has seen the recovery end."""
    schedule, now = PollSchedule(), 0.0
    for _ in range(100):
        interval = schedule.next_interval(OUTAGES[outage], now)
        assert interval <= max(now / 10, 0.1)
        now += interval
    assert interval == 2.0
    assert schedule.next_interval(HEALTHY, now) is None
    assert schedule.next_interval(OUTAGES[outage], now) <= 0.1


def test_an_asynchronous_primary_without_standbys_is_not_polled():
    assert PollSchedule().next_interval(streams().status, 0.0) is None


def test_the_return_of_the_synchronous_standby_is_reported():
    assert has_status_changed(WITHOUT_STANDBY, HEALTHY)
