"""The record follows the probes, and dates each change between two of them."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.service.confirmations import ReplicationSample, StandbySample
from regnal.bridges.service.tracker import SERVING, Finding, ServiceTracker
from regnal.messages.application_name import PLACEHOLDER
from regnal.messages.service import ConfirmationChanged, ServiceChanged

REFUSED = Finding("refusing", "server_files")


def sample(flushed=100, *, names="ANY 1 (a, b)", waiting=(), report=None, **others):
    """`others` has the fields of the sample, and the position of each connected standby."""
    standbys = tuple(
        StandbySample(name, True, others.pop(name), report)
        for name in "ab"
        if name in others
    )
    return ReplicationSample(flushed, names, standbys, frozenset(waiting), **others)


def play(*samples):
    """Probe once a second, and return each change with its time."""
    tracker = ServiceTracker()
    return [
        (now, change)
        for now, one in enumerate(samples)
        for change in tracker.note_sample(one, now)
    ]


def history(changes, kind=ServiceChanged):
    """Return each state with the last time of the former one and its own first time."""
    return [
        (
            change.state,
            None if change.former_seen_ago is None else now - change.former_seen_ago,
            now - change.first_seen_ago,
        )
        for now, change in changes
        if isinstance(change, kind)
    ]


def test_commits_wait_while_no_synchronous_standby_confirms():
    stuck = sample(200, a=100, b=100, waiting=[7])
    changes = play(sample(a=100, b=100), stuck, stuck, stuck, sample(200, a=200, b=100))
    assert history(changes) == [
        ("serving", None, 0),
        ("stalled", 0, 1),
        ("serving", 3, 4),
    ]
    (stall,) = [one for _, one in changes if one.state == "stalled"]
    assert (stall.obstacle, stall.standbys) == ("standbys", ("a", "b"))


def test_one_silent_standby_of_a_quorum_stops_no_commit():
    changes = play(*(sample(100 + n, a=100 + n, b=100) for n in range(4)))
    assert history(changes) == [("serving", None, 0)]
    assert history(changes, ConfirmationChanged)[2:] == [("silent", 0, 1)]
    for one in changes:
        if isinstance(one, ConfirmationChanged):
            assert (one.flushed is not None) == (one.state == "silent")


def test_a_slow_standby_confirms_but_can_stall_a_commit():
    busy = play(*(sample(1000 + n, a=n, waiting=[n]) for n in range(5)))
    assert {change.state for _, change in busy} == {"serving", "confirming"}
    bulk = play(*(sample(1000, a=n, waiting=[7]) for n in range(5)))
    assert [change.state for _, change in bulk] == ["confirming", "serving", "stalled"]


def test_one_waiting_session_is_no_stall_while_others_commit():
    changes = play(*(sample(a=100, waiting=[7], last_completed=n) for n in range(5)))
    assert history(changes) == [("serving", None, 0)]


def test_late_evidence_explains_a_period_that_was_unknown():
    tracker = ServiceTracker()
    tracker.note_sample(sample(a=100), 1)
    changes = [
        (9, one) for one in (*tracker.note_time(9), *tracker.note_hang("commit", 2, 9))
    ]
    assert history(changes) == [("unknown", 1, 9), ("stalled", 2, 2)]


def test_an_idle_standby_is_silent_once_its_report_is_missing():
    changes = play(*[sample(a=100, report="same", report_interval=10)] * 20)
    assert history(changes, ConfirmationChanged) == [
        ("confirming", None, 0),
        ("silent", 0, 13),
    ]
    assert len(play(*[sample(a=100, report="same")] * 20)) == 2


def test_a_missing_standby_stalls_only_commits_that_need_one():
    assert history(play(sample(names=PLACEHOLDER))) == [("stalled", None, 0)]
    assert history(play(sample(allows_local_commits=True))) == [("serving", None, 0)]
    assert history(play(sample(names=""))) == [("serving", None, 0)]


def test_commits_that_wait_for_the_disk_stall_unless_the_wal_advances():
    def states(step):
        flushing = frozenset([7])
        samples = (sample(n * step, names="", flushing=flushing) for n in range(3))
        return [change.obstacle for _, change in play(*samples)]

    assert (states(0), states(1)) == ([None, "hang"], [None])


def test_a_full_server_needs_two_probes():
    free, full = sample(names=""), sample(names="", is_full=True)
    assert history(play(free, full, free, full, full))[1:] == [("refusing", 2, 3)]


def test_an_old_result_becomes_unknown_even_if_the_daemon_did_not_run():
    tracker = ServiceTracker()
    tracker.note_sample(sample(a=100), 0)
    changes = [(60, one) for one in tracker.note_sample(sample(a=100), 60)]
    assert history(changes) == [("unknown", 0, 60), ("serving", 60, 60)]
    assert history(changes, ConfirmationChanged)[0] == ("unknown", 0, 60)


STEPS = st.sampled_from(
    [
        lambda tracker, now: tracker.note_sample(sample(a=100), now),
        lambda tracker, now: tracker.note_sample(sample(200, a=100, waiting=[1]), now),
        lambda tracker, now: tracker.note_sample(sample(names="", is_full=True), now),
        lambda tracker, now: tracker.note_login(SERVING, now),
        lambda tracker, now: tracker.note_login(REFUSED, now, first_seen_at=now - 1),
        lambda tracker, now: tracker.note_hang("commit", now - 2, now),
        ServiceTracker.note_time,
        ServiceTracker.note_absence,
    ]
)


@given(st.lists(st.tuples(STEPS, st.sampled_from([0.125, 1, 5])), max_size=30))
def test_the_known_periods_never_overlap(steps):
    tracker, now, changes = ServiceTracker(), 10, []
    for step, pause in steps:
        now += pause
        changes += [(now, change) for change in step(tracker, now)]
    periods = history(changes)
    known = [one for one in periods if one[0] != "unknown"]
    assert all(former is None or former <= first for _, former, first in periods)
    for (*_, began), (_, former, first) in pairwise(known):
        assert began <= (first if former is None else former)
