"""Checks of `regnal doctor` that use the cluster's DCS keys and configuration."""

from collections.abc import Iterator, Sequence
from typing import Any

from regnal.actors.shared.early_takeover import early_takeover_status
from regnal.cli.doctor.findings import DoctorFinding
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.tree import Document
from regnal.messages.base import Bytes, Seconds
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.postgres import ControlData
from regnal.messages.settings import Settings
from regnal.runtime.console.site_report import published_site_losses, site_warnings
from regnal.runtime.member_warnings import member_problem

NO_LIMIT = -1

INEFFECTIVE_LAG_LIMIT: Bytes = 10**12
"""The `maximum_lag_on_failover` from which it is considered to be no limit."""

MINIMUM_MEMBERS = 3
"""The number of members at which losing one still leaves a leader and a synchronous
standby.
"""


def check_cluster(view: ClusterView, document: Document) -> Iterator[DoctorFinding]:
    """Check the cluster's state and settings.

    `document` is the effective configuration, including the dynamic configuration.
    """
    yield from _check_leader(view, document)
    yield from _check_members(view, document)
    yield from _check_failover_candidates(view)
    yield from _check_lag_limit(document)
    yield from _check_synchronous_standbys(view, document)
    yield from _check_early_takeover(view, document)
    yield from _check_slot_limit(document["postgresql"])


def check_sites(
    view: ClusterView, settings: Settings, ttl: Seconds, ensemble: Sequence[str]
) -> Iterator[DoctorFinding]:
    """Report the loss of each site. `ensemble` has the host of each DCS server."""
    for warning in site_warnings(view, settings):
        yield DoctorFinding("warning", "sites", *warning)
    for loss in published_site_losses(view, settings, ttl, ensemble):
        text = f"if {loss.site} is lost: {loss.outcome}"
        yield DoctorFinding("note", "sites", text, "see docs/two-sites.md")


def _check_leader(view: ClusterView, document: Document) -> Iterator[DoctorFinding]:
    if document.get("pause"):
        yield DoctorFinding(
            "warning",
            "cluster",
            "the cluster is paused: automatic failover is disabled",
            "regnalctl resume, when the maintenance is finished",
        )
    if view.is_initialized and view.leader is None:
        yield DoctorFinding(
            "critical",
            "cluster",
            "the cluster has no leader: the database does not accept writes",
            "regnalctl list shows why no member is promoted; see docs/troubleshoot.md",
        )


def _check_members(view: ClusterView, document: Document) -> Iterator[DoctorFinding]:
    scope, citus = document["scope"], document.get("citus")
    group = f" --group {citus['group']}" if citus else ""
    for member in view.members:
        problem = member_problem(view, member)
        if problem is not None:
            text, _, remedy = problem.partition("; ")
            yield DoctorFinding("warning", member.name, text, remedy or "see its log")
        if member.pending_restart:
            yield DoctorFinding(
                "note",
                member.name,
                "has changed settings that require a restart",
                f"regnalctl restart {scope} {member.name}{group} --pending, at a quiet time",
            )


def _check_failover_candidates(view: ClusterView) -> Iterator[DoctorFinding]:
    if view.leader is None:
        return
    others = [member for member in view.members if member.name != view.leader_name]
    allowed = [one for one in others if one.tags.may_lead and one.is_running]
    for member in allowed:
        if member.no_failover:
            yield DoctorFinding(
                "warning",
                member.name,
                f"could not replace a lost leader: {member.no_failover}",
                "see docs/configuration.md for how the new leader is chosen",
            )
    if all(member.no_failover for member in allowed):
        yield DoctorFinding(
            "critical",
            "cluster",
            "no replica is currently eligible for failover",
            "resolve the warnings about the replicas"
            if allowed
            else "add a replica, or start those that are down; the tags nofailover and "
            "failover_priority: 0 make a member ineligible",
        )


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


def _check_synchronous_standbys(
    view: ClusterView, document: Document
) -> Iterator[DoctorFinding]:
    """Check that there are enough standbys for synchronous mode. Strict mode needs a
    spare one, or else the loss of a standby blocks commits.
    """
    if document["synchronous_mode"] == "off" or document.get("standby_cluster"):
        return
    required = int(document["synchronous_node_count"])
    available = [member for member in view.members if _can_be_synchronous(member, view)]
    if len(available) > required:
        return
    is_strict = document["synchronous_mode_strict"]
    counted = f"{len(available)} of the {required} required synchronous standbys"
    if len(available) < required:
        yield DoctorFinding(
            "critical" if is_strict else "warning",
            "synchronous mode",
            f"only {counted} are available: "
            + (
                "commits are blocked"
                if is_strict
                else "commits have fewer copies than configured"
            ),
            "add replicas, or start those that are down",
        )
    elif is_strict:
        yield DoctorFinding(
            "warning",
            "synchronous mode",
            f"{counted} are available, with no spare: the loss of one stops all writes",
            "add a replica, or turn synchronous_mode_strict off",
        )


def _check_early_takeover(
    view: ClusterView, document: Document
) -> Iterator[DoctorFinding]:
    """Report what prevents early takeover if it is enabled. If it is disabled although
    the cluster could use it, recommend it.
    """
    dcs = selected_dcs(document)
    if document.get("standby_cluster"):
        return
    if document.get("takeover_after") is not None:
        yield from _check_takeover_blocker(view, document)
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


def _check_takeover_blocker(
    view: ClusterView, document: Document
) -> Iterator[DoctorFinding]:
    found = early_takeover_status(view)
    if found.after is None and view.leader is not None and not document.get("pause"):
        yield DoctorFinding(
            "warning",
            "takeover",
            f"standbys would wait up to {document['ttl']} s for the lease to expire, "
            f"despite takeover_after: {found.blocker}",
            "see docs/safety.md for the requirements of early takeover; after a change of "
            "leader or standbys, check again in a few seconds",
        )


def _can_be_synchronous(member: MemberView, view: ClusterView) -> bool:
    is_leader = member.name == view.leader_name
    return not is_leader and member.tags.may_be_synchronous and member.is_running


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
