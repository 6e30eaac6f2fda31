"""Resolve prepared transactions without losing their commit records.

`recover_prepared_transactions()` deletes the commit record of each transaction that a node does
not list as prepared. A standby lists none. If a former primary runs as one at its old address, a
later call therefore finds committed transactions without a record, and rolls them back on that
node. Citus's periodic recovery is turned off for this reason, and this one takes its place.
"""

from collections.abc import Iterator

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.citus.copies import (
    IDENTITY,
    IsCopy,
    find_listed_primaries,
    reject_other_primary,
)
from regnal.bridges.citus.node_changes import can_all_nodes_commit
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.server.connections import Row, SessionFailed
from regnal.messages.citus import NodeAddress
from regnal.messages.settings import COORDINATOR_GROUP

PRIMARIES = """
SELECT n.groupid, n.hasmetadata, n.nodename, n.nodeport, r.success, r.result
  FROM pg_dist_node AS n, master_run_on_worker(ARRAY[n.nodename], ARRAY[n.nodeport], ARRAY[%s], false) AS r
 WHERE n.noderole = 'primary' AND n.isactive ORDER BY n.groupid"""

FIND_SHARD = """
SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_class WHERE relkind IN ('r', 'p', 'f')
                            AND relname ~ '_SHARD_ID$') THEN 'present'
            WHEN EXISTS (SELECT FROM pg_catalog.pg_prepared_xacts) THEN 'unknown'
            ELSE 'missing' END"""
"""Remote query for a shard. A prepared transaction may be the one that creates it."""

WITHOUT_SHARDS = """
SELECT n.groupid, n.nodename, n.nodeport, p.shardid, r.result
  FROM pg_dist_node AS n,
       LATERAL (SELECT shardid FROM pg_dist_placement WHERE groupid = n.groupid AND shardstate = 1
                 ORDER BY placementid LIMIT 1) AS p,
       master_run_on_worker(ARRAY[n.nodename], ARRAY[n.nodeport],
                            ARRAY[replace(%s, 'SHARD_ID', p.shardid::text)], false) AS r
 WHERE n.noderole = 'primary' AND n.isactive AND r.result IS DISTINCT FROM 'present'"""
"""Query for the primaries that are not known to have the oldest shard of their group. The group
number proves nothing, because Citus writes it into any server that a row is changed to.
"""

SKIP_GROUPS = """
INSERT INTO pg_dist_poolinfo
SELECT nodeid, 'host=/dev/null' FROM pg_dist_node WHERE noderole = 'primary' AND groupid = ANY(%s)
    ON CONFLICT (nodeid) DO UPDATE SET poolinfo = excluded.poolinfo"""
"""Statement that makes the recovery's connections to nodes fail at once. Its transaction is always
rolled back. A change of `pg_dist_node` would wait while Citus synchronizes a node that hangs.
"""

OTHER_DATABASES = """
SELECT DISTINCT datname FROM pg_stat_activity
 WHERE application_name = 'Citus Maintenance Daemon' AND datname <> current_database()"""


def recover_transactions(
    query: Query, options: PostgresOptions, *, is_confirmed: bool = False
) -> None:
    """Commit or roll back the prepared transactions that began on this node.

    A node is skipped unless it has just responded as the primary of its group. If another group's
    primary has taken its address, Citus would find no commit records for that server, and would
    roll back committed transactions.

    Records are deleted only if each node has its group's data, and was its primary throughout. A
    primary cannot become a standby without a restart. The rollback does not undo what was done on the nodes.

    Nothing is done while `pg_dist_node` names another server as the primary of this group,
    unless `is_confirmed` says that the managed database names this one. The rows in other
    databases do not follow a failover.
    """
    rows = query(PRIMARIES, [IDENTITY])
    ((own,),) = query(IDENTITY, ())
    _reject_copy(query, own, rows)
    if not is_confirmed and not all(_own_rows(own, rows, options)):
        return
    unverified = [row[0] for row in rows if not _is_verified(row)]
    query("BEGIN", ())
    if unverified:
        query(SKIP_GROUPS, [unverified])
    query("SELECT recover_prepared_transactions()", ())
    doubtful = [] if unverified else query(WITHOUT_SHARDS, [FIND_SHARD])
    is_verified = not unverified and rows == query(PRIMARIES, [IDENTITY])
    # A commit that no standby has confirmed can become a prepared transaction again.
    is_final = is_verified and not doubtful and can_all_nodes_commit(query)
    query("COMMIT" if is_final else "ROLLBACK", ())
    _report_empty_workers(rows)
    if doubtful:
        _report_missing_shards(query, doubtful)


def find_other_databases(query: Query) -> list[str]:
    """Return the other databases in which Citus would have run its periodic recovery."""
    return [name for (name,) in query(OTHER_DATABASES, ())]


def is_listed_as_primary(query: Query, options: PostgresOptions) -> bool:
    """Return True if `pg_dist_node` names this server as the primary of its group. Raises IsCopy."""
    ((own,),) = query(IDENTITY, ())
    rows = query(PRIMARIES, [IDENTITY])
    _reject_copy(query, own, rows)
    return any(_own_rows(own, rows, options))


def _own_rows(
    own: str, primaries: list[Row], options: PostgresOptions
) -> Iterator[bool]:
    """Yield whether the primary row of this server's group, if any, is known to be this server."""
    address = options.connect_host, options.connect_port
    return (
        result == own or (host, str(port)) == address
        for group, _, host, port, _, result in primaries
        if own.startswith(f"f {group} ")
    )


def _report_empty_workers(primaries: list[Row]) -> None:
    """Raise SessionFailed if a worker that has received metadata no longer knows its group."""
    for group, has_metadata, host, port, success, result in primaries:
        if group and has_metadata and success and result.startswith("f 0 "):
            raise SessionFailed(
                f"{host}:{port} lacks the metadata of group {group}; if that group was created "
                "again, its shards are missing too"
            )


def _report_missing_shards(query: Query, doubtful: list[Row]) -> None:
    """Raise SessionFailed if a shard is still missing, so that it was not just dropped or moved."""
    for row in query(WITHOUT_SHARDS, [FIND_SHARD]):
        group, host, port, shard, result = row
        if result == "missing" and row in doubtful:
            raise SessionFailed(
                f"{host}:{port} lacks shard {shard} of group {group}; if that group was created "
                "again, bring back its original data"
            )


def _is_verified(primary: Row) -> bool:
    """Return True if a primary of the row's group has responded at the row's address."""
    group, has_metadata, _, _, success, result = primary
    # A node without metadata reports group 0.
    groups = (group,) if has_metadata else (group, 0)
    return bool(success) and any(result.startswith(f"f {one} ") for one in groups)


def _reject_copy(query: Query, own: str, primaries: list[Row]) -> None:
    """Raise IsCopy if another server is the primary of this server's group."""
    for group, _, host, port, success, result in primaries:
        if success:
            reject_other_primary(own, result, group, NodeAddress(host=host, port=port))
    for group, _, host, port, _, result in primaries:
        if group != COORDINATOR_GROUP and result == own:
            _reject_replaced_worker(
                query, group, NodeAddress(host=host, port=port), primaries
            )


def _reject_replaced_worker(
    query: Query, group: int, address: NodeAddress, primaries: list[Row]
) -> None:
    """Raise IsCopy if the other nodes have replaced this server, whose own rows still name it.

    The coordinator's rows decide. The workers are asked only if it does not respond, because
    their rows are updated later.
    """
    witnesses = {
        other: NodeAddress(host=host, port=port)
        for other, has_metadata, host, port, success, result in primaries
        if success and other != group and result.startswith(f"f {other} ")
        if has_metadata or other == COORDINATOR_GROUP
    }
    coordinator = witnesses.get(COORDINATOR_GROUP)
    nodes = [coordinator] if coordinator else list(witnesses.values())
    for node, listed in find_listed_primaries(query, nodes, group).items():
        if listed != address:
            raise IsCopy(f"{node} lists {listed} as the primary of group {group}")
