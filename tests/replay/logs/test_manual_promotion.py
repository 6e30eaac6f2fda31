"""Subsets and excerpts of logs in which a standby was promoted by hand during a pause.

The logs are those of three Patroni 4.1.5 members. a led throughout the pause, while b
was a primary from 05:52:13 to 05:52:22. Later, the daemon of a froze, and c started a
second timeline 2 at 05:53:01, six seconds before a stopped.
"""

import gzip
import random
from itertools import combinations

import pytest

from tests.examples import slow_after
from tests.replay.logs.test_excerpts import assert_traceable, reports_on, times_in
from tests.replay.logs.test_series_excerpts import SERIES

FILES = {
    file.stem: gzip.decompress(file.read_bytes()).decode().splitlines()
    for file in sorted((SERIES / "manual-promotion").glob("*.gz"))
}
SERVER_LOGS = [name for name in FILES if "postgresql" in name]


def between(since, until, names=FILES):
    """Return the timestamped lines of these files from that period."""
    return {
        name: [
            line
            for line in FILES[name]
            if line.startswith("2026") and since <= line[11:19] <= until
        ]
        for name in names
    }


def warnings(report):
    return " ".join(one.text for one in report.troubles if one.code == "TWO_PRIMARIES")


@pytest.mark.parametrize("size", [1, 2, 5, 6])
def test_second_primary_is_no_outage(size):
    for names in combinations(FILES, size):
        kinds = {one.kind for one in reports_on(between("05:52:04", "05:52:37", names))}
        assert kinds <= {"second_primary", "paused"}, names
        has_log_of_b = any(name.startswith("b") for name in names)
        assert ("second_primary" in kinds) == has_log_of_b, names


def test_server_log_that_ends_after_a_promotion_warns_of_the_running_primary():
    (report,) = reports_on(between("05:52:04", "05:52:20", ["b-postgresql.log"]))
    assert "still committed at 05:52:12.710" in warnings(report)


def test_server_logs_that_begin_late_show_the_overlap():
    (report,) = reports_on(between("05:52:37", "05:53:22", SERVER_LOGS))
    assert report.verdict.root == "daemon_frozen"
    assert "a was still a primary at 05:53:07.400" in warnings(report)


def test_standby_reports_each_loss_of_its_stream():
    found = reports_on(between("05:51:45", "05:52:10", ["c-postgresql.log"]))
    assert [round(one.began % 60) for one in found] == [46, 55]


@pytest.mark.heavy
@pytest.mark.parametrize("first_seed", slow_after(range(0, 200, 50), 1))
def test_two_timelines_of_one_number_shift_no_clock(first_seed):
    for seed in range(first_seed, first_seed + 50):
        generator, files = random.Random(seed), {}
        for name in generator.sample(sorted(FILES), generator.randint(2, 6)):
            length = generator.choice([40, 100, 400])
            first = max(0, generator.randrange(len(FILES[name])) - length // 2)
            files[name] = FILES[name][first : first + length]
        for report in reports_on(files):
            assert "CLOCK_SKEW" not in {one.code for one in report.troubles}, seed
            if report.began > 0:
                assert_traceable(report, times_in(files))
