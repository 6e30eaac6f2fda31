"""Resolve prepared transactions without losing their commit records.

`recover_prepared_transactions()` deletes the commit record of each transaction that a node does
not list as prepared. A standby lists none. If a former primary runs as one at its old address, a
later call therefore finds committed transactions without a record, and rolls them back on that
node. Citus's periodic recovery is turned off for this reason, and this one takes its place.
"""

from collections.abc import Container, Iterator
from contextlib import contextmanager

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
from regnal.bridges.postgres.server.replication_view import REQUIRED_STANDBY_COUNT
from regnal.messages.citus import NodeAddress
from regnal.messages.reasons import Reason, because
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
"""Statement that makes the recovery's connections to nodes fail at once. Its rows are never
committed. A change of `pg_dist_node` would wait while Citus synchronizes a node that hangs.
"""

TAKE_POOLINFO = """
DELETE FROM pg_dist_poolinfo
 WHERE nodeid IN (SELECT nodeid FROM pg_dist_node WHERE noderole = 'primary' AND groupid = ANY(%s))
RETURNING nodeid, poolinfo"""

HAS_RECORDS = (
    "SELECT current_database() FROM pg_dist_transaction WHERE groupid = %s LIMIT 1"
)

RECORDS_END = "SELECT pg_current_wal_flush_lsn()::text FROM pg_dist_transaction LIMIT 1"

IS_UNCONFIRMED = f"""
SELECT pg_sleep(0.05) WHERE {REQUIRED_STANDBY_COUNT} > (
       SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum') AND flush_lsn >= %s)"""  # noqa: S608 - no user input
"""Query that returns a row, after a pause, if the synchronous standbys lack an LSN."""

CONFIRMATION_ATTEMPTS = 100
"""Enough for the 5 s that a standby can take to reconnect."""

OTHER_DATABASES = """
SELECT DISTINCT datname FROM pg_stat_activity
 WHERE application_name = 'Citus Maintenance Daemon' AND datname <> current_database()"""


def recover_transactions(
    query: Query, options: PostgresOptions, *, is_confirmed: bool = False
) -> list[Reason]:
    """Commit or roll back the prepared transactions that began on this node, and return a reason
    for each group whose commit records are kept.

    A node is skipped unless it has just responded as the primary of its group. If another group's
    primary has taken its address, Citus would find no commit records for that server, and would
    roll back committed transactions.

    A group's records are deleted only if its node has the group's data, and was its primary
    throughout. If one is in doubt, the recovery is repeated without it for the sake of the others.

    Nothing is done while `pg_dist_node` names another server as the primary of this group,
    unless `is_confirmed` says that the managed database names this one. The rows in other
    databases do not follow a failover.
    """
    _wait_for_standbys(query)
    rows = query(PRIMARIES, [IDENTITY])
    ((own,),) = query(IDENTITY, ())
    _reject_copy(query, own, rows)
    if not is_confirmed and not all(_own_rows(own, rows, options)):
        return []
    kept = {
        row[0]: "CITUS_RECORDS_NEED_PRIMARY" for row in rows if not _is_verified(row)
    }
    without_shards: list[Row] = []
    while True:
        query("BEGIN", ())
        with _skipping(query, list(kept)):
            query("SELECT recover_prepared_transactions()", ())
            without_shards += query(WITHOUT_SHARDS, [FIND_SHARD])
            doubts = dict(_find_doubts(query, rows, kept, without_shards))
        # The rollback restores the records, and does not undo what was done on the nodes.
        query("ROLLBACK" if doubts else "COMMIT", ())
        if not doubts:
            break
        kept |= doubts
    _report_empty_workers(rows)
    if missing := [row for row in without_shards if row[-1] == "missing"]:
        _report_missing_shards(query, missing)
    return [
        because(
            kept[group],
            group=group,
            database=database,
            address=str(NodeAddress(host=host, port=port)),
        )
        for group, _, host, port, _, _ in rows
        if group in kept
        for (database,) in query(HAS_RECORDS, [group])
    ]


def _wait_for_standbys(query: Query) -> None:
    """Raise SessionFailed unless the synchronous standbys soon have the commit records. A restart
    makes those visible whose commits were still waiting, and a failover could then lose them.
    """
    for position in query(RECORDS_END, ()):
        if all(query(IS_UNCONFIRMED, position) for _ in range(CONFIRMATION_ATTEMPTS)):
            raise SessionFailed(
                "the synchronous standbys have not confirmed the commit records"
            )


@contextmanager
def _skipping(query: Query, groups: list[int]) -> Iterator[None]:
    """Make the primaries of these groups unreachable for the open transaction, during the block."""
    if not groups:
        yield
        return
    original = query(TAKE_POOLINFO, [groups])
    query(SKIP_GROUPS, [groups])
    yield
    query(TAKE_POOLINFO, [groups])
    for row in original:
        query("INSERT INTO pg_dist_poolinfo VALUES (%s, %s)", row)


def _find_doubts(
    query: Query, before: list[Row], skipped: Container[int], without_shards: list[Row]
) -> Iterator[tuple[int, str]]:
    """Yield each group that was not skipped but must keep its records, with the code of the reason.

    A primary cannot become a standby without a restart, which changes its row.
    """
    after = query(PRIMARIES, [IDENTITY])
    are_all_verified = all(map(_is_verified, before))
    for row in dict.fromkeys((*before, *after)):
        group, has_metadata, host, port, _, _ = row
        if group in skipped:
            continue
        # A worker without metadata could be the one that is missing at another address.
        is_identified = has_metadata or group == COORDINATOR_GROUP or are_all_verified
        if not (is_identified and row in before and row in after):
            yield group, "CITUS_RECORDS_NEED_PRIMARY"
        elif any(one[0] == group for one in without_shards):
            yield group, "CITUS_RECORDS_NEED_SHARD"
        elif not can_all_nodes_commit(query, NodeAddress(host=host, port=port)):
            # A commit that no standby has confirmed can become a prepared transaction again.
            yield group, "CITUS_RECORDS_NEED_STANDBY"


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


def _report_missing_shards(query: Query, missing: list[Row]) -> None:
    """Raise SessionFailed if a shard is still missing, so that it was not just dropped or moved."""
    for row in query(WITHOUT_SHARDS, [FIND_SHARD]):
        group, host, port, shard, _ = row
        if row in missing:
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
