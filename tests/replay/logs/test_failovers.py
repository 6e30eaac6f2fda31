"""Real Patroni failovers, explained from logs alone (LOGS-03, LOGS-04)."""

import gzip
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.replay.logs.real_logs import REAL, investigate, measured

CAUSES = {
    "backend-killed": ("backend_crashed", "shown"),
    "container-host-killed": ("host_lost", "probable"),
    "container-postmaster-killed": ("postgres_killed", "probable"),
    "daemon-frozen": ("daemon_frozen", "probable"),
    "daemon-killed": ("daemon_killed", "probable"),
    "daemon-stopped": ("leader_shut_down", "shown"),
    "dcs-slowed-by-0.9-s": ("dcs_down", "probable"),
    "disk-full": ("disk_full", "shown"),
    "german-and-japanese-backend-killed": ("backend_crashed", "shown"),
    "german-and-japanese-host-killed": ("host_lost", "probable"),
    "host-killed": ("host_lost", "probable"),
    "host-stopped": ("daemon_frozen", "probable"),
    "leader-cut-from-dcs": ("leader_cut_off_from_dcs", "shown"),
    "leader-parted-from-all": ("leader_cut_off_from_dcs", "shown"),
    "leader-reached-by-clients-only": ("leader_cut_off_from_dcs", "shown"),
    "manual-failover": ("manual_failover", "shown"),
    "patroni-2.1-host-killed": ("host_lost", "probable"),
    "patroni-2.1-leader-cut-from-dcs": ("leader_cut_off_from_dcs", "shown"),
    "patroni-2.1-switchover": ("switchover", "shown"),
    "patroni-3.0-host-killed": ("host_lost", "probable"),
    "patroni-3.0-postmaster-killed": ("postgres_killed", "probable"),
    "patroni-3.0-switchover": ("switchover", "shown"),
    "paused-and-postmaster-killed": ("paused", "probable"),
    "postgres-frozen": ("postgres_frozen", "probable"),
    "postgres-stopped-by-hand": ("postgres_stopped_by_hand", "shown"),
    "postmaster-killed": ("postgres_killed", "probable"),
    "restart": ("restart_requested", "shown"),
    "structured-host-killed": ("host_lost", "probable"),
    "structured-postmaster-killed": ("postgres_killed", "probable"),
    "switchover": ("switchover", "shown"),
    "two-dcs-nodes-killed": ("dcs_down", "shown"),
    "two-dcs-nodes-stopped": ("dcs_down", "shown"),
}

SPLIT_BRAIN_FAULTS = ("daemon-frozen", "daemon-killed")
"""The former leader accepted writes until its daemon returned."""

CLIENT_BLOCKING_FAULTS = ("host-stopped", "postgres-frozen")
"""The client waited for an unresponsive host while another one accepted writes."""

PARTIAL_PARTITION = "leader-reached-by-clients-only"
"""Logs cannot show whether clients reach a leader that is partitioned from all members.
"""

CLIENT_DELAY = 2.0
"""The maximum number of seconds that a client needs to find the new primary."""


@pytest.mark.parametrize("fault", CAUSES)
def test_the_cause_is_found(fault: str) -> None:
    found = investigate(REAL / fault)
    report = found.build_report(found.find("1"))
    assert (report.verdict.cause, report.verdict.certainty) == CAUSES[fault]
    assert (report.former, report.leader) == (
        measured(fault)["leader"],
        measured(fault)["successor"],
    )
    assert len(found.incidents) == 1


@pytest.mark.parametrize(
    "fault",
    sorted(
        {*CAUSES} - {*SPLIT_BRAIN_FAULTS, *CLIENT_BLOCKING_FAULTS, PARTIAL_PARTITION}
    ),
)
def test_the_outage_is_what_a_client_measured(fault: str) -> None:
    found = investigate(REAL / fault)
    outage = found.build_report(found.find("latest")).outage
    assert outage is not None
    assert -0.1 < measured(fault)["outage"] - outage.seconds < CLIENT_DELAY
    assert outage.since == pytest.approx(measured(fault)["outage_began"], abs=1.0)


@pytest.mark.parametrize("fault", SPLIT_BRAIN_FAULTS)
def test_split_brain_is_reported_instead_of_an_outage(fault: str) -> None:
    found = investigate(REAL / fault)
    report = found.build_report(found.find("latest"))
    assert report.outage is None
    assert "TWO_PRIMARIES" in {one.code for one in report.troubles}


def test_unknowable_outage_is_reported_as_an_upper_bound() -> None:
    found = investigate(REAL / PARTIAL_PARTITION)
    outage = found.build_report(found.find("latest")).outage
    assert outage is not None
    assert outage.certainty == "at_most"
    assert outage.seconds > measured(PARTIAL_PARTITION)["outage"]


LogFilter = Callable[[str, str], bool]
"""Selects the logs to use, given a file name and the former leader's name."""

LOG_SUBSETS: dict[str, LogFilter] = {
    "leader only": lambda name, leader: name.startswith(leader),
    "other members only": lambda name, leader: not name.startswith(leader),
    "Patroni's": lambda name, leader: "postgresql" not in name,
    "PostgreSQL's": lambda name, leader: "postgresql" in name,
}


@pytest.mark.heavy
@pytest.mark.parametrize("part", LOG_SUBSETS)
def test_subset_of_the_logs_never_proves_a_wrong_cause(part: str) -> None:
    for fault, (cause, _) in CAUSES.items():
        leader = measured(fault)["leader"]
        found = investigate(
            *(
                f
                for f in (REAL / fault).glob("*.gz")
                if LOG_SUBSETS[part](f.name, leader)
            )
        )
        verdicts = [found.build_report(one).verdict for one in found.incidents]
        shown = {one.cause for one in verdicts if one.certainty == "shown"}
        assert shown <= {cause}, fault


def test_gap_of_days_between_logs_is_not_an_outage(tmp_path: Path) -> None:
    for file in (REAL / "host-killed").glob("pg*.gz"):
        text = gzip.decompress(file.read_bytes()).decode()
        later = text.replace("2026-12-24", "2026-12-29")
        (tmp_path / file.stem).write_text(text + later)
    incidents = investigate(tmp_path).list_incidents()
    assert [one.outage for one in incidents] == [pytest.approx(21.2, abs=0.1)] * 2


def test_without_the_lost_hosts_logs_its_loss_is_probable() -> None:
    others = list((REAL / "host-killed").glob("pg[12]*"))
    found = investigate(*others)
    report = found.build_report(found.find("latest"))
    assert (report.verdict.cause, report.verdict.certainty) == ("host_lost", "probable")
    assert report.former == "pg3"
    assert report.verdict.missing
