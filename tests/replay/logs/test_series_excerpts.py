"""Excerpts of one cluster's logs with six incidents are not paired across incidents
(LOGS-07).

The logs are those of three Patroni 4.1.5 members with `ttl` 20 and `loop_wait` 2.
"""

import gzip
import random
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from tests.examples import slow_after
from tests.replay.logs.real_logs import REAL
from tests.replay.logs.test_excerpts import assert_traceable, reports_on, times_in

SERIES = REAL.with_name("patroni_log_series")
FILES = {
    file.stem: gzip.decompress(file.read_bytes()).decode().splitlines()
    for file in sorted(SERIES.glob("*.gz"))
}
TOLERANCE = 2.5
"""Seconds by which the daemon, whose cycle is 2 s, may log a change late."""


class Incident(NamedTuple):
    cause: str
    former: str
    successor: str
    clock: str
    seconds: float
    """The time without writes."""

    @property
    def since(self):
        return (
            datetime.fromisoformat(f"2026-12-29 {self.clock}")
            .replace(tzinfo=UTC)
            .timestamp()
        )

    def contains(self, since, until):
        return (
            self.since - TOLERANCE <= since
            and until <= self.since + self.seconds + TOLERANCE
        )


INCIDENTS = (
    Incident("backend_crashed", "a", "a", "13:13:13.55", 0.04),
    Incident("switchover", "a", "b", "13:13:22.25", 1.35),
    Incident("host_lost", "b", "a", "13:13:32.40", 18.82),
    Incident("dcs_down", "a", "a", "13:14:15.00", 8.33),
    Incident("daemon_frozen", "a", "c", "13:14:52.88", 0.0),
    Incident("leader_shut_down", "c", "b", "13:15:12.00", 1.56),
)


def excerpts(seed):
    generator, found = random.Random(seed), {}
    for name in generator.sample(sorted(FILES), generator.randint(1, 5)):
        length = generator.choice([20, 40, 100, 400])
        first = max(0, generator.randrange(len(FILES[name])) - length // 2)
        found[name] = FILES[name][first : first + length]
    return found


def false_statement(report):
    """Return the kind of false statement that the report makes without reservation, or None."""
    outage, verdict = report.outage, report.verdict
    is_assumed = "MEMBER_ASSUMED" in {one.code for one in report.troubles}
    if outage and outage.certainty != "at_most" and not is_assumed:
        until = outage.since + outage.seconds
        if not any(one.contains(outage.since, until) for one in INCIDENTS):
            return "duration"
    if verdict.certainty == "shown":
        same = [one for one in INCIDENTS if one.cause == verdict.root]
        if not same and verdict.root != "bootstrap":
            return "cause"
        if " took over" in verdict.sentence and report.leader not in (
            same[0].successor,
            "the member",
        ):
            return "successor"
    return None


def test_complete_logs_show_all_incidents():
    found = [(one.verdict.root, one.former, one.leader) for one in reports_on(FILES)]
    assert found == [one[:3] for one in INCIDENTS]


@pytest.mark.heavy
@pytest.mark.parametrize("first_seed", slow_after(range(0, 1000, 200), 1))
def test_excerpts_are_never_wrong_and_certain(first_seed):
    for seed in range(first_seed, first_seed + 200):
        files = excerpts(seed)
        for report in reports_on(files):
            assert false_statement(report) is None, (seed, report.verdict.sentence)
            assert_traceable(report, times_in(files))
