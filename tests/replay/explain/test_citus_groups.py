"""Journals of Citus groups, made from one recorded switchover. All groups have the same member
names and incident IDs.
"""

import json
import threading
from functools import cache
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from regnal.cli.main import regnal
from regnal.events.translate import KINDS
from regnal.messages.base import Message, kind_of
from regnal.messages.citus import (
    CitusHoldEnded,
    CitusNodeChanged,
    CitusNotice,
    CitusNoticePosted,
    CitusWritesHeld,
    CoordinatorNotified,
    NodeAddress,
    NodeDisconnected,
    NotifyCoordinator,
)
from regnal.messages.postgres import StopPostgres
from regnal.messages.reasons import because
from regnal.replay.evidence.history_builder import EVENT_TYPES, STATE_MESSAGES
from regnal.replay.evidence.wall_clock import parse_wall_time
from regnal.replay.explain.report import Story
from regnal.runtime.explain_process import Explainer, ExplainRequest
from tests.replay.explain.excerpts import (
    Record,
    investigate,
    recording,
    write_journal,
)

pytestmark = pytest.mark.heavy

RECORDING = "db97242/switchover_rest"
OLD, NEW = NodeAddress(host="old", port=1), NodeAddress(host="new", port=1)

NEEDED_TYPES = {*EVENT_TYPES, *KINDS, *map(kind_of, STATE_MESSAGES)}

Timed = tuple[float, Message]
"""A message, with its time in seconds after the start of the outage."""


@cache
def switchover() -> Story:
    reports = investigate(recording(RECORDING))[1]
    return next(one for one in reports if one.kind == "leader_changed")


def reaction(group: int = 1, delay: float = 0.0) -> list[Timed]:
    ready = because("CITUS_PRIMARY_READY", member="pg9")
    steps = [
        (-0.1, CitusWritesHeld(group=group, leader="pg1", limit=30)),
        (1.0, NodeDisconnected(address=OLD, count=3)),
        (1.5, CitusNodeChanged(group=group, role="primary", old=OLD, new=NEW)),
        (1.5, CitusHoldEnded(group=group, seconds=1.7, reason=ready)),
    ]
    return [(at + delay, message) for at, message in steps]


def write_group(root: Path, group: int, messages: list[Timed] | None = None) -> None:
    """Write the former leader's journal, with `messages`, and that of the new leader."""
    report = switchover()
    assert report.outage is not None
    for member in (report.former, report.leader or ""):
        records = [
            {**one, "group": group} if one["kind"] == "start" else one
            for one in recording(RECORDING)[member]
            if _is_needed(one)
        ]
        start = records[0]
        zero = report.outage.since - parse_wall_time(start["wall"]) + start["at"]
        for at, message in (messages or ()) if member == report.former else ():
            index = sum(one["at"] <= zero + at for one in records)
            records.insert(index, _record(message, zero + at, records[index - 1]))
        write_journal(root / f"{group}-{member}", records)


def _is_needed(record: Record) -> bool:
    """Return False for the routine records, which would only make the tests slow."""
    if record["kind"] == "step":
        return bool(record["actor"] == "election" and record.get("said"))
    return record["kind"] != "message" or record["type"] in NEEDED_TYPES


def _record(message: Message, at: float, previous: Record) -> Record:
    data = message.model_dump(mode="json", exclude={"kind"})
    kind = kind_of(type(message))
    return {
        "hlc": previous["hlc"],
        "at": at,
        "kind": "message",
        "id": f"x/1/{round(at * 1000)}",
    } | {
        "from": "citus",
        "type": kind,
        "v": 1,
        "data": data,
    }


def run(*arguments: object) -> Result:
    return CliRunner().invoke(regnal, list(map(str, arguments)))


def explain(root: Path, *options: str) -> Any:
    result = run("explain", root, "-f", "json", *options)
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


@pytest.mark.slow
def test_groups_are_explained_separately(tmp_path: Path) -> None:
    write_group(tmp_path, 1)
    write_group(tmp_path, 2)
    name = switchover().name
    listed = explain(tmp_path, "--list")
    assert [one["group"] for one in listed if one["name"] == name] == [1, 2]
    assert (
        f"specify 1/{name} or 2/{name}" in run("explain", tmp_path, "-i", name).output
    )
    report = explain(tmp_path, "-i", f"2/{name}")
    assert report["group"] == 2
    assert "TWO_PRIMARIES" not in {one["code"] for one in report["troubles"]}
    assert "coordinator's journal is missing" in report["coordinator"]["sentence"]


def test_the_report_of_a_worker_has_the_reaction_to_it_only(tmp_path: Path) -> None:
    other = [one for one in reaction(2) if not isinstance(one[1], NodeDisconnected)]
    write_group(tmp_path, 0, [*reaction(), *other])
    write_group(tmp_path, 1)
    found = explain(tmp_path, "--group", "1")["coordinator"]
    verbs = [step["text"].split()[0] for step in found["steps"]]
    assert verbs == ["began", "closed", "moved", "ended"]
    assert found["blocked_seconds"] == pytest.approx(1.7, abs=0.01)
    text = run("explain", tmp_path, "--group", "1").stdout
    assert "group 1 (worker)" in text
    assert "could not write to group 1 for 1.70 s" in text


@pytest.mark.parametrize("count", [0, 1])
def test_no_duration_is_given_without_a_changed_row(tmp_path: Path, count: int) -> None:
    write_group(tmp_path, 0, reaction()[:count])
    write_group(tmp_path, 1)
    found = explain(tmp_path, "--group", "1")["coordinator"]
    assert found["blocked_seconds"] is None
    assert "unknown" in found["sentence"]


def test_a_notice_corrects_the_clock_of_the_coordinator(tmp_path: Path) -> None:
    former = switchover().former
    notice = CitusNotice(
        type="before_demote", group=1, leader=former, timeout=30, cooldown=10
    )
    posted = CitusNoticePosted.model_validate(
        {
            "request": "1",
            "caller": dict.fromkeys(("address", "username", "user_agent"), "x"),
            "notice": notice,
        }
    )
    sent = CoordinatorNotified(
        type="before_demote", coordinator=former, error=None, took=0.1
    )
    write_group(tmp_path, 0, [(-4.2, posted), *reaction(delay=-4)])
    write_group(tmp_path, 1, [(-0.1, sent)])
    found = explain(tmp_path, "--group", "1")["coordinator"]
    assert found["blocked_seconds"] == pytest.approx(1.7, abs=0.01)
    assert "at least 4.0 s behind" in found["notes"][-1]


def test_other_commands_use_one_group(tmp_path: Path) -> None:
    write_group(tmp_path, 1)
    write_group(tmp_path, 2)
    assert "only Citus group 1 is used" in run("replay", "state", tmp_path).output
    absent = run("explain", tmp_path, "--group", "3")
    assert absent.exit_code == 2
    assert "no journal of Citus group 3; groups found: 1, 2" in absent.output


def test_events_of_groups_have_different_keys_and_traces(tmp_path: Path) -> None:
    write_group(tmp_path, 0, reaction())
    write_group(tmp_path, 1)
    lines = run("events", tmp_path, "--json").stdout.splitlines()
    events = [json.loads(line) for line in lines]
    done = [one for one in events if one["type"] == "regnal.switchover.completed.v1"]
    assert sorted(one["citusgroup"] for one in done) == [0, 1]
    assert len({one["source"] for one in done}) == 2
    assert len({one["traceparent"] for one in done}) == 2
    citus = {one["type"]: one["data"] for one in events if ".citus." in one["type"]}
    assert citus["regnal.citus.node_changed.v1"]["address"] == "new:1"
    assert citus["regnal.citus.hold_started.v1"]["limit_seconds"] == 30
    assert citus["regnal.citus.hold_ended.v1"]["is_primary_ready"]


def test_traces_name_the_group(tmp_path: Path) -> None:
    write_group(tmp_path, 1)
    output = run("trace", "export", tmp_path).stdout
    assert "regnal.citus.group" in output
    assert f"{switchover().scope}/1" in output


def test_a_worker_explains_with_the_journals_of_the_coordinator(tmp_path: Path) -> None:
    explainer = Explainer(tmp_path, program=("echo",))
    explainer.set_citus_worker(2, lambda: ["http://coordinator:8008"])
    request = ExplainRequest("latest", "json", None, with_coordinator=True)
    arguments = explainer.explain(request, threading.Event()).output.decode().split()
    assert {"--group=2", "http://coordinator:8008"} <= set(arguments)


def test_outage_of_a_worker_begins_when_the_coordinator_has_responded(tmp_path):
    """The primary still accepts writes while it waits for the hold."""
    notice = CitusNotice(
        type="before_demote", group=1, leader="pg1", timeout=30, cooldown=10
    )
    stop = StopPostgres(
        mode="fast",
        checkpoint_first=False,
        timeout=60,
        notice=NotifyCoordinator(notice=notice, wait=15),
    )
    responded = CoordinatorNotified(
        type="before_demote", coordinator="c1", error=None, took=0.05
    )
    write_group(tmp_path, 1, [(-0.2, stop), (-0.1, responded)])
    since = explain(tmp_path)["outage"]["since"]
    assert since == pytest.approx(switchover().outage.since - 0.1, abs=0.01)
