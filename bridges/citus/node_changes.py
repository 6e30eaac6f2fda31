"""What must hold on the nodes before one is added or removed.

Such a change locks `pg_dist_node`, so DDL and writes to reference tables wait while it does.
"""

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.postgres.server.connections import SessionFailed
from regnal.bridges.postgres.server.replication_view import REQUIRED_STANDBY_COUNT
from regnal.messages.citus import CheckGroup, NodeAddress
from regnal.messages.settings import COORDINATOR_GROUP

REMOTE_QUERY = """
SELECT success, result FROM master_run_on_worker(ARRAY[%s], ARRAY[%s], ARRAY[%s], false)"""
"""A remote query returns one value, and does not take part in the local transaction."""

GROUP_QUERY = "SELECT groupid FROM pg_catalog.pg_dist_local_group"

SHARDS_QUERY = """
SELECT string_agg(CASE repmodel WHEN 't' THEN md5(shardid || nspname || '.' || relname) ELSE '-' END, ' ')
  FROM pg_catalog.pg_dist_shard JOIN pg_catalog.pg_dist_partition USING (logicalrelid)
  JOIN pg_catalog.pg_class ON pg_class.oid = logicalrelid
  JOIN pg_catalog.pg_namespace ON pg_namespace.oid = relnamespace
 WHERE shardid IN (SELECT shardid FROM pg_catalog.pg_dist_placement WHERE {placements})"""
"""Query for a word that identifies each shard of a reference table, and `-` for any other shard."""

OWN_SHARDS_QUERY = SHARDS_QUERY.format(placements=f"groupid = ({GROUP_QUERY})")
REFERENCE_SHARDS_QUERY = SHARDS_QUERY.format(placements="repmodel = 't'")

TABLE_NAMES_QUERY = """
SELECT quote_literal(array_agg(logicalrelid::text)) FROM pg_dist_partition"""

NAMESAKES_QUERY = """
SELECT left(string_agg(name, ', '), 200) FROM unnest({names}::text[]) AS name, to_regclass(name) AS own
 WHERE own NOT IN (SELECT logicalrelid FROM pg_catalog.pg_dist_partition)
   AND EXISTS (
       WITH RECURSIVE tree (relid) AS (
         SELECT own::oid UNION SELECT inhrelid FROM pg_catalog.pg_inherits JOIN tree ON inhparent = relid)
       SELECT FROM tree WHERE pg_relation_size(relid) > 0)"""

CAN_COMMIT_QUERY = f"""
SELECT current_setting('synchronous_commit') IN ('off', 'local') OR {REQUIRED_STANDBY_COUNT} <= (
       SELECT count(*) FROM pg_catalog.pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))"""  # noqa: S608 - no user input

PREPARED_QUERY = """
SELECT coalesce(string_agg(gid, ' '), '') FROM pg_catalog.pg_prepared_xacts
 WHERE database = current_database() AND gid ~ '^citus_0(_[0-9]+)+$'"""
"""Query for the transactions that the coordinator has prepared."""

OPEN_SESSIONS = """
FROM pg_catalog.pg_stat_activity
 WHERE datname = current_database() AND application_name ~ '^citus_internal' AND xact_start IS NOT NULL"""
"""The sessions in which another node has an open transaction."""

PRIMARIES_QUERY = """
SELECT nodename, nodeport FROM pg_dist_node WHERE noderole = 'primary' AND isactive AND groupid >= %s"""


def check_group(query: Query, check: CheckGroup) -> None:
    """Raise SessionFailed unless the server may be the primary of the group.

    A new server, and one without metadata, report the coordinator's group.
    """
    address = check.address
    group = int(_ask(query, address, GROUP_QUERY))
    known = _known_groups(query)
    if group in known - {check.group, COORDINATOR_GROUP}:
        raise SessionFailed(
            f"the data of {address} belong to group {group}; correct its citus.group"
        )
    # Adding a node replaces its metadata, and rolls back its prepared transactions.
    if check.group not in known and _has_unknown_shards(query, address):
        raise SessionFailed(
            f"{address} has Citus tables that this coordinator does not know; bring back the "
            f"coordinator's data, or call citus_add_node() with groupid => {check.group} to "
            "discard that node's metadata"
        )
    if check.group not in known and (names := _find_tables_in_the_way(query, address)):
        raise SessionFailed(
            f"adding {address} would drop its own tables {names}, which have the names of Citus "
            "tables; rename or drop them"
        )


def _has_unknown_shards(query: Query, address: NodeAddress) -> bool:
    """Return True if a server has any shard except copies of this cluster's reference tables,
    which a worker keeps when it is removed.
    """
    ((references,),) = query(REFERENCE_SHARDS_QUERY, ())
    return not set(_ask(query, address, OWN_SHARDS_QUERY).split()) <= set(
        (references or "").split()
    )


def _find_tables_in_the_way(query: Query, address: NodeAddress) -> str:
    """Return a list of the server's ordinary, nonempty tables that Citus would replace."""
    ((names,),) = query(TABLE_NAMES_QUERY, ())
    return _ask(query, address, NAMESAKES_QUERY.format(names=names)) if names else ""


def check_workers_can_commit(query: Query, *added: NodeAddress) -> None:
    """Raise SessionFailed if a commit on a worker, or on an `added` server, would wait for a
    synchronous standby that is not connected.
    """
    for address in (*added, *_primaries(query, COORDINATOR_GROUP + 1)):
        if not _can_commit(query, address):
            raise SessionFailed(
                f"commits on {address} wait for a synchronous standby; start one in its group"
            )


def can_all_nodes_commit(query: Query, *addresses: NodeAddress) -> bool:
    """Return True if these primaries, or else all, are known to have their synchronous standbys."""
    try:
        return all(
            _can_commit(query, one)
            for one in addresses or _primaries(query, COORDINATOR_GROUP)
        )
    except SessionFailed:
        return False


def _primaries(query: Query, first_group: int) -> list[NodeAddress]:
    return [
        NodeAddress(host=host, port=port)
        for host, port in query(PRIMARIES_QUERY, [first_group])
    ]


def _can_commit(query: Query, address: NodeAddress) -> bool:
    return _ask(query, address, CAN_COMMIT_QUERY) == "t"


def roll_back_earlier_attempt(query: Query, group: int, address: NodeAddress) -> None:
    """Roll back what a canceled attempt to add a worker, or one by a coordinator that was then
    lost, has left open or prepared on it.

    The cleanup after a failover visits only the nodes in `pg_dist_node`, and another attempt would
    wait for that transaction. The lock shows that the earlier one can no longer commit.
    """
    is_open = _ask(query, address, f"SELECT count(*) > 0 {OPEN_SESSIONS}") == "t"
    if not is_open and not _ask(query, address, PREPARED_QUERY):
        return
    query("BEGIN", ())
    query("LOCK pg_catalog.pg_dist_node IN ROW SHARE MODE", ())
    if group not in _known_groups(query):
        _ask(query, address, f"SELECT count(pg_terminate_backend(pid)) {OPEN_SESSIONS}")
        for name in _ask(query, address, PREPARED_QUERY).split():
            _ask(query, address, f"ROLLBACK PREPARED '{name}'")
    query("COMMIT", ())


def _known_groups(query: Query) -> set[int]:
    return {group for (group,) in query("SELECT groupid FROM pg_dist_node", ())}


def _ask(query: Query, address: NodeAddress, statement: str) -> str:
    """Run a statement on a server, and return its result. Raises SessionFailed."""
    ((success, result),) = query(REMOTE_QUERY, [address.host, address.port, statement])
    if not success:
        raise SessionFailed(f"could not query {address}: {result}")
    return str(result or "")
