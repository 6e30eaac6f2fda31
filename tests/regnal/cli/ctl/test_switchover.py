"""`switchover` and `failover`: prompts, requests, responses and the fallback to the
DCS.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.fake_member import FakeMember, ReceivedRequest, fake_members

Members = dict[str, FakeMember]
UNPARSABLE = (
    "Unable to parse scheduled timestamp (bogus). "
    "It should be in an unambiguous format (e.g. ISO 8601)"
)
SUCCESS = (200, 'Successfully switched over to "n2"')
UNREACHABLE = "http://127.0.0.1:1/patroni"


@pytest.fixture
def members(monkeypatch: pytest.MonkeyPatch) -> Iterator[Members]:
    # These members only accept requests. test_exit_status.py covers the outcome.
    monkeypatch.setattr(
        "regnal.cli.ctl.switchover._wait_for_successor", lambda *_: True
    )
    with fake_members("n1", "n2", "n3") as servers:
        servers["n1"].responses["POST /switchover"] = SUCCESS
        servers["n1"].responses["POST /failover"] = (
            200,
            'Successfully failed over to "n2"',
        )
        yield servers


def sync_of(*standbys: str) -> str:
    return json.dumps({"leader": "n1", "sync_standby": ",".join(standbys), "quorum": 0})


def posted(member: FakeMember) -> list[ReceivedRequest]:
    return [one for one in member.requests if one.method == "POST"]


def test_forced_switchover_does_not_prompt(tmp_path: Path, members: Members) -> None:
    """CTL-11, CTL-03: the cluster name comes from the configuration."""
    result = Ctl(tmp_path, dcs_with(members))("switchover", "--force")

    assert result.exit_code == 0
    assert result.stdout.startswith("Current cluster topology\n+ Cluster: demo ")
    assert 'Successfully switched over to "n2"\n+ Cluster: demo ' in result.stdout
    assert posted(members["n1"]) == [
        ReceivedRequest("POST", "/switchover", {"leader": "n1"})
    ]


def test_a_switchover_to_a_site_names_its_best_member(
    tmp_path: Path, members: Members
) -> None:
    dcs = dcs_with(
        members,
        n2={"site": "west", "xlog_location": 800},
        n3={"site": "west", "xlog_location": 900},
    )

    done = Ctl(tmp_path, dcs)("switchover", "--site", "west", "--force")
    rejected = Ctl(tmp_path, dcs)("switchover", "--site", "east", "--force")

    assert done.exit_code == 0
    assert posted(members["n1"]) == [
        ReceivedRequest("POST", "/switchover", {"leader": "n1", "candidate": "n3"})
    ]
    assert "no member at site east can become the leader (known sites: west)" in (
        rejected.stderr
    )


def test_switchover_prompts_for_missing_arguments(
    tmp_path: Path, members: Members
) -> None:
    """CTL-11, CTL-13: the leader and members tagged nofailover are not candidates."""
    dcs = dcs_with(members, n3={"tags": {"nofailover": True}})

    result = Ctl(tmp_path, dcs)("switchover", typed="\nn2\n\ny\n")

    assert "Primary [n1]: \nCandidate ['n2'] []: n2\nWhen should the" in result.stdout
    assert (
        " )  [now]: \nAre you sure you want to switchover cluster demo, "
        in result.stdout
    )
    assert "demoting current leader n1? [y/N]: y\n" in result.stdout
    assert posted(members["n1"])[0].body == {"leader": "n1", "candidate": "n2"}


@pytest.mark.parametrize(
    ("arguments", "typed", "error"),
    [
        (["--leader", "n2"], "", "Member n2 is not the leader of cluster demo"),
        (["--primary", "n2"], "", "Member n2 is not the leader of cluster demo"),
        (["--master", "n2"], "", "Member n2 is not the leader of cluster demo"),
        (
            ["--candidate", "n1", "--force"],
            "",
            "Member n1 is already the leader of cluster demo",
        ),
        (
            ["--candidate", "n9", "--force"],
            "",
            "Member n9 does not exist in cluster demo or is tagged as nofailover",
        ),
        (
            ["--scheduled", "bogus", "--force"],
            "",
            UNPARSABLE,
        ),
        ([], "n1\nn2\nnow\nn\n", "Aborting switchover"),
        ([], "n1\nn2\n2030-01-01T10:00Z\nn\n", "Aborting scheduled switchover"),
    ],
)
def test_invalid_switchover_is_rejected_before_any_request(
    tmp_path: Path, members: Members, arguments: list[str], typed: str, error: str
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("switchover", *arguments, typed=typed)

    assert (result.exit_code, result.stderr) == (1, f"Error: {error}\n")
    assert posted(members["n1"]) == []


def test_end_of_input_at_a_prompt_aborts(tmp_path: Path, members: Members) -> None:
    result = Ctl(tmp_path, dcs_with(members))("switchover", typed="")

    assert (result.exit_code, result.stderr) == (1, "Aborted!\n")
    assert posted(members["n1"]) == []


def test_a_scheduled_switchover_names_the_time(
    tmp_path: Path, members: Members
) -> None:
    members["n1"].responses["POST /switchover"] = (202, "Switchover scheduled")
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl(
        "switchover",
        "--leader=n1",
        "--candidate=n2",
        "--scheduled=2030-01-01T10:00+03:00",
        typed="y\n",
    )

    assert (
        "Are you sure you want to schedule switchover of cluster demo at "
        "2030-01-01T10:00:00+03:00, demoting current leader n1? [y/N]: y\n"
    ) in result.stdout
    assert "Switchover scheduled\n" in result.stdout
    assert posted(members["n1"])[0].body == {
        "leader": "n1",
        "candidate": "n2",
        "scheduled_at": "2030-01-01T10:00:00+03:00",
    }


def test_switchover_cannot_be_scheduled_while_paused(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members, config={"pause": True}))

    result = ctl("switchover", "--force", "--scheduled", "2030-01-01T10:00")

    assert result.stderr.startswith("'2030-01-01T10:00' is read as 2030-01-01 10:00:00")
    assert result.stderr.endswith(
        "Error: Can't schedule switchover in the paused state\n"
    )
    arguments = ("switchover", "--force", "--scheduled", "2030-01-01T10:00")
    assert ctl(*arguments, program="patronictl").stderr.startswith("Error: Can't")
    assert " Maintenance mode: on\n" in result.stdout


def test_a_cluster_without_leader_has_no_switchover(
    tmp_path: Path, members: Members
) -> None:
    result = Ctl(tmp_path, dcs_with(members, leader=None))("switchover", "--force")

    assert (result.exit_code, result.stderr) == (
        1,
        "Error: This cluster has no leader\n",
    )


def test_a_cluster_without_members_has_no_candidate(tmp_path: Path) -> None:
    result = Ctl(tmp_path, dcs_with({}, leader=None))("failover", typed="n2\n")

    assert result.stderr == "Error: No candidates found to failover to\n"


def test_switchover_falls_back_to_the_failover_endpoint_of_old_daemons(
    tmp_path: Path, members: Members
) -> None:
    members["n1"].responses["POST /switchover"] = (501, "Unsupported method")

    result = Ctl(tmp_path, dcs_with(members))("switchover", "--force")

    assert [one.path for one in posted(members["n1"])] == ["/switchover", "/failover"]
    assert 'Successfully failed over to "n2"' in result.stdout


@pytest.mark.parametrize(
    ("response", "line"),
    [
        ((412, "no good"), "Switchover failed, details: 412, no good\n"),
        (
            (503, "Switchover status unknown"),
            "Switchover result unknown, details: 503, Switchover status unknown\n",
        ),
    ],
)
def test_failed_switchover_sets_the_exit_status(
    tmp_path: Path, members: Members, response: tuple[int, str], line: str
) -> None:
    """P-CTL-15: when invoked as patronictl, it uses patronictl's exit status."""
    members["n1"].responses["POST /switchover"] = response
    ctl = Ctl(tmp_path, dcs_with(members))

    for program, status in (("regnalctl", 1), ("patronictl", 0)):
        result = ctl("switchover", "--force", program=program)
        assert result.exit_code == status
        assert result.stdout.endswith(line)


def test_failed_switchover_names_the_current_leader(
    tmp_path: Path, members: Members
) -> None:
    members["n1"].responses["POST /switchover"] = (503, "Switchover failed")
    ctl = Ctl(tmp_path, dcs_with(members, n1={"hlc": "1"}))

    assert ctl("switchover", "--force").stderr == (
        "Hint: the leader is now n1. To look for the reason, run `regnalctl explain`.\n"
    )
    assert ctl("switchover", "--force", program="patronictl").stderr == ""


def test_a_failover_needs_a_candidate(tmp_path: Path, members: Members) -> None:
    result = Ctl(tmp_path, dcs_with(members))("failover", "--force")

    assert result.exit_code == 1
    assert result.stderr == (
        "Error: Failover could be performed only to a specific candidate\n"
    )


def test_failover_offers_all_members_except_the_leader(
    tmp_path: Path, members: Members
) -> None:
    result = Ctl(tmp_path, dcs_with(members))("failover", typed="n3\ny\n")

    assert "\nCandidate ['n2', 'n3'] []: n3\nAre you sure" in result.stdout
    assert posted(members["n1"]) == [
        ReceivedRequest("POST", "/failover", {"candidate": "n3"})
    ]


def test_failover_without_a_leader_is_sent_to_the_candidate(
    tmp_path: Path, members: Members
) -> None:
    members["n2"].responses["POST /failover"] = (200, "ok")
    ctl = Ctl(tmp_path, dcs_with(members, leader=None))

    result = ctl("failover", "--candidate", "n2", typed="y\n")

    assert "Are you sure you want to failover cluster demo? [y/N]: y\n" in result.stdout
    assert posted(members["n2"]) == [
        ReceivedRequest("POST", "/failover", {"candidate": "n2"})
    ]


def test_failover_is_aborted_if_a_leader_was_elected_during_the_prompt(
    tmp_path: Path, members: Members
) -> None:
    dcs = dcs_with(members, leader=None)
    dcs.meanwhile = lambda: dcs.put("leader", "n3")

    result = Ctl(tmp_path, dcs)("failover", "--candidate", "n2", typed="y\n")

    assert result.exit_code == 1
    assert "n3 has become the leader" in result.stderr
    assert not any(posted(one) for one in members.values())


ASYNCHRONOUS = "Are you sure you want to failover to the asynchronous node n3? [y/N]: "


@pytest.mark.parametrize(
    ("mode", "sync", "is_requested"),
    [
        (True, sync_of("n2"), True),
        ("quorum", sync_of("n2"), True),
        (True, sync_of("N3"), False),
        (False, sync_of("n2"), False),
        (True, '{"leader":null}', False),
    ],
)
def test_failover_to_an_asynchronous_member_requires_confirmation(
    tmp_path: Path, members: Members, mode: object, sync: str, is_requested: bool
) -> None:
    """P-CTL-14: only if the sync key is not empty and does not list the candidate."""
    dcs = dcs_with(members, config={"synchronous_mode": mode})
    dcs.put("sync", sync)

    result = Ctl(tmp_path, dcs)("failover", "--candidate", "n3", typed="y\ny\n")

    assert (ASYNCHRONOUS in result.stdout) == is_requested
    assert result.exit_code == 0


def test_a_failover_from_a_named_leader_is_a_switchover(
    tmp_path: Path, members: Members
) -> None:
    ctl = Ctl(tmp_path, dcs_with(members))

    result = ctl("failover", "--master", "n1", "--candidate", "n2", "--force")

    assert "switchover" in result.stderr
    assert [one.path for one in posted(members["n1"])] == ["/switchover"]


@pytest.mark.parametrize(
    ("arguments", "written"),
    [
        (["switchover", "--candidate=n2"], {"leader": "n1", "member": "n2"}),
        (["switchover"], {"leader": "n1"}),
        (
            ["switchover", "--scheduled=2030-01-01T10:00+03:00"],
            {"leader": "n1", "scheduled_at": "2030-01-01T10:00:00+03:00"},
        ),
        (["failover", "--candidate=n3"], {"member": "n3"}),
    ],
)
def test_request_is_written_to_the_dcs_if_the_api_is_unreachable(
    tmp_path: Path, members: Members, arguments: list[str], written: dict[str, str]
) -> None:
    dcs = dcs_with(members, n1={"api_url": UNREACHABLE})

    result = Ctl(tmp_path, dcs)(*arguments, "--force")

    line = f"Could not {arguments[0]} using Patroni api, falling back to DCS\n"
    assert line in result.stdout
    assert "Connection refused" in result.stderr
    assert json.loads(dcs.value("failover") or "") == written
    assert result.exit_code == 0


def test_concurrent_failover_request_is_not_overwritten(
    tmp_path: Path, members: Members
) -> None:
    """CTL-14: a request written since the key was read is preserved."""
    dcs = dcs_with(members, n1={"api_url": UNREACHABLE})
    dcs.put("failover", '{"member":"n2"}')
    dcs.meanwhile = lambda: dcs.put("failover", '{"member":"n3"}')

    result = Ctl(tmp_path, dcs)("failover", "--candidate", "n2", "--force")

    assert result.exit_code == 1
    assert "changed concurrently" in result.stderr
    assert dcs.value("failover") == '{"member":"n3"}'
