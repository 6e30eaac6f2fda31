"""What `regnal doctor` concludes from the cluster's keys and its configuration."""

from collections.abc import Iterator
from typing import Any

from regnal.actors.known.early_takeover import early_takeover
from regnal.cli.doctor.findings import Finding
from regnal.cli.trouble import trouble_of
from regnal.configuration.stores import STORES, chosen_store
from regnal.configuration.tree import Document
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.postgres import ControlData

NO_LIMIT = -1

LEAST = 3
"""Members, so that the loss of one leaves a leader and a standby to wait for."""


def of_cluster(view: ClusterView, document: Document) -> Iterator[Finding]:
    """`document`: the configuration in force, with that of the store."""
    yield from _leading(view, document)
    yield from _members(view, document["scope"])
    yield from _successors(view)
    yield from _synchronous(view, document)
    yield from _early_takeover(view, document)
    yield from _slots(document["postgresql"])


def _leading(view: ClusterView, document: Document) -> Iterator[Finding]:
    if document.get("pause"):
        yield Finding(
            "warning",
            "cluster",
            "the cluster is paused: nobody takes over from a leader that fails",
            "regnalctl resume, when the work is done",
        )
    if view.is_initialized and view.leader is None:
        yield Finding(
            "critical",
            "cluster",
            "nobody leads: the database takes no writes",
            "regnalctl list says what keeps each member; docs/operate.md has the rest",
        )


def _members(view: ClusterView, scope: str) -> Iterator[Finding]:
    for member in view.members:
        trouble = trouble_of(view, member)
        if trouble is not None:
            text, _, remedy = trouble.partition("; ")
            yield Finding("warning", member.name, text, remedy or "see its log")
        if member.pending_restart:
            yield Finding(
                "note",
                member.name,
                "has settings that wait for a restart",
                f"regnalctl restart {scope} {member.name} --pending, at a quiet time",
            )


def _successors(view: ClusterView) -> Iterator[Finding]:
    if view.leader is None:
        return
    others = [member for member in view.members if member.name != view.leader_name]
    if not any(member.tags.may_lead and member.is_running for member in others):
        yield Finding(
            "critical",
            "cluster",
            "nobody could take over from the leader now",
            "add a replica, or start those that are down; the tags nofailover and "
            "failover_priority: 0 keep a member from it",
        )


def _synchronous(view: ClusterView, document: Document) -> Iterator[Finding]:
    """A commit waits for so many standbys; one more must be there to be missed."""
    if document["synchronous_mode"] == "off" or document.get("standby_cluster"):
        return
    wanted = int(document["synchronous_node_count"])
    there = [member for member in view.members if _may_confirm(member, view)]
    if len(there) > wanted:
        return
    waits = document["synchronous_mode_strict"]
    counted = f"{len(there)} of the {wanted} synchronous standbys that are wanted"
    if len(there) < wanted:
        yield Finding(
            "critical" if waits else "warning",
            "synchronous mode",
            f"there can be only {counted}: "
            + (
                "commits wait" if waits else "commits are on fewer hosts than you asked"
            ),
            "add replicas, or start those that are down",
        )
    elif waits:
        yield Finding(
            "warning",
            "synchronous mode",
            f"there are {counted}, and no other: the loss of one stops all writes",
            "add a replica, or turn synchronous_mode_strict off",
        )


def _early_takeover(view: ClusterView, document: Document) -> Iterator[Finding]:
    """What is in its way where it is wanted; what would be won by it where nobody has asked
    for it and all could."""
    store = chosen_store(document)
    if document.get("standby_cluster"):
        return
    if document.get("takeover_after") is not None:
        yield from _hindrance(view, document)
        return
    if store is None or not STORES[store].takes_over:
        return
    if len(view.members) < LEAST or not all(one.runs_regnal for one in view.members):
        return
    mode = document["synchronous_mode"]
    synchronous = "-s synchronous_mode=quorum " if mode == "off" else ""
    after = 1.5 if mode == "on" else 2  # a single standby waits half as long again
    yield Finding(
        "note",
        "takeover",
        f"a leader whose host is lost is replaced after up to {document['ttl']} s",
        f"regnalctl edit-config {synchronous}-s takeover_after={after} makes it three, and no "
        "acknowledged row is lost; docs/safety.md has the price",
    )


def _hindrance(view: ClusterView, document: Document) -> Iterator[Finding]:
    found = early_takeover(view)
    if found.after is None and view.leader is not None and not document.get("pause"):
        yield Finding(
            "warning",
            "takeover",
            f"standbys would wait up to {document['ttl']} s for the end of the lease, "
            f"whatever takeover_after says: {found.hindrance}",
            "docs/safety.md says what the early takeover needs; after a change of leader "
            "or standbys look again in some seconds",
        )


def _may_confirm(member: MemberView, view: ClusterView) -> bool:
    is_leader = member.name == view.leader_name
    return not is_leader and member.tags.may_be_synchronous and member.is_running


def _slots(postgresql: Document) -> Iterator[Finding]:
    limit = postgresql.get("parameters", {}).get("max_slot_wal_keep_size", NO_LIMIT)
    if postgresql["use_slots"] and str(limit) == str(NO_LIMIT):
        yield Finding(
            "warning",
            "slots",
            "a member or consumer that stays away fills the leader's disk with WAL: "
            "max_slot_wal_keep_size has no limit",
            "regnalctl edit-config -p max_slot_wal_keep_size=10GB, or what the disk has",
        )


def of_control_data(data: ControlData, postgresql: Document) -> Iterator[Finding]:
    if postgresql["use_pg_rewind"] and not (data.checksums or data.wal_log_hints):
        yield Finding(
            "warning",
            "rewind",
            "pg_rewind cannot wind back a former leader: the data have no checksums, "
            "and wal_log_hints is off",
            "regnalctl edit-config -p wal_log_hints=on, and restart the members",
        )


def of_timings(slowest: float, document: Document) -> Iterator[Finding]:
    """`slowest`: seconds of the slowest of some reads from the store."""
    patience: Any = document["retry_timeout"]
    if slowest * 10 > patience:
        yield Finding(
            "warning",
            "store",
            f"it took {slowest:.2g} s to answer; a leader that has no answer for "
            f"{patience} s (retry_timeout) stops",
            "give the store faster disks or a quieter host, or raise retry_timeout and ttl",
        )
