"""Each history checker detects its anomaly and accepts a correct history."""

from pathlib import Path
from typing import Any

from tests.faults.checkers import (
    WritableInterval,
    find_split_brains,
    longest_outage,
    lost_rows,
    overlaps,
    phantom_rows,
    stale_reads,
    total_outage,
)
from tests.faults.history import ClientOperation, HistoryFollower, HistoryWriter, read


def operation(kind: Any, at: float, **fields: Any) -> ClientOperation:
    """Return an operation that started at `at` and took 10 ms."""
    return ClientOperation(
        **{
            "kind": kind,
            "number": 1,
            "value": None,
            "server": "pg1",
            "timeline": 1,
            "began": at,
            "ended": at + 0.01,
            "result": "acknowledged",
            **fields,
        }
    )


FAILOVER = (
    operation("append", 1, number=1),
    operation("append", 2, number=2),
    operation("append", 3, number=3, result="unknown", ended=8),
    operation("append", 4, number=4, result="failed", server="pg2"),
    operation("append", 9, number=5, server="pg2", timeline=2),
    operation("append", 20, number=6, server="pg1", timeline=3),
)
"""A correct history: pg1 fails at 3, pg2 takes over at 9, and pg1 is primary again at
20.
"""


def test_missing_acknowledged_row_is_lost() -> None:
    assert lost_rows(FAILOVER, frozenset({1, 2, 5, 6})) == ()
    assert lost_rows(FAILOVER, frozenset({1, 5, 6})) == (2,)


def test_row_with_unknown_result_may_be_present_or_missing() -> None:
    for present in ({1, 2, 5, 6}, {1, 2, 3, 5, 6}):
        assert lost_rows(FAILOVER, frozenset(present)) == ()
        assert phantom_rows(FAILOVER, frozenset(present)) == ()


def test_rejected_row_that_exists_is_a_phantom() -> None:
    assert phantom_rows(FAILOVER, frozenset({1, 4})) == (4,)
    assert phantom_rows(FAILOVER, frozenset({77})) == (77,)


def test_failover_and_failback_are_not_split_brain() -> None:
    assert find_split_brains(FAILOVER) == ()


def test_former_primary_acknowledging_writes_is_split_brain() -> None:
    late = (operation("append", 9.5, number=7), operation("probe", 10.5))
    (found,) = find_split_brains((*FAILOVER, *late))
    assert (found.old, found.new, found.writes) == ("pg1", "pg2", 2)
    assert (found.since, found.until) == (9.01, 10.51)


def test_probe_detects_split_brain() -> None:
    """In synchronous mode the former primary accepts writes but cannot acknowledge
    them.
    """
    assert find_split_brains((*FAILOVER, operation("probe", 9.02)))
    assert not find_split_brains((*FAILOVER, operation("probe", 9.02, result="failed")))


def test_concurrent_write_is_not_split_brain() -> None:
    """It may have committed just before the new primary's write."""
    assert not find_split_brains(
        (*FAILOVER, operation("append", 9.005, number=7, ended=30))
    )


def test_two_writers_on_one_timeline_are_split_brain() -> None:
    both = (
        operation("append", 1),
        operation("append", 2, server="pg2"),
        operation("append", 3),
    )
    (found,) = find_split_brains(both)
    assert (found.old, found.new) == ("pg1", "pg2")


def test_restart_on_the_same_timeline_is_not_split_brain() -> None:
    assert find_split_brains((operation("append", 1), operation("append", 9))) == ()


REGISTER = (
    operation("write", 1, value=10),
    operation("read", 2, value=10),
    operation("write", 3, value=11, result="unknown", ended=9),
    operation("read", 4, value=11),
    operation("read", 5, value=10),
    operation("write", 12, value=12, server="pg2", timeline=2),
    operation("read", 12.005, value=10, server="pg2", timeline=2),
    operation("read", 13, value=12, server="pg2", timeline=2),
)
"""A write with an unknown result may appear and vanish. A concurrent one may be missed.
"""


def test_valid_register_history_has_no_stale_reads() -> None:
    assert stale_reads(REGISTER) == ()


def test_read_missing_an_acknowledged_write_is_stale() -> None:
    stale = operation("read", 14, value=10)
    (found,) = stale_reads((*REGISTER, stale))
    assert (found.read, found.acknowledged, found.server) == (10, 12, "pg1")


def test_registers_are_checked_independently() -> None:
    other = (
        operation("write", 1, number=2, value=90),
        operation("read", 20, number=2, value=90),
    )
    assert stale_reads((*REGISTER, *other)) == ()
    assert stale_reads((*REGISTER, other[0], operation("read", 20, number=2, value=1)))


def test_the_outage_is_the_longest_time_without_an_acknowledgement() -> None:
    gap = longest_outage(FAILOVER, since=2.5, until=15)
    assert gap.since == 9.01
    assert round(gap.seconds, 2) == 11.0  # from 9.01 to 20.01, which is not over at 15
    assert round(longest_outage(FAILOVER, 2.5, 10).seconds, 2) == 11.0
    assert round(longest_outage(FAILOVER[:5], 2.5, 9.5).seconds, 2) == 7.0


def test_outage_without_recovery_lasts_until_the_end() -> None:
    assert longest_outage(FAILOVER[:3], since=3, until=60).seconds == 60 - 2.01
    assert longest_outage((), since=3, until=60).seconds == 57


def test_total_outage_adds_the_noticeable_gaps() -> None:
    commits = (1, 1.25, 4.25, 4.5, 6.5, 6.75)
    assert total_outage(commits, since=1.1, until=6.7) == 5.0
    assert total_outage(commits[:2], since=1.1, until=1.2) == 0.25
    assert total_outage(commits, since=1.1, until=6.7, pause=0.25) == 4.5


def test_overlapping_writable_intervals_are_detected() -> None:
    one, other = WritableInterval("pg1", 0, 10), WritableInterval("pg2", 9, 20)
    assert (
        overlaps(
            (one, WritableInterval("pg2", 10, 20), WritableInterval("pg1", 21, 30))
        )
        == ()
    )
    assert overlaps((other, one)) == ((one, other),)
    assert overlaps((other, one), tolerance=2) == ()
    assert overlaps((one, WritableInterval("pg1", 5, 6))) == ()
    assert overlaps((WritableInterval("pg1", 0, None), other)) == ()


def test_history_can_be_read_while_it_is_written(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    follower = HistoryFollower(path)
    assert follower.catch_up() == []
    recorder = HistoryWriter(path)
    for one in FAILOVER[:3]:
        recorder.record(one)
    assert follower.catch_up() == list(FAILOVER[:3])
    with path.open("a") as torn:
        torn.write('{"kind":"app')
    assert len(follower.catch_up()) == 3
    with path.open("a") as torn:
        torn.write(path.read_text().splitlines()[0].removeprefix('{"kind":"app') + "\n")
    assert follower.catch_up() == [*FAILOVER[:3], FAILOVER[0]]
    recorder.close()
    assert list(read(path)) == follower.operations
