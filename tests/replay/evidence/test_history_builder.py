"""The information that a member's history extracts from its journal."""

import json

import pytest

from regnal.journal.reader import JournalRecord
from regnal.messages.base import Message
from regnal.messages.lease import LeaseUnconfirmed, RenewLeader
from regnal.messages.postgres import (
    BackendCrashSurvived,
    PostgresStopped,
    PostmasterExited,
)
from regnal.replay.evidence.history_builder import HistoryBuilder
from regnal.replay.evidence.record_scan import ScannedRecord
from regnal.replay.evidence.sanitize import sanitize_message
from tests.actors.builders import cluster_observed, phase, primary, renewed
from tests.actors.operator_model import control


class TrackedJournal:
    """A helper that feeds messages to a `HistoryBuilder` in order."""

    def __init__(self) -> None:
        self.tracker = HistoryBuilder()
        self._number = 0

    def append(self, at: float, message: Message, cause: str | None = None) -> str:
        """Feed one message to the history builder and return its ID."""
        self._number += 1
        identifier = f"pg1/1/{self._number}"
        data = message.model_dump(mode="json")
        fields = {"id": identifier, "cause": cause, "type": data["kind"], "data": data}
        record = JournalRecord(self._number, "message", json.dumps(fields).encode())
        self.tracker.process(ScannedRecord(record, at, 1, message))
        return identifier

    def renew(self, at: float, took: float) -> None:
        request_id = self.append(
            at, RenewLeader(member="pg1", ttl=30.0, deadline=at + 10)
        )
        self.append(at + took, renewed(until=at + 30), cause=request_id)

    @property
    def postgres(self) -> list[tuple[float, str]]:
        changes = self.tracker.finish().changes_of("postgres")
        return [(change.when.at, change.state) for change in changes]

    @property
    def marks(self) -> list[str]:
        return [mark.kind for mark in self.tracker.finish().events]


def test_primary_accepts_no_writes_during_its_own_crash_restart() -> None:
    """The supervisor still considers it the primary."""
    journal = TrackedJournal()
    journal.append(5.0, phase("primary", state="running"))
    journal.append(50.0, primary(process="starting", in_recovery=None))
    journal.append(50.0, phase("primary", state="starting"))
    journal.append(52.0, primary())
    assert journal.postgres == [(5.0, "primary"), (50.0, "starting"), (52.0, "primary")]


@pytest.mark.parametrize("process", ["unresponsive", "starting"])
def test_backend_crash_is_recorded_once_whatever_the_poll_saw(process: str) -> None:
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100))
    journal.append(50.0, primary(postmaster_pid=100, process=process))
    journal.append(50.25, BackendCrashSurvived(lasted=0.25, oom_killed=True))
    journal.append(50.25, primary(postmaster_pid=100))
    assert journal.postgres == [
        (5.0, "primary"),
        (50.0, "starting"),
        (50.25, "primary"),
    ]
    (crash,) = journal.tracker.finish().events
    assert (crash.kind, crash.data["oom_killed"]) == ("backend_crashed", True)


def exited(pid: int) -> PostmasterExited:
    return PostmasterExited(
        pid=pid, exit_status=None, signal=9, expected=False, control=None
    )


def test_late_observation_of_an_exited_postmaster_is_ignored() -> None:
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100))
    journal.append(50.0, exited(100))
    journal.append(50.002, primary(postmaster_pid=100, process="unresponsive"))
    assert journal.postgres == [(5.0, "primary"), (50.0, "absent")]


def test_late_observation_of_a_stopped_postmaster_is_ignored():
    """The stop can be reported before the exit."""
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100))
    journal.append(50.0, PostgresStopped(control=control("shut down")))
    journal.append(50.0, phase("stopped", "stopping"))
    journal.append(50.1, primary(postmaster_pid=100, process="unresponsive"))
    assert journal.postgres == [(5.0, "primary"), (50.0, "absent")]


def test_late_exit_of_a_former_postmaster_does_not_end_the_current_primary() -> None:
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100))
    journal.append(50.0, primary(postmaster_pid=200))
    journal.append(51.0, exited(100))
    journal.append(90.0, exited(200))
    assert journal.postgres == [(5.0, "primary"), (90.0, "absent")]


def test_unknown_fields_of_a_newer_version_are_ignored() -> None:
    current = cluster_observed("pg1")
    data = current.model_dump(mode="json")
    data["view"]["leader"]["term"] = 7
    assert sanitize_message("cluster_observed", data) == (current, 0)
    assert data["view"]["leader"]["term"] == 7


def test_invalid_field_is_dropped_without_affecting_the_others() -> None:
    data = primary(waiting_commits=3).model_dump(mode="json")
    data["status"]["waiting_commits"] = "many"
    assert sanitize_message("postgres_observed", data) == (primary(), 1)


def test_prompt_renewals_leave_no_mark() -> None:
    journal = TrackedJournal()
    journal.renew(10.0, took=0.1)
    journal.renew(20.0, took=0.2)
    assert journal.marks == []


def test_recovery_from_a_dcs_problem_is_marked_once() -> None:
    journal = TrackedJournal()
    journal.renew(10.0, took=3.0)
    journal.renew(20.0, took=0.1)
    journal.renew(30.0, took=0.1)
    journal.append(45.0, LeaseUnconfirmed(action="renew", error="timed out"))
    journal.renew(46.0, took=0.1)
    journal.renew(56.0, took=0.1)
    assert journal.marks == [
        "slow_renewal",
        "prompt_renewal",
        "lease_unconfirmed",
        "prompt_renewal",
    ]


def test_recovering_server_that_stops_responding_is_no_primary_again() -> None:
    """Its status still has the role from before the crash."""
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100))
    for at, process in enumerate(("starting", "unresponsive", "starting"), 50):
        journal.append(at, primary(postmaster_pid=100, process=process))
    assert journal.postgres == [(5.0, "primary"), (50, "starting")]


@pytest.mark.parametrize(
    "crash",
    [
        primary(postmaster_pid=100, process="starting", full_disk="/pgdata"),
        BackendCrashSurvived(lasted=0.2, oom_killed=False),
    ],
)
def test_backend_crash_names_the_disk_that_was_full(crash: Message) -> None:
    journal = TrackedJournal()
    journal.append(5.0, primary(postmaster_pid=100, full_disk="/pgdata"))
    journal.append(50.0, crash)
    events = journal.tracker.finish().events
    assert [
        one.content.full_disk for one in events if one.kind == "backend_crashed"
    ] == ["/pgdata"]
