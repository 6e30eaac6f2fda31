"""Resolve prepared transactions without losing their commit records.

`recover_prepared_transactions()` deletes the commit record of each transaction that a node does
not list as prepared. A standby lists none. If a former primary runs as one at its old address, a
later call therefore finds committed transactions without a record, and rolls them back on that
node. Citus's periodic recovery is turned off for this reason, and this one takes its place.
"""

from collections.abc import Sequence

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.postgres.server.connections import Row, SessionFailed
from regnal.messages.citus import NodeAddress

IDENTITY = """
SELECT concat_ws(' ', pg_is_in_recovery(), groupid, extract(epoch FROM pg_postmaster_start_time()))
  FROM pg_catalog.pg_dist_local_group"""

PRIMARIES = """
SELECT n.groupid, n.hasmetadata, n.nodename, n.nodeport, r.success, r.result
  FROM pg_dist_node AS n, master_run_on_worker(ARRAY[n.nodename], ARRAY[n.nodeport], ARRAY[%s], false) AS r
 WHERE n.noderole = 'primary' AND n.isactive ORDER BY n.groupid"""

COORDINATORS = """
SELECT 0, true, node_name, node_port, success, result
  FROM master_run_on_worker(%s::text[], %s::int[], %s::text[], true)"""

OTHER_DATABASES = """
SELECT DISTINCT datname FROM pg_stat_activity
 WHERE application_name = 'Citus Maintenance Daemon' AND datname <> current_database()"""


def recover_transactions(query: Query) -> None:
    """Commit or roll back the prepared transactions that began on this node.

    Records are deleted only if each node was the primary of its group throughout. A primary cannot
    become a standby without a restart. The rollback does not undo what was done on the nodes.
    """
    before = _identify_primaries(query)
    query("BEGIN", ())
    query("SELECT recover_prepared_transactions()", ())
    is_verified = before is not None and before == _identify_primaries(query)
    query("COMMIT" if is_verified else "ROLLBACK", ())


def check_original(query: Query, addresses: Sequence[NodeAddress]) -> None:
    """Raise SessionFailed if another server is the coordinator's primary at one of `addresses`."""
    hosts, ports = [one.host for one in addresses], [one.port for one in addresses]
    _reject_copy(query, query(COORDINATORS, [hosts, ports, [IDENTITY] * len(hosts)]))


def find_other_databases(query: Query) -> list[str]:
    """Return the other databases in which Citus would have run its periodic recovery."""
    return [name for (name,) in query(OTHER_DATABASES, ())]


def _identify_primaries(query: Query) -> list[Row] | None:
    """Return the address and start time of each node, or None unless all are the right ones."""
    rows = query(PRIMARIES, [IDENTITY])
    _reject_copy(query, rows)
    for group, has_metadata, _, _, success, result in rows:
        # Only a node with metadata knows its group.
        if not success or not result.startswith(
            f"f {group} " if has_metadata else "f "
        ):
            return None
    return rows


def _reject_copy(query: Query, primaries: list[Row]) -> None:
    """Raise SessionFailed if another server runs as the primary of this server's group.

    A copy of a node, such as a restored backup, would take the prepared transactions of the
    original for its own. It lacks their commit records, and would roll them back.
    """
    ((own,),) = query(IDENTITY, ())
    for group, _, host, port, success, result in primaries:
        prefix = f"f {group} "
        if (
            success
            and result != own
            and all(one.startswith(prefix) for one in (own, result))
        ):
            raise SessionFailed(
                f"another server ({host}:{port}) runs as the primary of group {group}, "
                "so these data are a copy; keep this server from reaching the original's nodes"
            )
