"""`regnal doctor`: check this host and its cluster for problems that could cause or
extend an outage.
"""

import json
import os
import socket
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Literal, NamedTuple

import click

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSUnavailable
from regnal.bridges.error_text import without_errno
from regnal.bridges.http.member_pools import CertificateExpired
from regnal.bridges.observer.member_reader import MemberReader
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.control_data import read_control_data
from regnal.cli.configuration_argument import configuration_argument
from regnal.cli.ctl.dcs_connect import open_cluster_dcs
from regnal.cli.doctor import host as doctor_host
from regnal.cli.doctor.backups import check_backups
from regnal.cli.doctor.citus import check_groups, check_library
from regnal.cli.doctor.cluster import (
    check_cluster,
    check_control_data,
    check_dcs_latency,
    check_verdict,
)
from regnal.cli.doctor.findings import EXIT_STATUS, DoctorFinding, exit_status
from regnal.cli.doctor.members import (
    check_access,
    check_dcs_servers,
    check_members,
    running_daemon,
)
from regnal.cli.doctor.stalls import check_lease_length, read_pauses
from regnal.cli.doctor.time_limit import within_time_limit
from regnal.configuration.connect_addresses import api_url
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.operations.dcs_client import ClusterDCSClient
from regnal.operations.errors import CommandError
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.options import journal_options, postgres_options, rest_options
from regnal.runtime.preflight import validation_problems

_SEVERITIES = sorted(EXIT_STATUS, key=EXIT_STATUS.__getitem__, reverse=True)

PRODUCT_NAME = "Regnal"
"""Regnal's product name in the HTTP `Server` header."""

MEMBER_READ_TIMEOUT: Seconds = 5.0

TIMED_READS = 5
"""The number of DCS reads that are timed. The slowest one is evaluated."""


@click.command("doctor")
@configuration_argument
@click.option(
    "-f",
    "--format",
    "output",
    type=click.Choice(("text", "json")),
    default="text",
    help="Output format.",
)
def doctor_command(file: Path | None, output: Literal["text", "json"]) -> None:
    """Check this host and its cluster for problems, and suggest remedies.

    Run this command on each host as the daemon's user, before the first start or at any
    later time. It changes nothing. Without FILE, the configuration is read from
    PATRONI_CONFIGURATION or the other PATRONI_* environment variables.

    The exit status follows the convention of monitoring plugins: 0 OK, 1 warning, 2
    critical, 3 the configuration could not be read.
    """
    source = ConfigurationSource(file, os.environ)
    try:
        effective = source.load()
    except ConfigurationError as error:
        click.echo(str(error), err=True)
        sys.exit(3)
    checks = _run_checks(source, effective)
    if output == "json":
        findings = sorted(checks, key=_severity_order)
        click.echo(json.dumps(_to_json(effective, findings), indent=2))
    else:
        findings = _print_text(effective, checks)
    sys.exit(exit_status(findings))


def _severity_order(finding: DoctorFinding) -> int:
    return -EXIT_STATUS[finding.severity]


def _run_checks(
    source: ConfigurationSource, effective: EffectiveConfiguration
) -> Iterator[DoctorFinding]:
    document = effective.document
    name, api = document["name"], api_url(document["restapi"])
    try:
        daemon = running_daemon(name, api, ctl_options(effective))
        may_be_running = daemon is not None
    except CertificateExpired:  # reported by the checks of certificates and members
        daemon, may_be_running = None, True
    yield from within_time_limit(
        "configuration", _check_configuration(effective, may_be_running=may_be_running)
    )
    yield from check_access(rest_options(effective))
    options = postgres_options(effective)
    yield from doctor_host.check_clock()
    yield from within_time_limit("disk", doctor_host.check_disks(effective))
    yield from doctor_host.check_watchdog(document["watchdog"])
    yield from within_time_limit("guard", doctor_host.check_guard(options.data_dir))
    yield from within_time_limit(
        "certificate", doctor_host.check_certificates(document)
    )
    yield from within_time_limit("store", check_dcs_servers(dcs_options(effective)))
    try:
        view, groups, slowest, write_blocker = _read_dcs(effective, daemon)
    except CommandError as error:
        text, _, remedy = str(error).partition("; ")
        yield DoctorFinding("critical", "store", text, remedy)
        return
    if view.config is not None:
        effective = source.merged_with(view.config)
    uses_rewind = effective.document["postgresql"]["use_pg_rewind"]
    yield from doctor_host.check_programs(options, uses_rewind=uses_rewind)
    yield from check_dcs_latency(slowest, effective.document)
    yield from check_verdict(view, effective.settings, write_blocker)
    yield from check_cluster(view, effective.document)
    if options.citus is not None:
        parameters = effective.document["postgresql"].get("parameters", {})
        yield from check_library(options, parameters)
        if groups is not None:
            yield from check_groups(groups, options.citus.group)
    yield from within_time_limit("journal", _check_journal(effective))
    yield from within_time_limit("members", check_members(view, ctl_options(effective)))
    yield from within_time_limit("backups", check_backups(effective.document))
    yield from within_time_limit("data directory", _check_data(options, effective))


def _check_configuration(
    effective: EffectiveConfiguration, *, may_be_running: bool
) -> Iterator[DoctorFinding]:
    """Validate the configuration. The ports are expected to be in use while the daemon runs,
    even if its REST API cannot be queried.
    """
    journal = journal_options(effective).directory
    with_ports = not may_be_running and not doctor_host.has_writer(journal)
    for problem in validation_problems(effective, with_ports=with_ports):
        yield DoctorFinding(
            "critical" if problem.is_fatal else "warning",
            "configuration",
            f"{problem.path}: {problem.reason}",
            problem.remedy,
        )


def _check_journal(effective: EffectiveConfiguration) -> Iterator[DoctorFinding]:
    pauses = read_pauses(journal_options(effective).directory)
    yield from check_lease_length(pauses, effective.document)


def _check_data(
    options: PostgresOptions, effective: EffectiveConfiguration
) -> Iterator[DoctorFinding]:
    if (options.data_dir / "PG_VERSION").exists():
        data = read_control_data(options)
        if data is not None:
            yield from check_control_data(data, effective.document["postgresql"])


class _DCSReading(NamedTuple):
    view: ClusterView
    groups: dict[int, ClusterView] | None = None
    """All Citus groups, or None without Citus or without access to the DCS."""

    slowest: Seconds = 0.0
    """The duration of the slowest of several reads."""

    write_blocker: str | None = None


def _read_dcs(effective: EffectiveConfiguration, daemon: str | None) -> _DCSReading:
    """Read the DCS. Raise CommandError if it does not respond.

    `daemon` is the product name of the daemon that runs on this host, or None if none
    runs.
    """
    options = dcs_options(effective)
    if (
        daemon not in (None, PRODUCT_NAME)
        and not DCS_TYPES[options.section].is_observable
    ):
        # Regnal cannot join another product's Raft group, so query the REST API
        # instead.
        api = api_url(effective.document["restapi"])
        members = MemberReader(api, ctl_options(effective), boottime)
        try:
            return _DCSReading(members.read(boottime() + MEMBER_READ_TIMEOUT))
        except DCSUnavailable as error:
            raise click.ClickException(f"{error}; check the daemon's log") from error
    dcs = ClusterDCSClient(options, open_cluster_dcs, effective.settings.retry_timeout)
    view = dcs.read()  # not timed, because it includes connecting
    slowest = 0.0
    for _ in range(TIMED_READS):
        started = time.monotonic()
        view = dcs.read()
        slowest = max(slowest, time.monotonic() - started)
    groups = None if options.group is None else dcs.read_groups()
    return _DCSReading(view, groups, slowest, dcs.find_write_blocker())


def _print_text(
    effective: EffectiveConfiguration, checks: Iterable[DoctorFinding]
) -> list[DoctorFinding]:
    """Print each finding with its remedy as it arrives, then a summary. Return the findings."""
    document = effective.document
    cluster, citus = document["scope"], effective.settings.citus
    if citus is not None:
        cluster += f" (group {citus.group})"
    click.echo(f"{document['name']} of {cluster}, seen from {socket.gethostname()}")
    findings = []
    for finding in checks:
        findings.append(finding)
        text = f"{finding.severity}: {finding.subject}: {finding.text}"
        click.echo(without_errno(f"\n{text}\n    {finding.remedy}"))
    counts = Counter(finding.severity for finding in findings)
    counted = ", ".join(
        f"{counts[name]} {name}" for name in _SEVERITIES if counts[name]
    )
    click.echo(f"\nResult: {counted or 'all is well'}")
    return findings


def _to_json(
    effective: EffectiveConfiguration, findings: Sequence[DoctorFinding]
) -> dict[str, Any]:
    citus = effective.settings.citus
    return {
        "scope": effective.document["scope"],
        **({} if citus is None else {"group": citus.group}),
        "name": effective.document["name"],
        "status": exit_status(findings),
        "findings": [finding._asdict() for finding in findings],
    }
