"""Compute the statements that turn the rows of `pg_dist_node` into the desired ones.

Citus imposes these limits:

- The row of a group's primary keeps its ID. A failover changes addresses, never roles.
- Addresses are unique, so an exchange of two needs a temporary name.
- An update works while nodes are down. Adding or removing a node needs every primary to be up
  and to have current metadata, so neither is ever part of a change of primary.

A group is never removed, and rows outside the node cluster `default` belong to the user.
"""

from collections.abc import Iterator, Sequence

from regnal.actors.shared.conn_url import host_and_port
from regnal.messages.base import Seconds
from regnal.messages.citus import (
    AddNode,
    CheckGroup,
    CitusNode,
    CitusStatement,
    GroupMember,
    GroupStatus,
    NodeAddress,
    RemoveSecondary,
    UpdateNode,
)
from regnal.messages.frozen import frozen
from regnal.messages.settings import COORDINATOR_GROUP

TEMPORARY_SUFFIX = "-demoted"
"""The suffix of a host name that stands for no server. Patroni uses the same one."""


@frozen
class DesiredGroup:
    """The rows that one group should have."""

    group: int
    primary: NodeAddress | None
    """None if no leader runs as primary. The group's rows then stay as they are."""

    secondaries: tuple[NodeAddress, ...] = ()
    members: tuple[NodeAddress, ...] = ()
    """The addresses of all members, whatever their state."""

    leader: NodeAddress | None = None
    """The address of the leader, even if it has not been promoted yet."""


def desired_group(status: GroupStatus, *, is_promoted: bool) -> DesiredGroup:
    """Return the desired rows of a group. `is_promoted` means that its leader has announced
    that it runs as primary, which its member key may not show yet.
    """
    leader, primary, secondaries, members = None, None, [], []
    for member in status.members:
        address = address_of(member)
        if address is None:
            continue
        members.append(address)
        is_running = member.state == "running"
        if member.name == status.leader:
            leader = address
            if is_promoted or (is_running and member.role == "primary"):
                primary = address
        elif is_running and not member.noloadbalance:
            secondaries.append(address)
    return DesiredGroup(
        status.group, primary, tuple(secondaries), tuple(members), leader
    )


def address_of(member: GroupMember) -> NodeAddress | None:
    host, port = host_and_port(member.conn_url or "")
    return NodeAddress(host=host, port=int(port)) if host else None


def primary_row(nodes: Sequence[CitusNode], group: int) -> CitusNode | None:
    return next((n for n in nodes if n.group == group and n.role == "primary"), None)


def is_secondary_of(
    nodes: Sequence[CitusNode], group: int, address: NodeAddress
) -> bool:
    row = _row_at(nodes, address)
    return row is not None and (row.group, row.role) == (group, "secondary")


def find_conflict(
    nodes: Sequence[CitusNode], groups: Sequence[DesiredGroup], desired: DesiredGroup
) -> CitusNode | None:
    """Return the primary row of another group that has the desired primary's address and must
    keep it, or None.

    Such a row loses its address only if its own group is in the DCS and no member of that group
    has the address, as when Kubernetes has given it to another pod. Otherwise `citus.group` may
    be wrong, and the change would make the shards of a working node unreachable.
    """
    row = _row_at(nodes, desired.primary)
    if row is None or row.role != "primary" or row.group == desired.group:
        return None
    owner = next((one for one in groups if one.group == row.group), None)
    return row if owner is None or row.address in owner.members else None


def plan_check(
    nodes: Sequence[CitusNode], group: int, address: NodeAddress
) -> tuple[CheckGroup, ...]:
    """Return the check that must precede any change that makes `address` a group's primary.

    If its `citus.group` is wrong, Citus would overwrite the group number in its data, and look
    for shards there that it does not have. The group's known servers need no check.
    """
    row = _row_at(nodes, address)
    if group == COORDINATOR_GROUP or (row is not None and row.group == group):
        return ()
    return (CheckGroup(group=group, address=address),)


def plan_hold(
    nodes: Sequence[CitusNode], row: CitusNode, cooldown: Seconds
) -> UpdateNode:
    """Return the statement that locks the shards of the primary in `row`."""
    return UpdateNode(
        node=row, address=_temporary_address(nodes, row), cooldown=cooldown
    )


def plan_switch(
    nodes: Sequence[CitusNode], row: CitusNode, address: NodeAddress, cooldown: Seconds
) -> tuple[UpdateNode, ...]:
    """Return the statements, for one transaction, that give the primary in `row` a new address.

    `row` is the committed row. In `nodes`, a hold may have given it a temporary name.
    """
    current = next(node for node in nodes if node.id == row.id)
    occupant = _row_at(nodes, address)
    if occupant is None:
        return (UpdateNode(node=current, address=address, cooldown=cooldown),)
    statements = []
    if current.address == row.address:
        # The primary goes first, because only its update terminates blocking sessions.
        statements.append(plan_hold(nodes, row, cooldown))
        current = row.model_copy(update={"address": statements[0].address})
    if occupant.group == row.group:
        # A standby has become the primary, and the former primary takes its row.
        vacated = row.address
    else:
        vacated = _temporary_address((*nodes, current), occupant)
    return (
        *statements,
        UpdateNode(node=occupant, address=vacated, cooldown=cooldown),
        UpdateNode(node=current, address=address, cooldown=cooldown),
    )


def plan_maintenance(
    nodes: Sequence[CitusNode], desired: DesiredGroup, cooldown: Seconds
) -> Iterator[CitusStatement]:
    """Yield the statements that add a group or correct its secondaries.

    Each can run alone and in any order, and the plan must be computed again after it. The group
    must have no conflict (`find_conflict`).
    """
    if desired.primary is None:
        return
    row = primary_row(nodes, desired.group)
    if row is None:
        occupant = _row_at(nodes, desired.primary)
        if occupant is None:
            yield AddNode(group=desired.group, address=desired.primary, role="primary")
        else:
            yield plan_hold(nodes, occupant, cooldown)
        return
    if row.address != desired.primary:
        return
    obsolete = [
        node
        for node in nodes
        if (node.group, node.role, node.cluster)
        == (desired.group, "secondary", "default")
        and node.address not in desired.secondaries
    ]
    missing = [one for one in desired.secondaries if _row_at(nodes, one) is None]
    for node, address in zip(obsolete, missing, strict=False):
        yield UpdateNode(node=node, address=address, cooldown=cooldown)
    for address in missing[len(obsolete) :]:
        yield AddNode(group=desired.group, address=address, role="secondary")
    for node in obsolete[len(missing) :]:
        yield RemoveSecondary(node=node)


def find_unready_primary(
    nodes: Sequence[CitusNode], groups: Sequence[DesiredGroup]
) -> CitusNode | None:
    """Return a primary that prevents adding and removing nodes, or None if none is known to."""
    desired = {one.group: one.primary for one in groups}
    for node in nodes:
        is_elsewhere = desired.get(node.group, node.address) != node.address
        if (
            node.role == "primary"
            and node.is_active
            and (node.is_out_of_sync or is_elsewhere)
        ):
            return node
    return None


def _row_at(
    nodes: Sequence[CitusNode], address: NodeAddress | None
) -> CitusNode | None:
    return next((node for node in nodes if node.address == address), None)


def _temporary_address(nodes: Sequence[CitusNode], row: CitusNode) -> NodeAddress:
    address = row.address
    while _row_at(nodes, address) is not None:
        address = NodeAddress(host=address.host + TEMPORARY_SUFFIX, port=address.port)
    return address
