"""Findings of `regnal doctor`. Tests on a real cluster are in tests/scenarios."""

import json
import os
from datetime import UTC, datetime, timedelta
from email.utils import format_datetime
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.cli.doctor.cluster import (
    check_control_data,
    check_dcs_latency,
)
from regnal.cli.doctor.command import doctor_command
from regnal.cli.doctor.findings import DoctorFinding, exit_status
from regnal.cli.doctor.host import (
    check_certificate,
    check_certificate_expiry,
    check_free_space,
    check_guard_memory,
    check_guard_priority,
    check_programs,
)
from regnal.cli.doctor.members import check_clock_skew, check_dcs_servers
from regnal.configuration.source import ConfigurationSource
from regnal.messages.cluster import ClusterView, Tags
from regnal.messages.host import DiskSpace
from regnal.runtime.client_options import DCSOptions
from tests.actors.builders import member, view
from tests.bridges.postgres.provision.test_divergence import CONTROL
from tests.bridges.postgres.servers import options_for
from tests.regnal.cli.doctor.clusters import findings_of
from tests.regnal.configuration.builders import document
from tests.servers.certificates import make_certificates

PRIMARY = member("pg1", role="primary")
NOW = datetime(2026, 12, 23, 3, 0, tzinfo=UTC)


@pytest.fixture
def source(tmp_path: Path) -> ConfigurationSource:
    file = tmp_path / "regnal.yml"
    file.write_text(json.dumps(document()))
    source = ConfigurationSource(file, {})
    source.load()
    return source


def cluster_findings(
    source: ConfigurationSource, cluster: ClusterView, **dynamic: object
) -> list[tuple[str, str]]:
    limit = {"parameters": {"max_slot_wal_keep_size": "10GB"}}
    config = json.dumps({"postgresql": limit, "synchronous_mode": False, **dynamic})
    merged = source.merged_with(config)
    cluster = cluster.model_copy(update={"config": config})
    return [(one.severity, one.subject) for one in findings_of(cluster, merged)]


def test_healthy_cluster_has_no_findings(source: ConfigurationSource) -> None:
    assert cluster_findings(source, view(PRIMARY, "pg2")) == []


def test_nats_sync_interval_that_cannot_be_checked_is_noted() -> None:
    """KNOW-07: a power failure can roll NATS back."""
    unreachable = {"servers": ["nats://127.0.0.1:1"]}
    findings = list(
        check_dcs_servers(DCSOptions("nats_kv", unreachable, "service", "demo"))
    )
    assert [each.severity for each in findings] == ["warning", "note"]
    assert "sync_interval: always" in findings[-1].remedy


def test_missing_postgres_programs_are_reported(tmp_path: Path) -> None:
    options = options_for(tmp_path, bin_dir=tmp_path)
    findings = list(check_programs(options, uses_rewind=True))
    assert [one.severity for one in findings] == ["note", "warning"]
    assert "pg_waldump" in findings[0].text
    for name in ("pg_waldump", "pg_rewind"):
        (tmp_path / name).touch(mode=0o755)
    assert list(check_programs(options, uses_rewind=True)) == []


def test_a_cluster_without_a_leader_is_critical(source: ConfigurationSource) -> None:
    assert cluster_findings(source, view("pg1", "pg2", leader=None)) == [
        ("critical", "cluster")
    ]


def test_paused_cluster_is_a_warning(source: ConfigurationSource) -> None:
    assert cluster_findings(source, view(PRIMARY, "pg2"), pause=True) == [
        ("warning", "cluster")
    ]


@pytest.mark.parametrize(
    "other", [{"tags": Tags(nofailover=True)}, {"state": "stopped"}]
)
def test_leader_without_a_failover_candidate_is_critical(
    source: ConfigurationSource, other: dict[str, object]
) -> None:
    cluster = view("pg1", member("pg2", **other))
    assert ("critical", "cluster") in cluster_findings(source, cluster)


def test_member_problem_is_reported_with_its_remedy(
    source: ConfigurationSource,
) -> None:
    cluster = view("pg1", "pg2", member("pg3", trouble="its disk is full; make room"))
    merged = source.merged_with("{}")
    finding = next(one for one in findings_of(cluster, merged) if one.subject == "pg3")
    assert (finding.text, finding.remedy) == ("its disk is full", "make room")


def test_pending_restart_is_reported_with_the_command_to_run(
    source: ConfigurationSource,
) -> None:
    """`regnalctl` interprets the first argument as the cluster name."""
    cluster = view("pg1", member("pg2", pending_restart=True))
    merged = source.merged_with("{}")
    finding = next(one for one in findings_of(cluster, merged) if one.subject == "pg2")
    assert finding.remedy.startswith(
        f"regnalctl roll {merged.document['scope']} restart --pending"
    )


@pytest.mark.parametrize(
    ("standbys", "strict", "severity"),
    [
        (0, True, "critical"),
        (0, False, "warning"),
        (1, True, "warning"),
        (1, False, None),
        (2, True, None),
    ],
)
def test_synchronous_mode_without_enough_standbys_is_reported(
    source: ConfigurationSource, standbys: int, strict: bool, severity: str | None
) -> None:
    names = [f"pg{number}" for number in range(2, 2 + standbys)]
    stopped = member("pg9", state="stopped")
    results = cluster_findings(
        source,
        view("pg1", stopped, *names),
        synchronous_mode=True,
        synchronous_mode_strict=strict,
    )
    severities = {subject: level for level, subject in results}
    assert severities.get("synchronous mode") == severity


def test_slots_without_a_limit_are_a_warning(source: ConfigurationSource) -> None:
    assert cluster_findings(source, view(PRIMARY, "pg2"), postgresql={}) == [
        ("warning", "slots")
    ]


def test_pg_rewind_without_checksums_or_wal_log_hints_is_reported(
    source: ConfigurationSource,
) -> None:
    merged = source.merged_with('{"postgresql": {"use_pg_rewind": true}}').document
    without = CONTROL.model_copy(update={"checksums": False, "wal_log_hints": False})
    with_checksums = without.model_copy(update={"checksums": True})
    findings = check_control_data(without, merged["postgresql"])
    assert [one.subject for one in findings] == ["rewind"]
    assert list(check_control_data(with_checksums, merged["postgresql"])) == []


def test_dcs_latency_is_compared_with_retry_timeout(
    source: ConfigurationSource,
) -> None:
    effective = source.merged_with('{"retry_timeout": 10}').document
    assert list(check_dcs_latency(0.1, effective)) == []
    assert [one.subject for one in check_dcs_latency(2.0, effective)] == ["store"]


@pytest.mark.parametrize(
    ("free", "severity"), [(50, None), (8, "warning"), (1, "critical")]
)
def test_low_disk_space_is_reported(free: int, severity: str | None) -> None:
    space = DiskSpace(path="/data", free=free * 10**9, size=10**11, free_files=None)
    assert [one.severity for one in check_free_space(space)] == (
        [severity] if severity else []
    )


def test_disk_without_inodes_is_reported() -> None:
    space = DiskSpace(path="/data", free=10**11, size=10**11, free_files=0)
    (finding,) = check_free_space(space)
    assert (finding.severity, "inodes" in finding.text) == ("critical", True)


def test_guard_without_locked_memory_is_reported() -> None:
    assert [one.subject for one in check_guard_memory("VmLck:\t       0 kB\n")] == [
        "guard"
    ]
    assert list(check_guard_memory("VmLck:\t    9000 kB\n")) == []


def test_guard_without_scheduling_priority_is_reported() -> None:
    (finding,) = check_guard_priority(os.SCHED_OTHER, 0)
    assert "LimitRTPRIO" in finding.remedy
    assert list(check_guard_priority(os.SCHED_RR, 0)) == []
    assert list(check_guard_priority(os.SCHED_OTHER, -20)) == []


@pytest.mark.parametrize(
    ("days", "severity"), [(31, None), (10, "warning"), (-1, "critical")]
)
def test_expiring_certificate_is_reported(days: int, severity: str | None) -> None:
    end = NOW + timedelta(days=days)
    results = [
        one.severity
        for one in check_certificate_expiry("restapi.certfile", Path("x"), end, NOW)
    ]
    assert results == ([severity] if severity else [])


def test_certificates_are_read(tmp_path: Path) -> None:
    expires_tomorrow, _ = make_certificates(tmp_path).server
    no_certificate = tmp_path / "bad.pem"
    no_certificate.write_text("no certificate")
    texts = [
        next(check_certificate("restapi.certfile", path)).text
        for path in (expires_tomorrow, no_certificate)
    ]
    assert "expires in 0 days" in texts[0]
    assert "cannot be read as a certificate" in texts[1]


@pytest.mark.parametrize(
    ("seconds", "differs"), [(0, False), (-1, False), (1, False), (5, True), (-5, True)]
)
def test_clocks_of_members_are_compared(seconds: int, differs: bool) -> None:
    date = format_datetime(NOW + timedelta(seconds=seconds), usegmt=True)
    at = NOW.timestamp()
    assert bool(list(check_clock_skew("pg2", date, at + 0.2, at + 0.3))) is differs


def test_exit_status_reflects_the_most_severe_finding() -> None:
    warning = DoctorFinding("warning", "disk", "", "")
    assert exit_status([]) == 0
    assert exit_status([warning, DoctorFinding("note", "disk", "", "")]) == 1
    assert exit_status([warning, DoctorFinding("critical", "disk", "", "")]) == 2


def test_unreadable_configuration_exits_with_status_3(tmp_path: Path) -> None:
    file = tmp_path / "regnal.yml"
    file.write_text("scope: [")
    result = CliRunner().invoke(doctor_command, ["-c", str(file)])
    assert result.exit_code == 3
    assert str(file) in result.stderr
