"""Detect that the local data are a copy of a node whose cluster is still running.

A copy is a restored backup, a promoted standby cluster, or a former primary that has been started
with another `scope`, `namespace` or DCS. It would take the prepared transactions of the original
for its own, find no commit records for them, and roll them back.
"""

from collections.abc import Sequence

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.messages.citus import CheckOriginal, NodeAddress
from regnal.messages.settings import COORDINATOR_GROUP

IDENTITY = """
SELECT concat_ws(' ', pg_is_in_recovery(), groupid, extract(epoch FROM pg_postmaster_start_time()))
  FROM pg_catalog.pg_dist_local_group"""

LISTED_PRIMARY = """
SELECT nodeport || ' ' || nodename FROM pg_catalog.pg_dist_node
 WHERE groupid = {group} AND noderole = 'primary'"""

REMOTE_QUERIES = """
SELECT node_name, node_port, result
  FROM master_run_on_worker(%s::text[], %s::int[], %s::text[], true) WHERE success"""


class IsCopy(SessionFailed):
    """The local data are a copy of a node whose cluster is still running."""

    def __init__(self, evidence: str) -> None:
        super().__init__(
            f"these data are a copy, and {evidence}; correct this member's scope, namespace and "
            "DCS, or keep this server from reaching the original's nodes"
        )


def check_original(query: Query, check: CheckOriginal) -> None:
    """Raise IsCopy if the original responds at one of the addresses, or at one that a worker has
    for the coordinator's primary.
    """
    ((own,),) = query(IDENTITY, ())
    # All known addresses are asked at once, because each lost host costs a connection timeout.
    identities = _ask_all(query, (*check.addresses, *check.workers), IDENTITY)
    workers = [one for one in check.workers if one in identities]
    listed = find_listed_primaries(query, workers, COORDINATOR_GROUP).values()
    unasked = [one for one in dict.fromkeys(listed) if one not in check.addresses]
    identities |= _ask_all(query, unasked, IDENTITY)
    for address, identity in identities.items():
        reject_other_primary(own, identity, COORDINATOR_GROUP, address)
    for address, identity in identities.items():
        if check.is_known_copy and identity != own:
            raise IsCopy(f"a node of the original ({address}) responds")


def reject_other_primary(
    own: str, identity: str, group: int, address: NodeAddress
) -> None:
    """Raise IsCopy if two results of `IDENTITY` are from different primaries of the group."""
    if identity != own and all(
        one.startswith(f"f {group} ") for one in (own, identity)
    ):
        raise IsCopy(f"the primary of group {group} runs at {address}")


def find_listed_primaries(
    query: Query, nodes: Sequence[NodeAddress], group: int
) -> dict[NodeAddress, NodeAddress]:
    """Return the primary of the group according to `pg_dist_node` on each node that responds."""
    results = _ask_all(query, nodes, LISTED_PRIMARY.format(group=group))
    parts = {node: result.partition(" ") for node, result in results.items()}
    return {
        node: NodeAddress(host=host, port=int(port))
        for node, (port, _, host) in parts.items()
    }


def _ask_all(
    query: Query, nodes: Sequence[NodeAddress], statement: str
) -> dict[NodeAddress, str]:
    """Run a statement on all nodes in parallel, and return the value of each that returns a row."""
    if not nodes:
        return {}
    hosts, ports = [one.host for one in nodes], [one.port for one in nodes]
    rows = query(REMOTE_QUERIES, [hosts, ports, [statement] * len(nodes)])
    return {
        NodeAddress(host=host, port=port): result
        for host, port, result in rows
        if result
    }
