"""Short excerpts get a true answer (LOGS-03, LOGS-07)."""

import json
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from regnal.replay.rendering.html.page import render_html
from regnal.replay.rendering.text import render_text
from tests.replay.logs.pasted import (
    FOLLOWS,
    LEADS,
    OFFLINE,
    PROMOTES,
    clock,
    log,
    reports,
)

UNREACHED = "Request failed to ash: GET http://ash:8008/patroni"
LOST_KEY = """failed to update leader lock
    {0} Demoting self (immediate-nolock)"""

EXCERPTS = {
    "demotion alone": (
        f"5 {OFFLINE}",
        "leader_cut_off_from_dcs probable",
        "writes stopped at 10:00:05",
    ),
    "DCS without a leader": (
        """5 get_cluster
        consul.base.ConsulException: 500 No cluster leader
        6 Error communicating with DCS
        8 demoted self because DCS is not accessible and i was a leader""",
        "dcs_down probable",
        "it had no leader",
    ),
    "Patroni 1.6": (
        """0-20 Lock owner: ash; I am ash
        0.1-21 no action.  i am the leader with the lock
        30 Lock owner: ash; I am ash
        38 Request to server https://192.0.2.1 failed: ReadTimeoutError()
        40 failed to update leader lock
        41 demoted self because failed to update leader lock in DCS
        43 promoted self to leader because i had the session lock""",
        "leader_cut_off_from_dcs probable",
        "unavailable for 3.00 s",
    ),
    "renewal fails": (
        f"0-20 {LEADS}\n30 Lock owner: ash; I am ash\n39 {LOST_KEY.format(39)}",
        "lease_not_renewed probable",
        "demotion 9 s after",
    ),
    "key vanishes": (
        f"0-20 {LEADS}\n22 demoting self because I do not have the lock and I was a leader",
        "dcs_key_deleted probable",
        "renewed it in time",
    ),
    "stall": (
        f"0-20 {LEADS}\n75 Lock owner: ash; I am ash\n75.2 {LOST_KEY.format(75.3)}",
        "daemon_stalled probable",
        "nothing for 55 s from 10:00:20.000",
    ),
    "query hangs": (
        f"""0-20 {LEADS}
        30 Lock owner: ash; I am ash
        95 Exception when called state_handler.last_operation()
        95.2 {LOST_KEY.format(95.3)}""",
        "postgres_frozen probable",
        "as early as 10:00:30.000",
    ),
    "PostgreSQL dies": (
        """3 Postgresql is not running.
        3.1 Lock owner: ash; I am ash
        Database cluster state: in production
        3.2 starting as readonly because i had the session lock
        6 promoted self to leader because i had the session lock""",
        "postgres_crashed probable",
        "ash resumed",
    ),
    "PostgreSQL is stopped": (
        f"""0-20 {LEADS}
        30 Postgresql is not running.
        Database cluster state: shut down
        30.2 starting primary after failure""",
        "postgres_stopped_by_hand probable",
        "no log from that time shows that writes resumed",
    ),
    "host is down for long": (
        f"""0-20 {LEADS}
        1500 No PostgreSQL configuration items changed, nothing to reload.
        1501 doing crash recovery in a single user mode
        1505 {PROMOTES}""",
        "host_lost probable",
        "at most 1485.00 s",
    ),
    "backend crash": (
        """4 LOG:  00000: server process (PID 9) was terminated by signal 11: Segmentation fault
        5 LOG:  00000: database system was interrupted; last known up at 2025-03-04 09:58:00 UTC
        8 LOG:  00000: database system is ready to accept connections""",
        "backend_crashed shown",
        "for 4.00 s",
    ),
    "crash of a server of unknown role": (
        "4 PANIC:  could not flush dirty data: Input/output error",
        "backend_crashed probable",
        "the logs do not show whether pasted was the primary",
    ),
    "empty data directory": (
        """1 Lock owner: ash; I am ash
        2 released leader key voluntarily as data dir empty and currently leader
        12-52 Lock owner: ; I am ash
        12.1-53 waiting for leader to bootstrap""",
        "data_directory_lost shown",
        "at least",
    ),
    "all replicas lag": (
        """0-60 Lock owner: None; I am fir
        0.1-61 My wal position exceeds maximum replication lag
        0.2-61 following a different leader because i am not the healthiest node""",
        "no_eligible_candidate unknown",
        "The cluster has no leader: fir does not compete for the leader key: it lags",
    ),
    "promotion hangs": (
        f"0-20 {FOLLOWS}\n30 {PROMOTES}\n31-331 updated leader lock during promote",
        "promotion_goes_on probable",
        "at least 301.00 s",
    ),
    "promotion is given up": (
        f"""0-20 {FOLLOWS}\n30 {PROMOTES}\n31-331 updated leader lock during promote
        335 removed leader lock because postgres is not running as primary""",
        "promotion_goes_on probable",
        "it no longer held the leader key at 10:05:35",
    ),
    "PostgreSQL outranks Patroni": (
        f"""0-30 {FOLLOWS}
        4 FATAL:  could not receive data from WAL stream: server closed the connection
        31 {PROMOTES}
        41-121 no action. I am (fir), the leader with the lock
        100 LOG:  received promote request
        101 LOG:  database system is ready to accept connections""",
        "host_lost probable",
        "for 97.00 s",
    ),
    "shutdown hangs": (
        f"""0-20 {LEADS}
        22 switchover: demoting myself
        30-90 updated leader lock during switchover: demote""",
        "switchover shown",
        "had not stopped after 68 s",
    ),
    "request after the leader was lost": (
        f"""0-20 {FOLLOWS}
        30-90 My wal position exceeds maximum replication lag
        95 received failover request with leader=None candidate=fir scheduled_at=None
        96 {PROMOTES}""",
        "no_eligible_candidate probable",
        "host of ash",
    ),
    "survivor is reset": (
        f"0-20 {FOLLOWS}\n23 {UNREACHED} (Connection reset by peer)\n24 {PROMOTES}",
        "leader_shut_down probable",
        "do not show when writes stopped",
    ),
    "survivor gets no response": (
        f"23 {UNREACHED} (Read timed out. (read timeout=2))\n24 {PROMOTES}",
        "daemon_frozen probable",
        "daemon of ash",
    ),
    "survivor cannot resolve the name": (
        f"23 {UNREACHED} ([Errno -2] Name or service not known)\n24 {PROMOTES}",
        "host_lost probable",
        "resolve its name",
    ),
    "old leader returns after a crash": (
        """1 No PostgreSQL configuration items changed, nothing to reload.
        2 Lock owner: fir; I am ash
        3 doing crash recovery in a single user mode""",
        "host_lost probable",
        "fir held the leader key",
    ),
    "crash recovery under another leader": (
        """1 Lock owner: fir; I am ash
        1.1 Postgresql is not running.
        1.2 doing crash recovery in a single user mode""",
        "unknown unknown",
        "do not show why ash stopped",
    ),
    "crash recovery with the leader key": (
        f"""0 {FOLLOWS}
        110-410 Lock owner: ash; I am ash
        110.1-411 updated leader lock during doing crash recovery in a single user mode""",
        "postgres_crashed probable",
        "crash recovery in single-user mode",
    ),
    "old leader rejoins without crash recovery": (
        f"""0-20 {LEADS}
        80 No PostgreSQL configuration items changed, nothing to reload.
        81 Lock owner: fir; I am ash
        82 postmaster pid=9""",
        "leader_shut_down probable",
        "fir held the leader key",
    ),
    "DCS refuses connections": (
        f"4 Request to server http://e1:2379 failed: {'x' * 400} Connection refused\n5 {OFFLINE}",
        "dcs_down probable",
        "refused the connection",
    ),
    "log ends before the new daemon finds PostgreSQL": (
        f"""0-20 {LEADS}
        80 No PostgreSQL configuration items changed, nothing to reload.
        85 LOG:  database system was interrupted; last known up at 2025-03-04 09:58:00 UTC""",
        "host_lost probable",
        "no log from that time shows that writes resumed",
    ),
    "old leader finds another": (
        """1 Lock owner: fir; I am ash
        1.1 demoting self because i do not have the lock and i was a leader""",
        "lease_not_renewed probable",
        "no longer had the leader key; fir held the leader key",
    ),
    "aftermath of a demotion": (
        "1 Lock owner: ash; I am ash\n1.1 updated leader lock during starting after demotion",
        "unknown unknown",
        "do not show why ash stopped",
    ),
    "demotion without a reason": (
        f"0-20 {LEADS}\n25 Demoting self (immediate)\n26 Leader key released",
        "unknown unknown",
        "do not show why ash stopped",
    ),
    "start times out": (
        """1 Lock owner: ash; I am ash
        1.1 Demoting self because primary startup is taking too long
        1.2 Demoting self (immediate)
        2 Leader key released""",
        "start_goes_on shown",
        "did not start within primary_start_timeout",
    ),
    "reason follows the demotion": (
        "1 Demoting self (immediate)\n4 stopped PostgreSQL because of startup timeout",
        "start_goes_on shown",
        "did not start within primary_start_timeout",
    ),
    "failover after a crash": (
        f"""0-20 {LEADS}
        25 Demoting self (immediate)
        26 stopped PostgreSQL to fail over after a crash""",
        "postgres_crashed probable",
        "gave up the leader key",
    ),
    "Patroni 2.1.0": (
        f"0-20 no action. I am a secondary (fir) and following a leader (ash)\n31 {PROMOTES}",
        "host_lost probable",
        "ash was lost; fir took over",
    ),
    "lines omitted during an outage": (
        f"0 {OFFLINE}\n400-420 Lock owner: None; I am ash",
        "leader_cut_off_from_dcs probable",
        "at least 20.00 s",
    ),
    "promotion alone": (f"24 {PROMOTES}", "unknown unknown", "the former leader"),
    "rejected switchover": (
        f"0-30 {LEADS}\n12 manual failover: no healthy members found, failover is not possible",
        "request_refused shown",
        "no failover",
    ),
    "replica without the DCS": (
        f"0-20 {FOLLOWS}\n35 Error communicating with DCS",
        "member_cut_off_from_dcs probable",
        "do not show whether the leader changed",
    ),
    "replica does not start": (
        "1 Lock owner: ash; I am fir\n2 failed to start postgres",
        "replica_failed probable",
        "fir",
    ),
}


@pytest.mark.parametrize("name", EXCERPTS)
def test_excerpt_is_explained(name: str, tmp_path: Path) -> None:
    script, verdict, text = EXCERPTS[name]
    (report,) = reports(tmp_path, pasted=log(script))
    assert f"{report.verdict.cause} {report.verdict.certainty}" == verdict
    assert text in report.verdict.sentence
    assert report.steps
    assert report.verdict.certainty == "shown" or report.verdict.missing


@pytest.mark.parametrize(
    "script",
    [
        f"0-90 {LEADS}",
        f"0-90 {FOLLOWS}",
        f"0-20 {LEADS}\n5000-5020 {LEADS}",
        f"0 Lock owner: None; I am ash\n1 initialized a new cluster\n5-25 {LEADS}",
    ],
)
def test_healthy_log_has_no_incident(script: str, tmp_path: Path) -> None:
    assert reports(tmp_path, pasted=log(script)) == []


@pytest.mark.parametrize(
    ("line", "cause", "remedy"),
    [
        (
            (
                "FATAL:  could not receive data from WAL stream: ERROR:  requested WAL "
                "segment 000000020000000100000081 has already been removed"
            ),
            "replica_failed",
            "no longer has the WAL",
        ),
        (
            (
                "FATAL:  could not connect to the primary server: FATAL:  password "
                'authentication failed for user "replicator"'
            ),
            "replica_failed",
            "replication password",
        ),
        (
            (
                'FATAL:  could not start WAL streaming: ERROR:  replication slot "fir" '
                "does not exist"
            ),
            "replica_failed",
            "PostgreSQL log of fir",
        ),
        (
            "running pg_rewind from ash\n6 pg_rewind exit code=1",
            "replica_failed",
            "that pg_rewind printed",
        ),
        ("running pg_rewind from ash", "replica_rebuilt", "otherwise check"),
    ],
)
def test_trouble_of_a_replica_is_attributed_to_it(
    line: str, cause: str, remedy: str, tmp_path: Path
) -> None:
    (report,) = reports(tmp_path, fir=log(f"0 {FOLLOWS}\n5 {line}"))
    text = render_text(report, width=200)
    assert report.verdict.cause == cause
    assert remedy in text
    assert "was rebuilt" not in text


def test_unknown_duration_is_not_printed_as_a_number(tmp_path: Path) -> None:
    (report,) = reports(tmp_path, fir=log(f"0-20 {FOLLOWS}\n24 {PROMOTES}"))
    assert report.outage is None
    assert not re.search(r"\d s\b", render_text(report, width=100))
    assert "writes were not interrupted" not in render_html(report, is_full=False)


def test_lines_without_timestamps_are_explained_without_times(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path, pasted=f"INFO: {LEADS}\nINFO: {OFFLINE}\nINFO: {PROMOTES}\n"
    )
    assert report.verdict.cause == "leader_cut_off_from_dcs"
    assert not re.search(r"\d\d:\d\d|\d s\b", render_text(report, width=100))
    assert "leader_cut_off_from_dcs" in render_html(report, is_full=True)


def syslog(text: str, hours: int = 0) -> str:
    """Prefix each line as syslog does on a host that is `hours` ahead of the daemon."""
    return "".join(
        f"Mar 04 {10 + hours}{line[13:19]} ash patroni[5]: {line}\n"
        for line in text.splitlines()
    )


@pytest.mark.parametrize("hours", [0, 2])
@pytest.mark.parametrize(
    ("line", "verdict"),
    [
        (
            "systemd[1]: Stopping Runners to orchestrate a high-availability PostgreSQL...",
            "leader_shut_down shown",
        ),
        (
            "systemd[1]: patroni.service: Main process exited, code=killed, status=9/KILL",
            "daemon_killed shown",
        ),
        (
            "kernel: [81.5] Out of memory: Killed process 7 (postgres) total-vm:9kB",
            "postgres_oom_killed probable",
        ),
        ("systemd[1]: Stopping Daily apt download activities...", "host_lost probable"),
    ],
)
def test_lines_of_systemd_and_the_kernel_are_evidence(
    line: str, verdict: str, hours: int, tmp_path: Path
) -> None:
    own = f"{syslog(log(f'0-20 {LEADS}'), hours)}Mar 04 {10 + hours}:00:26 ash {line}\n"
    (report,) = reports(tmp_path, ash=own, fir=log(f"0-20 {FOLLOWS}\n28 {PROMOTES}"))
    assert f"{report.verdict.cause} {report.verdict.certainty}" == verdict


def test_late_demotion_warns_of_two_primaries(tmp_path: Path) -> None:
    (report,) = reports(
        tmp_path,
        ash=log(
            "200 Lock owner: fir; I am ash\n200.1 Demoting self (immediate-nolock)"
        ),
        fir=log(
            f"0-20 {FOLLOWS}\n28 {PROMOTES}\n30-300 no action. I am (fir), the leader with the lock"
        ),
    )
    assert (report.former, report.leader, report.outage) == ("ash", "fir", None)
    assert "TWO_PRIMARIES" in {one.code for one in report.troubles}


def test_repeated_promotions_of_one_member_shift_no_clock(tmp_path: Path) -> None:
    scripts = {"ash": "", "fir": ""}
    for at, old, new in ((5, "ash", "fir"), (65, "fir", "ash"), (125, "ash", "fir")):
        scripts[old] += f"""{at - 5} no action. I am ({old}), the leader with the lock
            {at} switchover: demoting myself
            {at + 3}-{at + 45} no action. I am ({old}), a secondary, and following a leader ({new})
            """
        scripts[new] += f"{at + 2} {PROMOTES}\n"
    found = reports(tmp_path, **{name: log(text) for name, text in scripts.items()})
    assert [one.outage and one.outage.seconds for one in found] == [2.0] * 3
    assert "CLOCK_SKEW" not in {one.code for one in found[0].troubles}


def as_json(line: str) -> str:
    return json.dumps({"asctime": line[:23], "levelname": "INFO", "message": line[30:]})


def each(rewrite: Callable[[str], str]) -> Callable[[str], str]:
    return lambda text: "".join(f"{rewrite(line)}\n" for line in text.splitlines())


FORMS: dict[str, Callable[[str], str | bytes]] = {
    "JSON in the journal": each(
        lambda s: f"Mar 04 {s[11:19]} ash patroni[5]: {as_json(s)}"
    ),
    "JSON with kubectl": each(lambda s: f"{s[:10]}T{s[11:19]}.000000001Z {as_json(s)}"),
    "JSON with compose": each(lambda s: f"ash-1  | {as_json(s)}"),
    "Markdown quotation": each(lambda s: f"> {s}"),
    "stern": each(lambda s: f"ash-0 postgres {s}"),
    "German journal": each(lambda s: f"Mär 04 {s[11:19]} ash patroni@14-main[5]: {s}"),
    "table of a web page": each(lambda s: f"x | ERROR | {s.replace(' ', '   ')}"),
    "indented": each(lambda s: f"    {s}  "),
    "colored": each(lambda s: f"\x1b[32mash |\x1b[0m {s}"),
    "collector's severity": each(lambda s: f"{s[:10]}T{s[11:19]}Z | ERROR | {s}"),
    "doubled": each(
        lambda s: (
            f"Mar 04 {s[11:19]} ash patroni[5]: INFO:patroni.ha:{s[30:]}\n{syslog(s)}"
        )
    ),
    "Kibana, latest first": lambda text: "".join(
        f"Mar 4, 2025 @ {s[11:19]}.{s[20:23]}\t{s[30:]}\n"
        for s in reversed(text.splitlines())
    ),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "CR": lambda text: text.replace("\n", "\r"),
    "NUL bytes": lambda text: "\0" * 5000 + text,
}

DEMOTION = log(f"0-20 {LEADS}\n35 {OFFLINE}\n42 {PROMOTES}\n50 {LEADS}")


@pytest.mark.parametrize("name", FORMS)
def test_form_does_not_change_the_report(name: str, tmp_path: Path) -> None:
    (report,) = reports(tmp_path, pasted=FORMS[name](DEMOTION))
    assert (report.name, report.former) == (f"2025-03-04T{clock(35)[:8]}", "ash")
    assert report.verdict.cause == "leader_cut_off_from_dcs"
    assert report.outage is not None
    assert report.outage.seconds == pytest.approx(7.0)


@pytest.mark.parametrize("name", ["patroni.txt", "messages", "current", "nohup.out"])
def test_log_with_any_name_is_read_from_a_directory(name: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(DEMOTION)
    assert len(reports(tmp_path)) == 1


def test_state_before_a_gap_is_not_given_as_the_final_one(tmp_path: Path) -> None:
    script = f"""30 {PROMOTES}\n31-61 updated leader lock during promote
    1500 PAUSE: removed leader lock because postgres is not running as primary"""
    first, last = reports(tmp_path, pasted=log(script))
    assert "that was the state at 10:01:01" in first.verdict.sentence
    assert "automatic failover was off" in last.verdict.sentence
