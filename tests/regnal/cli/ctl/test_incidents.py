"""`incidents`, `ack` and `history --causes`, tested against fake members."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.cli.ctl.incidents import local_time
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.fake_member import FakeMember, ReceivedRequest, fake_members
from tests.servers.memory_dcs import MemoryDCS

NOT_A_LIST = (503, '{"state": "running"}')
"""Patroni's response to an unknown path."""


def incident_record(name: str = "reign-10", **fields: Any) -> dict[str, Any]:
    """Return a member's record of the end of n1's leadership term."""
    return {
        "name": name,
        "what": "reign_ended",
        "weight": "outage",
        "state": "open",
        "open": True,
        "member": "n1",
        "leader": "n2",
        "change": "automatic",
        "began": "2026-11-28T07:31:02.500000+00:00",
        "settled": "2026-11-28T07:31:30.000000+00:00",
        "text": "n2 holds the leader key, which n1 had",
        "includes": [],
        "acknowledged": None,
        "acknowledged_by": None,
        "comment": None,
        "cause": None,
        "root": None,
        "sentence": None,
        "outage": None,
        "author": None,
        "holds_failover_until": None,
        "bars_leadership": None,
        **fields,
    }


DIAGNOSIS: dict[str, Any] = {
    "cause": "postgres_killed",
    "root": "postgres_killed",
    "sentence": "PostgreSQL of n1 was killed",
    "outage": 0.514,
}


@pytest.fixture
def members() -> Iterator[dict[str, FakeMember]]:
    with fake_members("n1", "n2", "n3") as servers:
        yield servers


@pytest.fixture
def ctl(tmp_path: Path, members: dict[str, FakeMember]) -> Ctl:
    dcs = dcs_with(members, leader="n2")
    return Ctl(tmp_path, dcs)


def serve_incidents(member: FakeMember, *incidents: dict[str, Any]) -> None:
    member.responses["GET /incidents"] = (200, json.dumps(list(incidents)))


def serve_incidents_on_all(
    members: dict[str, FakeMember], *incidents: dict[str, Any]
) -> None:
    for member in members.values():
        serve_incidents(member, *incidents)


def test_an_incident_is_listed_once(ctl: Ctl, members: dict[str, FakeMember]) -> None:
    serve_incidents_on_all(members, incident_record())
    serve_incidents(
        members["n2"], incident_record(**DIAGNOSIS)
    )  # Only the leader has diagnosed it.
    result = ctl("incidents")
    assert result.exit_code == 0
    assert result.stderr == ""
    when = local_time("2026-11-28T07:31:02.500000+00:00")
    border, heading, _, row, _ = result.stdout.splitlines()
    assert border.startswith("+ Incidents: demo ---")
    assert cells(heading) == [
        "Name",
        "When",
        "What",
        "Cause",
        "Leader",
        "NoWrites",
        "State",
    ]
    assert cells(row) == [
        "reign-10",
        when.replace(" ", ""),
        "failover",
        "postgres_killed",
        "n1→n2",
        "0.51s",
        "open",
    ]


def cells(line: str) -> list[str]:
    """Return the cells of a table row, with spaces removed."""
    return [cell.replace(" ", "") for cell in line.strip("|").split("|")]


def test_machine_readable_formats_are_not_rounded(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    serve_incidents_on_all(members, incident_record(**DIAGNOSIS))
    (row,) = json.loads(ctl("incidents", "-f", "json").stdout)
    assert row["No Writes"] == 0.514
    assert row["When"] == "2026-11-28T07:31:02.500000+00:00"
    assert yaml.safe_load(ctl("incidents", "-f", "yaml").stdout) == [row]
    assert ctl("incidents", "-f", "tsv").stdout.splitlines()[1].split("\t")[0] == (
        "reign-10"
    )


@pytest.mark.parametrize(
    ("accuracy", "text"),
    [("at_most", "at most 0.51 s"), ("approximate", "about 1 s or less")],
)
def test_diagnosed_outage_is_shown_with_its_start_and_accuracy(
    ctl: Ctl, members: dict[str, FakeMember], accuracy: str, text: str
) -> None:
    """The lost leader's own record has the time at which its journal ended."""
    serve_incidents_on_all(members, incident_record())
    stopped = "2026-11-28T07:31:06.100000+00:00"
    diagnosis = {**DIAGNOSIS, "outage_began": stopped, "outage_accuracy": accuracy}
    serve_incidents(members["n2"], incident_record(**diagnosis))
    table = ctl("incidents").stdout
    assert local_time(stopped) in table
    assert text in table


def test_closed_incidents_are_shown_only_with_all(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    closed = incident_record(open=False, acknowledged_by="ann")
    planned = incident_record("reign-4", weight="notice", open=False, change="planned")
    serve_incidents_on_all(members, closed, planned)
    assert "reign" not in ctl("incidents").stdout
    rows = json.loads(ctl("incidents", "--all", "-f", "json").stdout)
    assert [(r["What"], r["State"]) for r in rows] == [
        ("failover", "acknowledged by ann"),
        ("planned change of leader", "settled"),
    ]


@pytest.mark.parametrize(
    ("fields", "state"),
    [
        ({}, "open"),
        ({"settled": None}, "going on, open"),
        ({"bars_leadership": "too often"}, "open, n1 must not lead"),
    ],
)
def test_state_column_shows_progress_and_leadership_ban(
    ctl: Ctl, members: dict[str, FakeMember], fields: dict[str, Any], state: str
) -> None:
    serve_incidents_on_all(members)
    serve_incidents(members["n1"], incident_record(**fields))
    (row,) = json.loads(ctl("incidents", "-f", "json").stdout)
    assert row["State"] == state


def test_state_names_members_on_which_the_incident_is_still_open(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    serve_incidents_on_all(members, incident_record(open=False, acknowledged_by="ann"))
    serve_incidents(members["n3"], incident_record())
    (row,) = json.loads(ctl("incidents", "-f", "json").stdout)
    assert row["State"] == "open on n3, acknowledged by ann"


def test_affected_members_record_takes_precedence(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    """Only the affected member knows that its daemon was asked to stop."""
    serve_incidents_on_all(members, incident_record())
    serve_incidents(
        members["n1"], incident_record(weight="notice", open=False, change="planned")
    )
    assert json.loads(ctl("incidents", "-f", "json").stdout) == []


@pytest.mark.parametrize(
    ("what", "text"),
    [
        ("primary_interrupted", "the primary on n1 went down"),
        ("store_outage", "n1 could not use the DCS"),
        ("comet", "comet"),
    ],
)
def test_other_incident_types_name_the_affected_member(
    ctl: Ctl, members: dict[str, FakeMember], what: str, text: str
) -> None:
    serve_incidents_on_all(members, incident_record(what=what))
    (row,) = json.loads(ctl("incidents", "-f", "json").stdout)
    assert (row["What"], row["Leader"]) == (text, "n2")


def test_one_dcs_outage_is_one_row(ctl: Ctl, members: dict[str, FakeMember]) -> None:
    for name, member in members.items():
        cause = "dcs_down" if name == "n2" else None
        record = incident_record(
            f"store-{name}", what="store_outage", member=name, cause=cause
        )
        serve_incidents(member, record)
    (row,) = [line for line in ctl("incidents").stdout.splitlines() if "store-" in line]
    assert all(text in row for text in ("store-n1", "store-n2", "store-n3", "dcs_down"))
    assert len(json.loads(ctl("incidents", "-f", "json").stdout)) == 3


def test_members_that_return_no_incident_list_are_named(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    serve_incidents_on_all(members, incident_record())
    members["n1"].responses["GET /incidents"] = NOT_A_LIST
    members["n3"].close()
    result = ctl("incidents")
    assert result.exit_code == 0
    assert "reign-10" in result.stdout
    assert "could not get the incidents of n1: it records no incidents" in result.stderr
    assert "could not get the incidents of n3: no response from" in result.stderr


def test_a_former_leader_without_a_member_key_is_named_until_it_is_retired(
    ctl, members
):
    ctl.store.put("status", json.dumps({"optime": 1, "roster": [{"name": "n0"}]}))
    serve_incidents_on_all(
        members, incident_record(), incident_record("reign-4", member="n0")
    )
    assert ctl("incidents").stderr == (
        "Warning: n0 is not in the cluster, so incidents that only it recorded are missing\n"
    )
    ctl.store.put("config", json.dumps({"retired_members": ["n0"]}))
    listed = ctl("incidents")
    assert (listed.stderr, "reign-4" in listed.stdout) == ("", True)


def test_incidents_fails_if_no_member_returns_a_list(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    for member in members.values():
        member.responses["GET /incidents"] = NOT_A_LIST
    result = ctl("incidents")
    assert result.exit_code == 1
    assert "could not get the incidents from any member" in result.stderr


# Acknowledgement.


def serve_ack_response(
    member: FakeMember, *acknowledged: str, unknown: tuple[str, ...] = ()
) -> None:
    body = {"acknowledged": list(acknowledged), "unknown": list(unknown)}
    status = 200 if acknowledged or not unknown else 404
    member.responses["POST /incidents"] = (status, json.dumps(body))


def test_ack_is_sent_to_every_member(ctl: Ctl, members: dict[str, FakeMember]) -> None:
    for name in ("n1", "n2"):
        serve_ack_response(members[name], "reign-10")
    serve_ack_response(members["n3"], unknown=("reign-10",))  # it joined later
    result = ctl("ack", "reign-10", "-m", "power cut")
    assert result.stdout == "Success: reign-10 is acknowledged on n1, n2\n"
    assert result.exit_code == 0
    body = {"acknowledge": ["reign-10"], "comment": "power cut"}
    for member in members.values():
        assert member.requests == [ReceivedRequest("POST", "/incidents", body)]


def test_ack_all_requests_acknowledgement_of_every_incident(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    for member in members.values():
        serve_ack_response(member)
    result = ctl("ack", "--all", "--cluster", "demo")
    assert result.stdout == "Nothing to acknowledge\n"
    assert members["n1"].requests == [
        ReceivedRequest("POST", "/incidents", {"acknowledge": "all"})
    ]


def test_ack_reports_an_unknown_incident(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    for member in members.values():
        serve_ack_response(member, "reign-10", unknown=("x",))
    assert ctl("ack", "reign-10", "x").stdout.splitlines() == [
        "Success: reign-10 is acknowledged on n1, n2, n3",
        "Failed: no member knows an incident x",
    ]


def test_ack_names_members_that_did_not_acknowledge(
    ctl: Ctl, members: dict[str, FakeMember]
) -> None:
    serve_ack_response(members["n1"], "reign-10")
    members["n2"].responses["POST /incidents"] = (401, "no auth header received")
    members["n3"].close()
    result = ctl("ack", "reign-10")
    assert result.exit_code == 1
    success = "Success: reign-10 is acknowledged on n1"
    assert success in result.stdout
    assert "member n2, status code=401, (no auth header received)" in result.stdout
    assert "Failed: acknowledge for member n3" in result.stdout
    assert "No response from: n3" in result.stderr


@pytest.mark.parametrize("arguments", [(), ("reign-10", "--all")])
def test_ack_requires_either_names_or_all(ctl: Ctl, arguments: tuple[str, ...]) -> None:
    assert ctl("ack", *arguments).exit_code == 2


# The history.

HISTORY = json.dumps(
    [
        [1, 100, "no recovery target specified", "2026-11-28T07:31:05+00:00", "n2"],
        [2, 200, "no recovery target specified", "2026-11-28T09:00:00+00:00", "n3"],
        [3, 300, "no recovery target specified", "2026-11-29T07:31:05+00:00", "n2"],
        [4, 400, "no recovery target specified"],
    ]
)


@pytest.fixture
def with_history(tmp_path: Path, members: dict[str, FakeMember]) -> Ctl:
    dcs: MemoryDCS = dcs_with(members, leader="n2")
    dcs.put("history", HISTORY)
    return Ctl(tmp_path, dcs)


def test_history_causes_shows_cause_author_and_outage(
    with_history: Ctl, members: dict[str, FakeMember]
) -> None:
    switchover = incident_record(
        "reign-33",
        member="n2",
        leader="n3",
        began="2026-11-28T08:59:59+00:00",
        settled="2026-11-28T09:00:10+00:00",
        cause="switchover",
        author="ann",
        outage=0.3,
    )
    serve_incidents_on_all(members, switchover, incident_record(**DIAGNOSIS))
    rows = json.loads(with_history("history", "--causes", "-f", "json").stdout)
    assert [(r.get("Cause"), r.get("By"), r.get("Outage")) for r in rows] == [
        ("postgres_killed", None, 0.514),
        ("switchover", "ann", 0.3),
        (None, None, None),  # A failover on another day.
        (None, None, None),
    ]
    pretty = with_history("history", "--causes").stdout
    assert "| switchover      | ann | 0.30 s |" in pretty
    assert "| postgres_killed |     | 0.51 s |" in pretty


def test_history_without_causes_queries_no_member(
    with_history: Ctl, members: dict[str, FakeMember]
) -> None:
    assert "Cause" not in with_history("history").stdout
    assert members["n1"].requests == []


def test_commit_wait_of_an_older_diagnosis_is_added_to_its_outage(ctl, members):
    serve_incidents_on_all(members, incident_record(**DIAGNOSIS, commit_wait=1.15))
    assert "at most 1.66 s" in ctl("incidents").stdout


@pytest.mark.parametrize(
    ("cause", "root", "shown"),
    [
        ("host_lost", "host_lost", "probably host_lost"),
        ("no_eligible_candidate", "host_lost", "no_eligible_candidate"),
        ("unknown", "unknown", "unknown"),
    ],
)
def test_probable_cause_is_marked_in_tables(with_history, members, cause, root, shown):
    diagnosis = {**DIAGNOSIS, "cause": cause, "root": root, "is_sure": False}
    serve_incidents_on_all(members, incident_record(**diagnosis))
    for command in (["incidents"], ["history", "--causes"]):
        assert f"| {shown} " in with_history(*command).stdout
        rows = json.loads(with_history(*command, "-f", "json").stdout)
        assert rows[0]["Cause"] == cause


def test_terms_that_ended_in_one_outage_share_a_row(ctl, members):
    diagnosis = {**DIAGNOSIS, "outage_began": "2026-11-28T07:31:06.100000+00:00"}
    records = [incident_record(name, **diagnosis) for name in ("reign-4", "reign-9")]
    serve_incidents_on_all(members, *records)
    (row,) = [line for line in ctl("incidents").stdout.splitlines() if "reign-" in line]
    assert {"reign-4", "reign-9"} <= set(row.split())


def test_certain_diagnosis_replaces_a_probable_one(ctl, members):
    probable = {
        **DIAGNOSIS,
        "cause": "host_lost",
        "root": "host_lost",
        "is_sure": False,
    }
    serve_incidents_on_all(members, incident_record(**probable))
    serve_incidents(members["n3"], incident_record(**DIAGNOSIS))
    assert "| postgres_killed " in ctl("incidents").stdout


def test_former_leader_that_missed_its_successor_does_not_name_it(
    with_history, members
):
    """n1 returned after n2 had handed over to n3."""
    serve_incidents_on_all(members, incident_record(**DIAGNOSIS))
    returned = incident_record(leader="n3", settled="2026-11-28T09:30:00+00:00")
    serve_incidents(members["n1"], returned)
    assert "n1 → n2" in with_history("incidents").stdout
    rows = json.loads(with_history("history", "--causes", "-f", "json").stdout)
    assert [row.get("Cause") for row in rows[:2]] == ["postgres_killed", None]


def test_later_leader_does_not_replace_the_first_successor(ctl, members):
    serve_incidents_on_all(members, incident_record(leader="n1", change="none"))
    later = incident_record(leader="n3", settled="2026-11-28T15:00:00+00:00")
    serve_incidents(members["n3"], later)
    shown = ctl("incidents").stdout
    assert "the leader key was lost" in shown
    assert "→" not in shown


def test_terms_that_lead_back_to_the_first_leader_are_no_failover(ctl, members):
    diagnosis = {**DIAGNOSIS, "outage_began": "2026-11-28T07:31:02+00:00"}
    away = incident_record("reign-4", leader="n3")
    back = incident_record(member="n3", leader="n1", began="2026-11-28T07:31:04+00:00")
    serve_incidents_on_all(members, back | diagnosis, away | diagnosis)
    (row,) = [line for line in ctl("incidents").stdout.splitlines() if "reign-" in line]
    cells = {cell.strip() for cell in row.split("|")}
    assert {"the leader key was lost", "n1"} <= cells


@pytest.mark.parametrize("options", [(), ("--all",)])
def test_failed_handover_is_one_failover_from_the_last_primary(ctl, members, options):
    diagnosis = {**DIAGNOSIS, "outage_began": "2026-11-28T07:31:02+00:00"}
    handover = incident_record(
        "reign-4", weight="notice", open=False, change="planned", leader="n3"
    )
    failover = incident_record(member="n3", began="2026-11-28T07:31:04+00:00")
    serve_incidents_on_all(members, failover | diagnosis, handover | diagnosis)
    lines = ctl("incidents", *options).stdout.splitlines()
    (row,) = [line for line in lines if "reign-" in line]
    cells = {cell.strip() for cell in row.split("|")}
    assert {"reign-10", "failover", "n1 → n2", "open"} <= cells


@pytest.mark.parametrize("witness", ["n2", "n3"])
def test_failover_remains_manual_when_the_former_leader_returns(ctl, members, witness):
    serve_incidents_on_all(members)
    serve_incidents(members["n1"], incident_record())
    serve_incidents(members[witness], incident_record(change="manual"))
    assert "| manual failover " in ctl("incidents").stdout


def test_diagnosis_of_the_successor_is_preferred_to_an_equal_one(ctl, members):
    serve_incidents_on_all(members, incident_record(cause="host_lost"))
    serve_incidents(members["n2"], incident_record(cause="manual_failover"))
    assert "| manual_failover " in ctl("incidents").stdout
