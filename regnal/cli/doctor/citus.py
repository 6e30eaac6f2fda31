"""Checks of `regnal doctor` for a Citus cluster: its groups, and the extension on this host."""

import re
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from regnal.bridges.citus.version import MINIMUM_VERSION, is_too_old
from regnal.bridges.postgres.errors import MissingBinary
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.process.run import find_binary
from regnal.cli.doctor.findings import DoctorFinding
from regnal.messages.base import Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.operations.settings import ClusterSettings

LIBRARY = "citus.so"
PG_CONFIG_TIMEOUT: Seconds = 10.0


def check_groups(
    groups: Mapping[int, ClusterView], own_group: int
) -> Iterator[DoctorFinding]:
    """Check all groups. `check_cluster` reports a missing leader in `own_group`."""
    if COORDINATOR_GROUP not in groups and (groups or own_group != COORDINATOR_GROUP):
        yield DoctorFinding(
            "critical" if groups else "note",
            "Citus",
            f"the DCS has no coordinator (group {COORDINATOR_GROUP}): no worker is "
            "registered, and a worker's failover is not followed",
            f"start a member with citus.group: {COORDINATOR_GROUP} and the same scope",
        )
    for group, view in groups.items():
        yield from _check_group(group, view, is_own=group == own_group)


def _check_group(
    group: int, view: ClusterView, *, is_own: bool
) -> Iterator[DoctorFinding]:
    subject = f"Citus group {group}"
    if view.is_initialized and view.leader is None and not is_own:
        yield DoctorFinding(
            "critical",
            subject,
            "the group has no leader: queries that need it fail, unless its primary runs unmanaged",
            f"regnalctl list --group {group} shows why no member is promoted; if the group "
            f"was retired, delete its keys with regnalctl remove CLUSTER --group {group}",
        )
    settings = ClusterSettings.of(view)
    is_safe = settings.synchronous_mode or settings.is_standby_cluster
    if view.config is not None and not is_safe:
        yield DoctorFinding(
            "warning",
            subject,
            "synchronous_mode is off: a failover can lose this group's part of a "
            "distributed transaction that the other groups have committed",
            f"regnalctl edit-config --group {group} -s synchronous_mode=quorum",
        )
    leader = view.leader_member
    for problem in leader.citus_problems if leader else ():
        yield DoctorFinding(
            "warning", subject, problem, 'see "Problems" in docs/citus.md'
        )


def check_library(
    options: PostgresOptions, parameters: Mapping[str, Any]
) -> Iterator[DoctorFinding]:
    """Check that PostgreSQL can find a supported Citus. `parameters` are the configured ones."""
    library_dir = _ask_pg_config(options, "--pkglibdir")
    if library_dir is None:
        yield DoctorFinding(
            "note",
            "Citus",
            "could not check that Citus is installed: pg_config is missing or failed",
            "install the package that provides pg_config",
        )
        return
    search_path = str(parameters.get("dynamic_library_path") or "$libdir")
    search_path = search_path.replace("$libdir", library_dir)
    if not any(Path(one, LIBRARY).is_file() for one in search_path.split(":")):
        yield DoctorFinding(
            "critical",
            "Citus",
            f"{LIBRARY} was not found in {search_path}: PostgreSQL cannot start on this host",
            "install Citus for this version of PostgreSQL, in the version of the other members",
        )
    elif (version := _installed_version(options)) and is_too_old(version):
        yield DoctorFinding(
            "critical",
            "Citus",
            f"version {version} is not supported: the daemon would neither maintain pg_dist_node "
            "nor resolve prepared transactions",
            f"upgrade Citus to version {MINIMUM_VERSION} or later",
        )


def _installed_version(options: PostgresOptions) -> str | None:
    share_dir = _ask_pg_config(options, "--sharedir")
    if share_dir is None:
        return None
    try:
        control = Path(share_dir, "extension", "citus.control").read_text(
            errors="replace"
        )
    except OSError:
        return None
    found = re.search(r"^default_version\s*=\s*'(.+?)'", control, re.MULTILINE)
    return found[1] if found else None


def _ask_pg_config(options: PostgresOptions, option: str) -> str | None:
    try:
        result = subprocess.run(
            [find_binary(options, "pg_config"), option],
            capture_output=True,
            text=True,
            check=True,
            timeout=PG_CONFIG_TIMEOUT,
        )
    except MissingBinary, OSError, subprocess.SubprocessError:
        return None
    return result.stdout.strip() or None
