"""Convert a DCS snapshot to the table rows of `list` and `topology`.

This module makes no network requests. A missing address, state or position, or a
malformed value in the DCS, produces an empty cell.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from regnal.actors.shared.stale_status import for_display, is_stale
from regnal.actors.shared.upstreams import configured_upstream
from regnal.cli.table import Column, Row, column, yaml_flow
from regnal.messages.base import LSN, Seconds, format_lsn
from regnal.messages.cluster import PRIORITY_TAGS, ClusterView, MemberView, Tags
from regnal.operations.addresses import POSTGRES_PORT, member_address
from regnal.operations.groups import Groups
from regnal.operations.settings import ClusterSettings
from regnal.verdict.model import Verdict

MEGABYTE = 1024 * 1024

MAXIMUM_REASON_LENGTH = 50
"""The maximum length of a pending-restart reason in the `pretty` format. Longer values
are hidden.
"""

NOT_PUBLISHED = "unknown"
"""The state of a member that publishes none. As in patronictl, its cell is left empty."""

CLUSTER_COLUMN = column("Cluster")
GROUP_COLUMN = column("Group", align_right=True)
SITE_COLUMN = column("Site")
"""The first column, shown only if at least one member publishes its site."""

STANDARD_COLUMNS = (
    column("Member"),
    column("Host"),
    column("Role"),
    column("State"),
    column("TL", align_right=True),
    column("Receive LSN", align_right=True),
    column("Receive Lag", title="Lag", align_right=True),
    column("Replay LSN", align_right=True),
    column("Replay Lag", title="Lag", align_right=True),
)
OPTIONAL_COLUMNS = (
    column("Pending restart"),
    column("Pending restart reason"),
    column("Scheduled restart"),
    column("Tags"),
)
"""Columns that are shown if any member has a value for them, or with `--extended`."""


AGE_COLUMN = column("Age", align_right=True)
"""The last column, shown only with `--age`."""


class StatusAge(NamedTuple):
    """The age of a member's status."""

    seconds: Seconds | None
    """Time since the status was last known to be current, or None if that is unknown."""

    error: str | None = None
    """The reason why the member did not confirm its status, or None if it did."""

    progress: str | None = None
    """The progress of a clone or rewind that the member reported, if any."""

    def cells(self) -> dict[str, Any]:
        seconds = None if self.seconds is None else round(self.seconds)
        cells = {
            AGE_COLUMN.key: seconds,
            "Unconfirmed": self.error,
            "Progress": self.progress,
        }
        return {key: value for key, value in cells.items() if value is not None}


def cluster_title(groups: Groups) -> str:
    if groups.spans_all:
        return f"Citus cluster: {groups.scope}"
    ((group, cluster),) = groups.views.items()
    identifier = "uninitialized" if cluster.initialize is None else cluster.initialize
    identifier = identifier or "initializing"
    if group is None:
        return f"Cluster: {groups.scope} ({identifier})"
    return f"Citus cluster: {groups.scope} (group: {group}, {identifier})"


def columns_for(rows: Sequence[Row], *, extended: bool) -> tuple[Column, ...]:
    optional = tuple(
        one
        for one in OPTIONAL_COLUMNS
        if extended or any(one.key in row for row in rows)
    )
    sites = (SITE_COLUMN,) if any(SITE_COLUMN.key in row for row in rows) else ()
    return sites + STANDARD_COLUMNS + optional


def member_rows(
    groups: Groups, group: int | None, verdict: Verdict
) -> list[dict[str, Any]]:
    """Return one row per member of the group, sorted by name."""
    cluster = groups.views[group]
    settings = ClusterSettings.of(cluster)
    with_port = _needs_ports([one.member for one in groups.members])
    first = {CLUSTER_COLUMN.key: groups.scope}
    numbered = {} if group is None else {GROUP_COLUMN.key: group}
    return [
        {**first, **numbered, **_row(cluster, settings, member, with_port, verdict)}
        for member in cluster.members
    ]


def absent_rows(verdict: Verdict, group: int | None) -> list[dict[str, Any]]:
    """Return the rows of the `pretty` format for the members that have no key."""
    rows = (
        {"Group": group, "Site": one.site, "Member": one.name, "State": "absent"}
        for one in verdict.absent
    )
    return [{k: v for k, v in row.items() if v is not None} for row in rows]


def without_default_tags(row: Row) -> dict[str, Any]:
    tags, defaults = row.get("Tags", {}), Tags().model_dump()
    # `nofailover: false` overrides a priority of 0, and `nosync: false` likewise.
    shown = {
        name: value
        for name, value in tags.items()
        if name not in defaults
        or value != defaults[name]
        or tags.get(PRIORITY_TAGS.get(name), 1) != 1
    }
    others = {key: value for key, value in row.items() if key != "Tags"}
    return others | ({"Tags": shown} if shown else {})


def _row(
    cluster: ClusterView,
    settings: ClusterSettings,
    member: MemberView,
    with_port: bool,
    verdict: Verdict,
) -> dict[str, Any]:
    role = member_role(cluster, settings, member)
    shown = for_display(cluster, member)
    row: dict[str, Any] = {
        "Site": member.site,
        "Member": member.name,
        "Host": _host(member, with_port),
        "Role": role.replace("_", " ").title(),
        "State": shown.state if is_stale(cluster, member) else _state(shown, role),
        "TL": member.timeline,
    }
    if member.name != cluster.leader_name:
        row |= _positions(cluster, shown)
    elif (found := verdict.takeover) is not None:
        row |= {"Takeover after": found.after, "No takeover": found.blocker}
    if member.pending_restart:
        row["Pending restart"] = "*"
    row["Pending restart reason"] = _pending_reason(member)
    row["Scheduled restart"] = _scheduled_restart(member)
    row["Tags"] = json_object(member.tags.document) or None
    # This is not a table column. The `pretty` format prints it below the table.
    row["Trouble"] = verdict.problems.get(member.name)
    row["Slots at risk"] = {
        slot.name: slot.why for slot in member.slots_at_risk
    } or None
    if member.name == cluster.leader_name:
        row["Citus problems"] = list(member.citus_problems) or None
    return {key: value for key, value in row.items() if value not in (None, "")}


def _state(member: MemberView, role: str) -> str:
    state = member.state if member.state != NOT_PUBLISHED else ""
    return state if role == "leader" else member.replication_state or state


def member_role(
    cluster: ClusterView, settings: ClusterSettings, member: MemberView
) -> str:
    """Return the role to display: `leader`, `standby_leader`, `sync_standby`,
    `quorum_standby` or `replica`.
    """
    if member.name == cluster.leader_name:
        is_standby = settings.is_standby_cluster and member.role != "primary"
        return "standby_leader" if is_standby else "leader"
    sync = cluster.sync
    if settings.synchronous_mode and sync is not None and sync.leader:
        member_name = member.name.lower()
        if any(name.lower() == member_name for name in sync.standbys):
            return "quorum_standby" if settings.is_quorum_mode else "sync_standby"
    return "replica"


def _positions(cluster: ClusterView, member: MemberView) -> dict[str, Any]:
    """Return the LSN and lag cells of a replica.

    Older Patroni versions publish only `xlog_location`, the greater of the received and
    replayed LSN. It is then shown as the replayed LSN.
    """
    leader_lsn = cluster.status.optime if cluster.status else None
    received = member.receive_lsn
    replayed = member.replay_lsn or member.xlog_location
    return {
        "Receive LSN": lsn_text(received),
        "Receive Lag": _lag(leader_lsn, received),
        "Replay LSN": lsn_text(replayed),
        "Replay Lag": _lag(leader_lsn, replayed),
    }


def _lag(leader: LSN | None, member: LSN | None) -> int | None:
    """Return the member's lag in megabytes, or None if either LSN is unknown."""
    if not leader or not member:
        return None
    return round(max(0, leader - member) / MEGABYTE)


def lsn_text(lsn: LSN | None) -> str:
    return format_lsn(lsn) if lsn else "unknown"


def _needs_ports(members: Sequence[MemberView]) -> bool:
    addresses = [one for one in map(member_address, members) if one is not None]
    hosts = {host for host, _ in addresses}
    return len(hosts) < len(addresses) or any(
        port != POSTGRES_PORT for _, port in addresses
    )


def _host(member: MemberView, with_port: bool) -> str | None:
    address = member_address(member)
    if address is None:
        return None
    host, port = address
    return f"{host}:{port}" if with_port else host


def _pending_reason(member: MemberView) -> str | None:
    """Return one `name: old->new` line for each parameter that awaits a restart, or
    None if there is none.
    """
    lines = [
        f"{name}: {change.get('old_value')}->{change.get('new_value')}"
        for name, change in json_object(member.pending_restart_reason).items()
        if isinstance(change, Mapping)
    ]
    return "\n".join(lines) or None


def _scheduled_restart(member: MemberView) -> str | None:
    planned = json_object(member.scheduled_restart)
    if not planned.get("schedule"):
        return None
    text = str(planned["schedule"])
    if planned.get("postgres_version"):
        text += f" if version < {planned['postgres_version']}"
    return text


def json_object(text: str | None) -> dict[str, Any]:
    """Parse a JSON object. Return an empty dictionary if the text is missing or is not
    a JSON object.
    """
    try:
        value = json.loads(text or "{}")
    except ValueError, RecursionError:
        return {}
    return value if isinstance(value, dict) else {}


def with_age_text(row: Row) -> dict[str, Any]:
    """Return the row with its age as text, for the `pretty` format."""
    seconds = row.get(AGE_COLUMN.key)
    text = "unknown" if seconds is None else f"{seconds} s"
    mark = ", unconfirmed" if "Unconfirmed" in row and seconds is not None else ""
    return {**row, AGE_COLUMN.key: text + mark}


def shorten_for_display(row: Row) -> dict[str, Any]:
    """Return the row with overlong pending-restart reasons hidden, for the `pretty`
    format.
    """
    reason = row.get("Pending restart reason")
    if reason is None:
        return dict(row)
    lines = [
        line
        if len(line) <= MAXIMUM_REASON_LENGTH
        else line.partition(":")[0] + ": [hidden - too long]"
        for line in reason.splitlines()
    ]
    return {**row, "Pending restart reason": "\n".join(lines)}


def as_tree(cluster: ClusterView, rows: Sequence[Row]) -> list[dict[str, Any]]:
    """Arrange the rows as a replication tree, with each member indented below its
    upstream.

    Members that replicate from each other in a cycle come last, because they cannot be
    reached from the leader.
    """
    children: dict[str | None, list[Row]] = {}
    for row in rows:
        member = cluster.member(str(row["Member"]))
        assert member is not None
        children.setdefault(configured_upstream(cluster, member), []).append(row)
    leader = cluster.leader_name
    tree: list[dict[str, Any]] = []

    def add_subtree(name: str | None, level: int) -> None:
        for row in children.pop(name, []):
            is_root = row["Member"] == leader
            prefix = "" if is_root else "  " * (level - 1) + "+ "
            tree.append(
                {**_with_inline_tags(row), "Member": f"{prefix}{row['Member']}"}
            )
            add_subtree(str(row["Member"]), level + (0 if is_root else 1))

    add_subtree(None, 1)
    while children:
        add_subtree(next(iter(children)), 1)
    return tree


def _with_inline_tags(row: Row) -> dict[str, Any]:
    tags = row.get("Tags")
    return dict(row) if tags is None else {**row, "Tags": yaml_flow(tags)}
