"""Unit tests for the embedded Raft that need no network."""

import os
import pickle
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.raft import safe_pickle
from regnal.bridges.dcs.raft.deduplicate import LogEntry, without_known_entries
from regnal.bridges.dcs.raft.disk import DiskFailed
from regnal.bridges.dcs.raft.log_storage import DurableJournal, use_durable_storage
from regnal.bridges.dcs.raft.replicated_map import Condition, RaftMap
from regnal.bridges.dcs.raft.settings import raft_settings

TTL = 30.0


class ManualClock:
    """A clock that advances only when the test sets it."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


def map_at(clock: Callable[[], float], changes: list[str] | None = None) -> RaftMap:
    notifications = changes if changes is not None else []
    return RaftMap(clock, lambda: notifications.append("changed"))


def acquire(state: RaftMap, owner: str, ttl: float | None = TTL) -> bool:
    change = ("set", "/leader", owner, ttl, owner)
    return state.transact([("/leader", "value_or_absent", owner)], [change], 0.0)[0]


def test_transaction_is_atomic() -> None:
    state = map_at(ManualClock())
    changes = [("set", "/a", "1", None, "n1"), ("set", "/b", "2", None, "n1")]
    held, facts = state.transact([("/a", "value", "0")], changes, 0.0)
    assert (held, facts, state.entries) == (False, {"/a": None}, {})
    held, facts = state.transact([("/a", "absent", None)], changes, 0.0)
    assert held
    assert facts == {"/a": ("1", 1, "n1"), "/b": ("2", 1, "n1")}


@pytest.mark.parametrize(
    ("test", "operand", "holds"),
    [
        ("absent", None, False),
        ("value", "1", True),
        ("value", "2", False),
        ("value_or_absent", "1", True),
        ("index", 1, True),
        ("index", 2, False),
        ("index", "1", False),
        ("owner", "n1", True),
        ("owner", "n2", False),
        ("lease", 1, True),
        ("of_a_newer_version", None, False),
    ],
)
def test_transaction_conditions_are_evaluated(
    test: str, operand: Any, holds: bool
) -> None:
    state = map_at(ManualClock())
    state.transact([], [("set", "/a", "1", None, "n1")], 0.0)
    assert state.transact([("/a", test, operand)], [], 0.0)[0] is holds


def test_unknown_changes_from_newer_nodes_are_ignored() -> None:
    state = map_at(ManualClock())
    assert state.transact([], [("rename", "/a", "/b")], 0.0) == (True, {"/a": None})


def test_lease_expires_by_the_local_clock_unless_renewed() -> None:
    """DCS-RAFT-01: no wall clock is compared."""
    clock = ManualClock()
    state = map_at(clock)
    acquire(state, "n1")
    clock.now += TTL - 1
    assert state.expired_leases() == ()
    acquire(state, "n1")
    clock.now += TTL
    ((path, lease),) = state.expired_leases()

    acquire(state, "n1")  # comes first in the log
    assert not state.transact([(path, "lease", lease)], [("delete", path)], 0.0)[0]
    assert state.expired_leases() == ()

    clock.now += TTL
    ((path, lease),) = state.expired_leases()
    assert state.transact([(path, "lease", lease)], [("delete", path)], 0.0)[0]
    assert acquire(state, "n2")


def test_renewal_is_not_a_visible_change() -> None:
    notifications: list[str] = []
    state = map_at(ManualClock(), notifications)
    acquire(state, "n1")
    index = state.entries["/leader"].index
    acquire(state, "n1")
    assert (notifications, state.entries["/leader"].index) == (["changed"], index)


def test_a_node_that_loads_a_dump_waits_a_whole_ttl() -> None:
    """The node cannot know when the lease was last renewed. Expiring it late is safe."""
    old = map_at(ManualClock())
    acquire(old, "n1")
    old.transact([], [("set", "/config", "{}", None, "n1")], 0.0)

    clock = ManualClock()
    clock.now = 5.0
    new = map_at(clock)
    new.load(old.dump())
    assert new.entries == old.entries
    clock.now += TTL - 0.1
    assert new.expired_leases() == ()
    clock.now += 0.1
    assert [path for path, _ in new.expired_leases()] == ["/leader"]


def test_loading_an_unchanged_dump_does_not_renew_leases() -> None:
    clock = ManualClock()
    state = map_at(clock)
    acquire(state, "n1")
    clock.now += TTL
    state.load(state.dump())
    assert len(state.expired_leases()) == 1


def test_a_prefix_is_deleted_with_its_leases() -> None:
    state = map_at(ManualClock())
    for path in ("/service/a/x", "/service/a/y", "/service/ab/x"):
        state.transact([], [("set", path, "1", TTL, "n1")], 0.0)
    state.transact([], [("delete_below", "/service/a/")], 0.0)
    assert list(state.entries) == ["/service/ab/x"]
    assert state.expired_leases() == ()


@given(
    st.lists(
        st.tuples(
            st.sampled_from(["n1", "n2", "n3"]),
            st.sampled_from(["take", "release", "wait", "end"]),
        )
    )
)
def test_nodes_that_apply_the_same_entries_have_the_same_state(
    steps: list[tuple[str, str]],
) -> None:
    clock, other_clock = ManualClock(), ManualClock()
    other_clock.now = 77.0
    one, other = map_at(clock), map_at(other_clock)
    for owner, step in steps:
        match step:
            case "wait":
                clock.now += TTL / 2
            case "take":
                assert acquire(one, owner) == acquire(other, owner)
            case "release":
                for state in (one, other):
                    condition = ("/leader", "value", owner)
                    state.transact([condition], [("delete", "/leader")], 0.0)
            case _:
                for path, lease in one.expired_leases():
                    for state in (one, other):
                        expiry_condition: Condition = (path, "lease", lease)
                        state.transact([expiry_condition], [("delete", path)], 0.0)
    assert one.dump() == other.dump()


class MaliciousPickle:
    def __reduce__(self) -> Any:
        return (os.system, ("touch /tmp/regnal-evil",))


def test_untrusted_pickle_runs_no_code() -> None:
    for protocol in range(6):
        with pytest.raises(pickle.UnpicklingError, match="system"):
            safe_pickle.loads(pickle.dumps(MaliciousPickle(), protocol))
    assert not Path("/tmp/regnal-evil").exists()


def test_protocol_messages_can_be_unpickled() -> None:
    from_peer = {
        "type": "append_entries",
        "entries": [(b"\x00\xff", 3, 1), (b"", 4, 1)],
        "nodes": {"a", "b"},
        "answer": (True, {"/a": ("1", 2, "n1"), "/b": None}),
        "at": 1.5,
    }
    assert safe_pickle.loads(pickle.dumps(from_peer, 2)) == from_peer


def log_of(*terms: int, first: int = 1) -> list[LogEntry]:
    return [(b"c", first + offset, term) for offset, term in enumerate(terms)]


@pytest.mark.parametrize(
    ("log", "previous", "sent", "next_previous", "next_sent"),
    [
        pytest.param(log_of(1, 1), 2, log_of(2, first=3), 2, [3], id="new"),
        pytest.param(log_of(1, 1), 2, [], 2, [], id="heartbeat"),
        pytest.param(log_of(1, 1, 2), 2, log_of(2, first=3), 3, [], id="again"),
        pytest.param(
            log_of(1, 1, 2), 2, log_of(2, 2, first=3), 3, [4], id="partly repeated"
        ),
        pytest.param(
            log_of(1, 2, 2, 2), 2, log_of(2, first=3), 4, [], id="beyond, same term"
        ),
        pytest.param(log_of(1, 1, 1), 2, log_of(2, first=3), 2, [3], id="conflict"),
        pytest.param(
            log_of(1, 1, 1, 1), 2, log_of(1, 2, first=3), 3, [4], id="later conflict"
        ),
        pytest.param(log_of(1, 1, 1), 2, [], 2, [], id="beyond, older term"),
        pytest.param(log_of(1, first=5), 2, log_of(1, first=3), 2, [3], id="compacted"),
        pytest.param(
            log_of(2, 2), 1, log_of(2, first=2), 1, [2], id="different history"
        ),
    ],
)
def test_matching_entries_are_not_removed_from_the_log(
    log: list[LogEntry],
    previous: int,
    sent: list[LogEntry],
    next_previous: int,
    next_sent: list[int],
) -> None:
    """Raft deletes only conflicting entries.

    The sender leads term 2. The entry before those it sends has term 1, or term 2 if
    the log says so.
    """
    before = next((entry[2] for entry in log if entry[1] == previous), 1)
    term_before = 1 if log == log_of(2, 2) else before
    message = {
        "type": "append_entries",
        "term": 2,
        "prevLogIdx": previous,
        "prevLogTerm": term_before,
        "entries": sent,
    }
    trimmed = without_known_entries(log, message)
    assert trimmed["prevLogIdx"] == next_previous
    assert [entry[1] for entry in trimmed["entries"]] == next_sent


def test_committed_entries_stay_in_the_log() -> None:
    """A new leader does not know this node's log length and sends few entries at first."""
    message = {"term": 2, "prevLogIdx": 1, "prevLogTerm": 1, "entries": []}
    trimmed = without_known_entries(log_of(1, 1, 1, 1), message, commit_index=3)
    assert trimmed["prevLogIdx"] == 3


def test_voter_settings_are_parsed(tmp_path: Path) -> None:
    settings = raft_settings(
        {
            "self_addr": "10.0.0.1:2222",
            "bind_addr": "0.0.0.0:2222",
            "partner_addrs": "10.0.0.2:2222, 10.0.0.1:2222 ,[::1]:2222",
            "data_dir": str(tmp_path / "deep" / "raft"),
            "password": 1234,
        },
        observer=False,
    )
    assert settings.self_addr == "10.0.0.1:2222"
    assert settings.partner_addrs == ("10.0.0.2:2222", "::1:2222")
    assert settings.journal_file == tmp_path / "deep" / "raft" / "10.0.0.1:2222.journal"
    assert (tmp_path / "deep" / "raft").is_dir()
    assert settings.password == "1234"
    assert "1234" not in repr(settings)


@pytest.mark.parametrize("min_timeout", [0.35, 1.3, 9.0])
def test_min_timeout_can_be_set_alone(min_timeout: float, tmp_path: Path) -> None:
    options = {
        "self_addr": "h:1",
        "data_dir": str(tmp_path),
        "min_timeout": min_timeout,
    }
    assert raft_settings(options, observer=False).timings.min_timeout == min_timeout


def test_observer_settings_are_parsed(tmp_path: Path) -> None:
    """DCS-RAFT-06: ctl treats the daemon's address as another partner."""
    options = {
        "self_addr": "10.0.0.1:2222",
        "partner_addrs": ["10.0.0.2:2222"],
        "data_dir": str(tmp_path / "raft"),
    }
    settings = raft_settings(options, observer=True)
    assert settings.self_addr is None
    assert settings.partner_addrs == ("10.0.0.1:2222", "10.0.0.2:2222")
    assert not (tmp_path / "raft").exists()


@pytest.mark.parametrize(
    ("options", "expected_text"),
    [
        pytest.param({}, "self_addr nor partner_addrs", id="nothing"),
        pytest.param({"self_addr": "host"}, "raft.self_addr: 'host'", id="no port"),
        pytest.param({"self_addr": "h:99999"}, "raft.self_addr", id="no such port"),
        pytest.param(
            {"self_addr": "h:1", "partner_addrs": 3}, "raft.partner_addrs", id="no list"
        ),
        pytest.param(
            {"self_addr": "h:1", "partner_addrs": ["h2"]},
            "raft.partner_addrs: 'h2'",
            id="partner without port",
        ),
        pytest.param(
            {"self_addr": "h:1", "min_timeout": "soon"}, "raft.min_timeout", id="text"
        ),
        pytest.param(
            {"self_addr": "h:1", "min_timeout": 0.2, "append_entries_period": 0.1},
            "raft.append_entries_period",
            id="too few heartbeats",
        ),
        pytest.param(
            {"self_addr": "h:1", "max_timeout": 0.5}, "raft.max_timeout", id="order"
        ),
        pytest.param(
            {"self_addr": "h:1", "data_dir": "/proc/nowhere"},
            "raft.data_dir: '/proc/nowhere': cannot be created",
            id="directory cannot be created",
        ),
        pytest.param(
            {"self_addr": "h:1", "data_dir": "/dev/null"}, "raft.data_dir", id="a file"
        ),
    ],
)
def test_invalid_setting_is_named_in_the_error(
    options: dict[str, Any], expected_text: str
) -> None:
    with pytest.raises(DCSMisconfigured) as raised:
        raft_settings({"data_dir": "/tmp", **options}, observer=False)
    assert expected_text in str(raised.value)


def test_journal_changes_are_durable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """DCS-RAFT-05: entries, the truncated log and votes are all flushed to disk."""
    file = str(tmp_path / "journal")
    journal = open_journal(file)
    flushed: list[int] = []
    monkeypatch.setattr(journal, "flush", lambda: flushed.append(len(journal)))
    for index in (1, 2, 3):
        journal.add(b"change", index, 1)
    assert flushed == [1, 2, 3]
    synced: list[int] = []
    monkeypatch.setattr("os.fsync", synced.append)
    journal.deleteEntriesTo(1)
    assert len(synced) == 2  # the file and its directory
    journal.setCurrentTerm(7, "node2")
    assert len(synced) == 4
    again = DurableJournal(file)
    assert (again.getCurrentTerm(), again.getVotedForNodeId()) == (7, "node2")
    assert [entry[1] for entry in again] == [2, 3]
    for each in (journal, again):
        each._destroy()


def open_journal(file, *indexes):
    use_durable_storage()
    journal = DurableJournal(str(file))
    for index in indexes:
        journal.add(b"change", index, 1)
    return journal


def indexes_in(file):
    journal = open_journal(file)
    journal._destroy()
    return [entry[1] for entry in journal]


def test_interrupted_log_truncation_loses_nothing(tmp_path, monkeypatch):
    file = tmp_path / "journal"
    journal = open_journal(file, 1, 2, 3)

    def full(*_):
        raise OSError("No space left on device")

    monkeypatch.setattr(journal, "add", full)
    with pytest.raises(DiskFailed):
        journal.deleteEntriesTo(1)
    journal._destroy()
    assert indexes_in(file) == [1, 2, 3]


def test_log_can_be_appended_to_after_truncation(tmp_path):
    journal = open_journal(tmp_path / "journal", 1, 2, 3)
    journal.deleteEntriesTo(1)
    journal.add(b"change", 4, 1)
    journal._destroy()
    assert indexes_in(tmp_path / "journal") == [2, 3, 4]


@pytest.mark.parametrize("missing", [4, 10, 30])
@pytest.mark.parametrize("filler", [b"", b"\0"], ids=["too short", "zeros"])
def test_entry_torn_by_a_power_failure_is_dropped(tmp_path, missing, filler):
    """DCS-RAFT-05: the file header reached the disk, but the 30-byte entry did not."""
    file = tmp_path / "journal"
    open_journal(file, 1, 2, 3)._destroy()
    file.write_bytes(file.read_bytes()[:-missing] + filler * missing)
    assert indexes_in(file) == [1, 2]


def test_idle_log_writes_nothing(tmp_path: Path) -> None:
    journal = DurableJournal(str(tmp_path / "journal"))
    journal.setRaftCommitIndex(5)
    journal.onOneSecondTimer()
    metadata = tmp_path / "journal.meta"
    metadata.unlink()
    journal.setRaftCommitIndex(5)
    journal.onOneSecondTimer()
    assert not metadata.exists()
    journal._destroy()
