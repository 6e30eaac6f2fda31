"""Checks of `regnal doctor` that use the cluster's DCS keys and configuration."""

import time
from collections.abc import Iterator
from typing import Any

from regnal.cli.doctor.findings import DoctorFinding
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.tree import Document
from regnal.console.cluster_settings import judged_settings
from regnal.messages.base import Bytes
from regnal.messages.cluster import ClusterView
from regnal.messages.postgres import ControlData
from regnal.messages.settings import Settings
from regnal.verdict.judge import judge_cluster
from regnal.verdict.members import CITUS_PROBLEM
from regnal.verdict.model import Observations
from regnal.verdict.sites import site_losses

NO_LIMIT = -1

INEFFECTIVE_LAG_LIMIT: Bytes = 10**12
"""The `maximum_lag_on_failover` from which it is considered to be no limit."""

MINIMUM_MEMBERS = 3
"""The number of members at which losing one still leaves a leader and a synchronous
standby.
"""


def check_verdict(
    view: ClusterView, settings: Settings, write_blocker: str | None = None
) -> Iterator[DoctorFinding]:
    """Report the findings of the cluster's verdict, and what the loss of a site would cause."""
    settings = judged_settings(view, settings)
    verdict = judge_cluster(view, settings, Observations(time.time(), write_blocker))
    for one in verdict.findings:
        # `check_groups` has these, and a cluster that is yet to be created needs no leader.
        if one.code != CITUS_PROBLEM and (view.is_initialized or view.members):
            yield DoctorFinding(one.severity, one.subject, one.text, one.remedy)
    for loss in site_losses(view, settings, verdict):
        text = f"if {loss.site} is lost: {loss.outcome}"
        yield DoctorFinding("note", "sites", text, "see docs/two-sites.md")


def check_cluster(view: ClusterView, document: Document) -> Iterator[DoctorFinding]:
    """Recommend settings.

    `document` is the effective configuration, including the dynamic configuration.
    """
    yield from _check_lag_limit(document)
    yield from _check_early_takeover(view, document)
    yield from _check_slot_limit(document["postgresql"])


def _check_lag_limit(document: Document) -> Iterator[DoctorFinding]:
    if document["synchronous_mode"] != "off" or document.get("standby_cluster"):
        return
    if document["maximum_lag_on_failover"] >= INEFFECTIVE_LAG_LIMIT:
        yield DoctorFinding(
            "warning",
            "failover",
            "a failover can lose any number of commits: replication is asynchronous, "
            "and maximum_lag_on_failover sets no effective limit",
            "regnalctl edit-config -s maximum_lag_on_failover=1048576, or "
            "-s synchronous_mode=quorum",
        )


def _check_early_takeover(
    view: ClusterView, document: Document
) -> Iterator[DoctorFinding]:
    """Recommend early takeover if it is disabled although the cluster could use it."""
    dcs = selected_dcs(document)
    if document.get("standby_cluster") or document.get("takeover_after") is not None:
        return
    if dcs is None or not DCS_TYPES[dcs].supports_takeover:
        return
    if len(view.members) < MINIMUM_MEMBERS or not all(
        one.runs_regnal for one in view.members
    ):
        return
    mode = document["synchronous_mode"]
    synchronous = "-s synchronous_mode=quorum " if mode == "off" else ""
    after = 1.5 if mode == "on" else 2  # a single standby waits 1.5 times as long
    yield DoctorFinding(
        "note",
        "takeover",
        f"a failover after the loss of the leader's host takes up to {document['ttl']} s",
        f"regnalctl edit-config {synchronous}-s takeover_after={after} reduces this to 3 s, "
        "without data loss; see docs/safety.md for the trade-offs",
    )


def _check_slot_limit(postgresql: Document) -> Iterator[DoctorFinding]:
    limit = postgresql.get("parameters", {}).get("max_slot_wal_keep_size", NO_LIMIT)
    if postgresql["use_slots"] and str(limit) == str(NO_LIMIT):
        yield DoctorFinding(
            "warning",
            "slots",
            "a disconnected member or consumer can fill the leader's disk with WAL: "
            "max_slot_wal_keep_size has no limit",
            "regnalctl edit-config -p max_slot_wal_keep_size=10GB, or a size that fits the disk",
        )


def check_control_data(
    data: ControlData, postgresql: Document
) -> Iterator[DoctorFinding]:
    if postgresql["use_pg_rewind"] and not (data.checksums or data.wal_log_hints):
        yield DoctorFinding(
            "warning",
            "rewind",
            "pg_rewind cannot rewind a former leader: data checksums are disabled, "
            "and wal_log_hints is off",
            "regnalctl edit-config -p wal_log_hints=on, and restart the members",
        )


def check_dcs_latency(slowest: float, document: Document) -> Iterator[DoctorFinding]:
    """Warn if the DCS responds slowly compared with `retry_timeout`. `slowest` is the
    duration of the slowest sampled read, in seconds.
    """
    retry_timeout: Any = document["retry_timeout"]
    if slowest * 10 > retry_timeout:
        yield DoctorFinding(
            "warning",
            "store",
            f"the DCS took {slowest:.2g} s to respond; a leader that gets no response for "
            f"{retry_timeout} s (retry_timeout) is demoted",
            "give the DCS faster disks or a less busy host, or raise retry_timeout and ttl",
        )
