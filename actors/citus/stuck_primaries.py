"""Find the primaries for which a backend of the coordinator may wait indefinitely."""

from collections.abc import Iterator

from regnal.actors.citus.plan import is_secondary_of, primary_row
from regnal.actors.citus.state import CitusState
from regnal.messages.citus import CitusNode, NodeAddress


def find_stuck_primaries(state: CitusState) -> Iterator[CitusNode]:
    """Yield each primary row whose member no longer holds its group's lease, or is a
    worker that cannot commit.
    """
    nodes = state.nodes or ()
    for desired in state.desired:
        row = primary_row(nodes, desired.group)
        if row is None:
            continue
        if row.address == desired.leader:
            if cannot_commit(state, row.group) and row.group != state.group:
                yield row
        elif state.leader_of(row.group) is None or (
            desired.leader is not None and is_replaced(state, row, desired.leader)
        ):
            yield row


def find_stuck_participants(state: CitusState) -> Iterator[CitusNode]:
    """Yield the stuck primaries that take part in adding or removing a node."""
    return (row for row in find_stuck_primaries(state) if row.is_active)


def cannot_commit(state: CitusState, group: int) -> bool:
    return any(
        one.group == group and one.cannot_commit for one in state.duty.groups or ()
    )


def is_replaced(state: CitusState, row: CitusNode, address: NodeAddress) -> bool:
    """Return True if `address` is that of another server than the primary in `row`."""
    return row.group in state.duty.new_leaders or is_secondary_of(
        state.nodes or (), row.group, address
    )
