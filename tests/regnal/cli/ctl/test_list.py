"""`list`, `topology`, `history` and `show-config`, compared with the real patronictl.

For several clusters, tests/data/patronictl contains the DCS keys and the output of
patronictl 4.1.5.
"""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from regnal.messages.reasons import because
from tests.regnal.cli.ctl.runs import Ctl, dcs_with
from tests.servers.memory_dcs import MemoryDCS

DATA = Path(__file__).parents[3] / "data" / "patronictl"

CLUSTERS = (
    "plain",
    "busy",
    "initializing",
    "leaderless",
    "nobody",
    "old-members",
    "quorum",
    "standby-cluster",
)
COMMANDS = {
    "list.txt": ("list",),
    "list-e.txt": ("list", "-e"),
    "list.tsv": ("list", "--format", "tsv"),
    "list.json": ("list", "-f", "json"),
    "list.yaml": ("list", "-f", "yaml"),
    "topology.txt": ("topology",),
    "history.txt": ("history",),
    "history.tsv": ("history", "-f", "tsv"),
    "history.json": ("history", "-f", "json"),
    "history.yaml": ("history", "-f", "yml"),
    "show-config.txt": ("show-config",),
}
INTENTIONAL_DIFFERENCES = {
    ("busy", "list.tsv"),  # Patroni breaks the row at a multi-line cell.
}


def keys_of(cluster: str) -> dict[str, str]:
    keys = json.loads((DATA / cluster / "keys.json").read_text())
    assert isinstance(keys, dict)
    return keys


@pytest.mark.parametrize("file", COMMANDS)
@pytest.mark.parametrize("cluster", CLUSTERS)
def test_output_matches_patronictl(cluster: str, file: str, tmp_path: Path) -> None:
    if (cluster, file) in INTENTIONAL_DIFFERENCES:
        pytest.skip("intentional difference, covered by another test")
    ctl = Ctl(tmp_path, MemoryDCS(keys_of(cluster)))

    result = ctl(*COMMANDS[file], program="patronictl")

    assert result.stdout == (DATA / cluster / file).read_text()
    assert result.stderr == ""
    assert result.exit_code == 0


def test_member_problem_is_shown_below_the_table(tmp_path: Path) -> None:
    """RWD-16, ELEC-07: JSON output has the problem in the member's row."""
    keys = keys_of("plain")
    key = next(key for key in keys if "members/" in key)
    name, reason = key.rpartition("/")[2], "timeline diverged; reinitialize this member"
    keys[key] = json.dumps({**json.loads(keys[key]), "trouble": reason})
    ctl = Ctl(tmp_path, MemoryDCS(keys))

    assert ctl("list", program="patronictl").stdout.endswith(f"+\n {name}: {reason}\n")
    (row,) = (r for r in json.loads(ctl("list", "-f", "json").stdout) if "Trouble" in r)
    assert (row["Member"], row["Trouble"]) == (name, reason)


def test_second_primary_in_a_pause_is_shown(tmp_path: Path) -> None:
    second = {"role": "primary", "state": "running", "pause": True}
    ctl = Ctl(tmp_path, dcs_with({"n1": None, "n2": None}, leader="n2", n1=second))
    assert " n1: runs as a second primary; when the pause ends" in ctl("list").stdout


@pytest.mark.parametrize(("leader", "is_waiting"), [(None, True), ("n2", False)])
def test_empty_member_is_shown_to_wait_for_a_leader(
    tmp_path: Path, leader: str | None, is_waiting: bool
) -> None:
    empty = {"role": "uninitialized", "state": "stopped"}
    ctl = Ctl(tmp_path, dcs_with({"n1": None, "n2": None}, leader=leader, n1=empty))

    line = " n1: has no data and waits for a running leader to clone\n"
    assert (line in ctl("list").stdout) == is_waiting


EARLY_TAKEOVER = {"synchronous_mode": "quorum", "takeover_after": 2}


def test_stopped_leader_is_shown_to_delay_the_failover(tmp_path: Path) -> None:
    stopped = {"state": "stopped", "hlc": "x"}
    dcs = dcs_with({"n1": None, "n2": None}, config=EARLY_TAKEOVER, n1=stopped)

    output = Ctl(tmp_path, dcs)("list").stdout

    assert "the other members wait up to ttl for the key to expire" in output
    assert "not before the lease expires: the state of n1 is stopped" in output


def test_leader_without_a_member_key_is_not_taken_for_patroni(tmp_path: Path) -> None:
    dcs = dcs_with({"n2": None}, leader="n1", config=EARLY_TAKEOVER)

    assert "expires: n1 has no member key\n" in Ctl(tmp_path, dcs)("list").stdout


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_replaced_leader_is_not_listed_as_running(
    tmp_path: Path, is_paused: bool
) -> None:
    """During a pause, a primary without the leader key can really be running."""
    former = {"role": "primary", "xlog_location": 83886408, "pause": is_paused}
    ctl = Ctl(tmp_path, dcs_with({"n1": None, "n2": None}, leader="n2", n1=former))

    row, _ = json.loads(ctl("list", "-f", "json").stdout)

    assert row["State"] == ("running" if is_paused else "unknown")
    assert ("Replay Lag" in row) == is_paused
    assert ("\n n1: its status is stale" in ctl("topology").stdout) != is_paused


@pytest.mark.parametrize(
    ("standby", "is_marked"),
    [
        ({"replication_state": None}, True),
        ({"replication_state": "in archive recovery"}, True),
        ({"replication_state": "streaming"}, False),
        ({"replication_state": None, "timeline": 1}, False),
        (
            {
                "trouble": str(
                    because("REPLICATION_REFUSED", upstream="n1", error="x")
                ),
                "replication_state": None,
            },
            False,
        ),
    ],
)
def test_leader_from_which_no_standby_streams_may_have_failed(
    tmp_path: Path, standby: dict[str, object], is_marked: bool
) -> None:
    dcs = dcs_with(
        {"n1": None, "n2": None},
        leader="n1",
        n1={"timeline": 2},
        n2={"timeline": 2, "xlog_location": 83886408, **standby},
    )
    output = Ctl(tmp_path, dcs)("list").stdout
    assert ("\n n1: no standby streams from it" in output) == is_marked


def test_age_of_a_stale_status_is_not_presented_as_the_time_of_the_failure(
    tmp_path: Path,
) -> None:
    written = datetime.now(UTC) - timedelta(seconds=60)
    former = {"role": "primary", "hlc": f"{written:%Y-%m-%dT%H:%M:%S.%f}Z+0/n1"}
    ctl = Ctl(tmp_path, dcs_with({"n1": None, "n2": None}, leader="n2", n1=former))
    assert " s apart from WAL positions)" in ctl("list").stdout


@pytest.mark.parametrize(("ago", "is_named"), [(60, True), (1, False)])
def test_a_standby_that_does_not_stream_is_named(
    tmp_path: Path, ago: int, is_named: bool
) -> None:
    """WAIT-13: for example, when its password is missing or its connection is rejected.
    It is not reported while it is still connecting, as after a switchover.
    """
    changed = datetime.now(UTC) - timedelta(seconds=ago)
    keys = keys_of("plain")
    for key in [key for key in keys if "members/" in key]:
        shown = json.loads(keys[key])
        if shown["role"] == "replica":
            del shown["replication_state"]
            hlc = f"{changed:%Y-%m-%dT%H:%M:%S.%f}Z+0/n1"
            keys[key] = json.dumps({**shown, "hlc": hlc})
    text = Ctl(tmp_path, MemoryDCS(keys))("list").stdout
    assert ("does not stream from any member" in text) == is_named


def test_a_standby_without_an_lsn_is_not_said_to_have_stopped_streaming(
    tmp_path: Path,
) -> None:
    keys = keys_of("plain")
    unknown = ("replication_state", "xlog_location", "receive_lsn", "replay_lsn")
    for key in [key for key in keys if "members/" in key]:
        shown = json.loads(keys[key])
        if shown["role"] == "replica":
            shown["hlc"] = "2020-01-01T00:00:00.000000Z+0/n1"
            keys[key] = json.dumps({k: v for k, v in shown.items() if k not in unknown})
    text = Ctl(tmp_path, MemoryDCS(keys))("list").stdout
    assert "has not reported its replication status" in text
    assert "does not stream" not in text


def test_logical_slots_at_risk_are_shown_below_the_table(
    tmp_path: Path,
) -> None:
    """P-SLOT-22: JSON output lists any such slots in the member's row."""
    keys = keys_of("plain")
    members = [key for key in keys if "members/" in key]
    for key in members:
        at_risk = {"cdc": "it is not copied yet"}
        keys[key] = json.dumps({**json.loads(keys[key]), "slots_at_risk": at_risk})
    ctl = Ctl(tmp_path, MemoryDCS(keys))

    text = ctl("list").stdout
    for name in (key.rpartition("/")[2] for key in members):
        when = "any failover" if name == keys["leader"] else f"a failover to {name}"
        line = f" Logical slot cdc would not survive {when}: it is not copied yet\n"
        assert line in text
    rows = json.loads(ctl("list", "-f", "json").stdout)
    assert all(row["Slots at risk"] == at_risk for row in rows)


@pytest.mark.parametrize(
    ("after", "expected_text", "row"),
    [
        (2, "after the leader is unresponsive for 2 s", {"Takeover after": 2}),
        (None, "not before the lease expires: so", {"No takeover": "so"}),
        (2, "not before the lease expires: so", {"No takeover": "so"}),
    ],
)
def test_takeover_status_is_shown_below_the_table(
    tmp_path: Path, after: int | None, expected_text: str, row: dict[str, object]
) -> None:
    """TAKE-10: shown only if takeover_after is configured."""
    keys = keys_of("quorum")
    member = f"members/{keys['leader']}"
    shown = {**json.loads(keys[member]), "hlc": "x"}
    keys[member] = json.dumps({**shown, "no_takeover": row.get("No takeover")})
    keys["sync"] = json.dumps({**json.loads(keys["sync"]), "takeover_after": after})
    before = Ctl(tmp_path, MemoryDCS(keys))("list").stdout
    assert "Takeover" not in before
    keys["config"] = json.dumps({**json.loads(keys["config"]), "takeover_after": 2})
    ctl = Ctl(tmp_path, MemoryDCS(keys))

    assert ctl("list").stdout.startswith(f"{before} Takeover: {expected_text}\n")
    leader = json.loads(ctl("list", "-f", "json").stdout)[0]
    assert {name: leader[name] for name in leader if "akeover" in name} == row


def test_overdue_takeover_is_not_ruled_out(tmp_path: Path) -> None:
    """TAKE-10: a standby that is slow to stop its WAL receiver can still take over."""
    keys = keys_of("quorum")
    sync = json.loads(keys["sync"])
    standby = sync["sync_standby"].split(",")[0]
    silent = because("LEADER_SILENT", member=standby, leader=keys["leader"])
    for key, added in (
        ("config", {"takeover_after": 2}),
        ("sync", {"takeover_after": 2}),
        (f"members/{standby}", {"hlc": "x", "trouble": str(silent)}),
    ):
        keys[key] = json.dumps({**json.loads(keys[key]), **added})

    output = Ctl(tmp_path, MemoryDCS(keys))("list").stdout

    assert " Takeover: overdue, and may have to wait for the lease: " in output
    assert "not before" not in output


def test_site_column_precedes_the_member_column(tmp_path: Path) -> None:
    """P-CFG-36: a member without a site has an empty cell."""
    keys = keys_of("plain")
    members = sorted(key for key in keys if "members/" in key)
    keys[members[0]] = json.dumps({**json.loads(keys[members[0]]), "site": "east"})
    ctl = Ctl(tmp_path, MemoryDCS(keys))

    head, *rows = ctl("list", "-f", "tsv").stdout.splitlines()
    assert head.split("\t")[:3] == ["Cluster", "Site", "Member"]
    assert [row.split("\t")[1] for row in rows] == ["east"] + [""] * (len(rows) - 1)


@pytest.mark.parametrize(
    ("tags", "is_shown"),
    [
        ({"nofailover": False, "failover_priority": 1}, False),
        ({"nofailover": False, "failover_priority": 0}, True),
        ({"nofailover": True}, True),
    ],
)
def test_only_patronictl_shows_tags_with_their_default_value(tmp_path, tags, is_shown):
    ctl = Ctl(tmp_path, dcs_with({"n1": None, "n2": None}, n1={"tags": tags}))
    assert ("nofailover" in ctl("list").stdout) == is_shown
    assert "nofailover" in ctl("list", program="patronictl").stdout
