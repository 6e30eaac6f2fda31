"""The hybrid clock follows other members' clocks; proven skew is reported once."""

from collections.abc import Callable
from dataclasses import dataclass

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.journal.hlc import (
    MAXIMUM_DRIFT,
    HostClocks,
    MessageStamper,
    format_hlc,
    parse_hlc,
)
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import HybridTime
from regnal.messages.host import ClockSkewSeen
from regnal.runtime.clock_skew import (
    MAXIMUM_REQUEST_DRIFT,
    SKEW_REPORT_INTERVAL,
    RemoteClocks,
)
from tests.actors.builders import member, view

NOW_US = 1_800_000_000_000_000
HOUR: Seconds = 3600.0


@dataclass
class Host:
    """The host of pg1, whose clocks are controlled by the test."""

    wall_us: int = NOW_US
    boot: float = 1000.0

    def __post_init__(self) -> None:
        self.stamper = MessageStamper(
            "pg1", 1, HostClocks(wall=lambda: self.wall_us, boot=lambda: self.boot)
        )
        self.clocks = RemoteClocks(self.stamper)

    def wait(self, seconds: Seconds) -> None:
        self.wall_us += round(seconds * 1e6)
        self.boot += seconds

    def stamp(self, ahead: Seconds, name: str = "pg2", count: int = 0) -> str:
        """Return a timestamp made now by `name`, whose wall clock is `ahead` seconds
        fast.
        """
        return format_hlc(HybridTime(self.wall_us + round(ahead * 1e6), count, name))

    def observe(self, **stamps: str | None) -> tuple[ClockSkewSeen, ...]:
        """Observe member keys with these timestamps in the DCS."""
        return self.clocks.update(cluster(**stamps))

    def with_members(self, *names: str) -> Host:
        self.observe(**dict.fromkeys(names))
        return self


def cluster(**stamps: str | None) -> ClusterView:
    return view(*(member(name, hlc=hlc) for name, hlc in stamps.items()))


Delivery = Callable[[Host, str], object]
DELIVERIES = [
    pytest.param(lambda host, text: host.observe(pg2=text), id="member key"),
    pytest.param(
        lambda host, text: host.clocks.merge_from_response("pg2", text, 0.01),
        id="HTTP response",
    ),
    pytest.param(
        lambda host, text: host.clocks.merge_from_request(text), id="HTTP request"
    ),
]


@pytest.mark.parametrize("show", DELIVERIES)
def test_local_timestamp_is_later_than_any_received_one(
    show: Delivery,
) -> None:
    host = Host().with_members("pg2")
    remote = host.stamp(30.0, count=7)
    show(host, remote)
    assert parse_hlc(host.clocks.export()) > parse_hlc(remote)


@pytest.mark.parametrize("show", DELIVERIES)
@pytest.mark.parametrize(
    "text",
    [
        "",
        "yesterday",
        "2026-11-23T07:31:02.114901Z+3",
        "9999-12-31T23:59:59.999999Z+0/pg2",
        "2027-01-15T08:00:00.000000Z+-1/pg2",
        f"2027-01-15T08:00:00.000000Z+{'9' * 120}/pg2",
        f"2027-01-15T08:00:00.000000Z+{'9' * 5000}/pg2",
        format_hlc(HybridTime(NOW_US + 10_000_000, 0, "pg3")),
    ],
    ids=[
        "empty",
        "not a timestamp",
        "no member name",
        "far future",
        "negative counter",
        "huge counter",
        "endless",
        "from another member",
    ],
)
def test_invalid_timestamp_does_not_move_the_clock(show: Delivery, text: str) -> None:
    host = Host().with_members("pg2")
    show(host, text)
    assert parse_hlc(host.clocks.export()) == HybridTime(NOW_US, 0, "pg1")


@given(st.text(max_size=300))
def test_arbitrary_timestamp_text_is_harmless(text: str) -> None:
    host = Host().with_members("pg2")
    host.observe(pg2=text)
    host.clocks.merge_from_response("pg2", text, 0.01)
    host.clocks.merge_from_request(text)
    local = parse_hlc(host.clocks.export())
    assert local.wall_us <= NOW_US + MAXIMUM_DRIFT * 1e6


def test_request_cannot_move_the_local_clock_far() -> None:
    """Any client can send a request and claim to be pg2."""
    host = Host().with_members("pg2")
    host.clocks.merge_from_request(host.stamp(MAXIMUM_REQUEST_DRIFT + 1))
    assert parse_hlc(host.clocks.export()).wall_us == NOW_US


def test_request_timestamp_is_trusted_up_to_the_senders_skew_in_the_dcs() -> None:
    host = Host()
    host.observe(pg2=host.stamp(5 * HOUR))
    host.wait(60)
    remote = host.stamp(5 * HOUR)
    host.clocks.merge_from_request(remote)
    assert parse_hlc(host.clocks.export()) > parse_hlc(remote)


def test_skew_is_reported_once() -> None:
    host = Host()
    assert host.observe(pg2=host.stamp(5.0)) == (
        ClockSkewSeen(member="pg2", ahead=5.0),
    )
    host.wait(2 * SKEW_REPORT_INTERVAL)
    assert host.observe(pg2=host.stamp(5.5)) == (), "a small change is not reported"
    assert host.observe(pg2=host.stamp(9.0)) == (
        ClockSkewSeen(member="pg2", ahead=9.0),
    )


def test_small_skew_is_not_reported() -> None:
    assert Host().observe(pg2=Host().stamp(0.9), pg3=Host().stamp(-0.9, "pg3")) == ()


def test_clock_years_ahead_is_reported_but_not_followed() -> None:
    host = Host()
    (skew,) = host.observe(pg2=host.stamp(400 * 24 * HOUR))
    assert skew.ahead == 400 * 24 * HOUR
    assert parse_hlc(host.clocks.export()).wall_us == NOW_US


def test_old_timestamp_is_not_mistaken_for_a_slow_clock() -> None:
    """The key of an idle member was written hours ago."""
    assert Host().observe(pg2=Host().stamp(-3 * HOUR)) == ()


def test_a_clock_that_follows_another_is_not_taken_for_a_fast_one() -> None:
    """pg3 has seen a timestamp of pg2; its own wall clock may be correct."""
    host = Host()
    assert host.observe(pg3=host.stamp(5.0, "pg3", count=2)) == ()


@pytest.mark.parametrize(
    ("ahead", "elapsed", "reported"),
    [
        pytest.param(-5.0, 0.5, -4.5, id="behind by more than the round trip"),
        pytest.param(-5.0, 4.5, None, id="behind within the round trip"),
        pytest.param(5.0, 4.5, 5.0, id="ahead regardless of the round trip"),
    ],
)
def test_response_reveals_skew_beyond_the_round_trip_time(
    ahead: Seconds, elapsed: Seconds, reported: Seconds | None
) -> None:
    host = Host().with_members("pg2")
    skew = host.clocks.merge_from_response("pg2", host.stamp(ahead), elapsed)
    assert (skew.ahead if skew else None) == reported


def test_resolved_skew_is_reported() -> None:
    host = Host()
    host.observe(pg2=host.stamp(5.0))
    host.wait(SKEW_REPORT_INTERVAL)
    skew = host.clocks.merge_from_response("pg2", host.stamp(0.0), 0.01)
    assert skew == ClockSkewSeen(member="pg2", ahead=0.0)


def test_a_clock_that_jumps_about_does_not_fill_the_log() -> None:
    host = Host().with_members("pg2")
    reports = [
        host.clocks.merge_from_response("pg2", host.stamp(ahead), 0.01)
        for ahead in (5.0, -5.0, 50.0, -50.0)
    ]
    assert [skew is not None for skew in reports] == [True, False, False, False]


def test_own_timestamp_from_before_a_restart_is_followed_but_not_reported() -> None:
    """The local wall clock was set back during the restart."""
    host = Host()
    before = host.stamp(20.0, "pg1")
    assert host.observe(pg1=before) == ()
    assert parse_hlc(host.clocks.export()) > parse_hlc(before)


def test_members_that_left_are_forgotten() -> None:
    host = Host()
    host.observe(pg2=host.stamp(5.0))
    host.observe()
    host.wait(SKEW_REPORT_INTERVAL)
    assert len(host.observe(pg2=host.stamp(5.0))) == 1
