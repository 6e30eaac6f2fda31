"""End what a lost primary has left behind: connections to it, and sessions that it had opened.

Both keep their locks until TCP gives up, which takes between minutes and hours. Terminating a
backend that waits for a lost host does not help, because it then waits for that host to accept a
cancel request.
"""

from math import inf
from pathlib import Path

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.dns import cached_addresses
from regnal.bridges.host.sockets import shut_down_connections
from regnal.bridges.postgres.process.pid_file import find_postmaster
from regnal.bridges.postgres.process.processes import child_pids
from regnal.messages.base import Seconds
from regnal.messages.citus import CitusNode, DisconnectNode, NodeDisconnected

ORIGINS = """
FROM get_all_active_transactions() AS t JOIN pg_stat_activity AS a ON a.pid = t.process_id
WHERE t.process_id = t.global_pid % 10000000000"""
"""The backends in which transactions begin. The `global_pid` by which Citus identifies each ends
with its own PID. It begins with the ID of any row of its group, which may have been removed since.
"""

ORIGIN_KEY = "global_pid || ':' || extract(epoch FROM backend_start)"
WRITER_KEY = "global_pid || ':' || extract(epoch FROM transaction_stamp)"
"""Both times are from the origin's clock. A backend on a new primary can have the `global_pid` of
one on the lost primary, but it started after that backend's transaction.
"""

REMOTE_WRITERS = """
FROM get_all_active_transactions() AS t JOIN pg_stat_activity AS a ON a.pid = t.process_id
WHERE t.worker_query AND t.global_pid <> 0 AND t.transaction_number <> 0 AND a.datname = current_database()
  AND a.xact_start <= clock_timestamp() - interval '{age} s'
  AND (a.backend_xid IS NOT NULL
       OR a.pid IN (SELECT l.pid FROM pg_locks AS l WHERE l.locktype = 'advisory')
       OR a.pid IN (SELECT unnest(pg_blocking_pids(l.pid)) FROM pg_locks AS l WHERE NOT l.granted))"""
"""The sessions that write on behalf of such a backend, whose `global_pid` they show, or that block
another session. A writer can hold or await Citus's advisory locks before it has a transaction ID.
Other readers are left alone, because their backend may be on a standby.
"""

ROUTINE_ORPHAN_AGE: Seconds = 30.0
"""Minimum age of an orphan while no primary has changed. It spares the clients of standbys."""

SHARD_LOCKS = """
FROM pg_locks
WHERE locktype = 'advisory' AND granted
  AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND (objsubid, classid::bigint, objid::bigint) IN (
    SELECT class, first, second
      FROM (SELECT shardid, colocationid, row_number() OVER (PARTITION BY logicalrelid ORDER BY
                     CASE partmethod WHEN 'h' THEN shardminvalue::int END) - 1 AS position
              FROM pg_dist_shard JOIN pg_dist_partition USING (logicalrelid)) AS shard
      JOIN pg_dist_placement USING (shardid),
      LATERAL (VALUES (4, shardid >> 32, shardid & 4294967295), (8, position, colocationid))
        AS tag (class, first, second)
     WHERE groupid = %s)"""
"""The locks on the metadata of a group's shards, which every writer holds. Citus identifies a
shard by its ID (class 4), or by its position in its colocation group (class 8).
"""

SUBSCRIPTIONS = r"""
SELECT string_agg(concat_ws(' ', substring(subname FROM '\d+$'),
                            substring(subconninfo FROM $$host='[^']*' port=\d+$$)), E'\n')
  FROM pg_subscription WHERE subname ~ '^citus_shard_(move|split)_subscription_'"""
"""Query for the operation ID and the source of each shard move that copies to a node."""

CANCEL_OPERATION = """
SELECT count(pg_cancel_backend(pid)) FROM pg_locks
 WHERE locktype = 'advisory' AND granted AND objsubid = 10
   AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
   AND (classid::bigint << 32) + objid::bigint = %s"""
"""The backend that runs a shard move holds a lock of class 10 on its operation ID."""


def disconnect_node(data_dir: Path, command: DisconnectNode) -> NodeDisconnected:
    """Shut down the local server's connections to a node."""
    address = command.address
    try:
        postmaster = find_postmaster(data_dir)
        backends = child_pids(postmaster.pid) if postmaster else ()
        count = shut_down_connections(
            backends, cached_addresses(address.host), address.port
        )
    except OSError as error:
        return NodeDisconnected(address=address, count=0, error=error.strerror)
    return NodeDisconnected(address=address, count=count)


def end_blocking_transactions(query: Query, node: CitusNode) -> None:
    """Terminate the local transactions that have kept a primary's address from being changed.

    Citus does that in a background worker. If none is free, it gives up after the cooldown.
    """
    if node.role == "primary":
        query(f"SELECT count(pg_terminate_backend(pid)) {SHARD_LOCKS}", [node.group])


def end_orphaned_transactions(query: Query, min_age: Seconds) -> None:
    """Terminate the writing sessions on all nodes whose client backend is on no primary.

    The sessions are listed first, so a backend that is missing afterward has either ended or has
    run on a server that has been replaced. Nothing happens unless every worker responds.
    """
    sessions = REMOTE_WRITERS.format(age=min_age)
    writers = _list_on_all_nodes(query, WRITER_KEY, sessions)
    origins = _list_on_all_nodes(query, ORIGIN_KEY, ORIGINS) if writers else None
    if writers is None or origins is None:
        return
    started_at = dict(map(_parse_key, origins))
    parsed = {key: _parse_key(key) for key in sorted(writers)}
    if orphans := ", ".join(
        f"'{key}'"
        for key, (origin, at) in parsed.items()
        if started_at.get(origin, inf) > at
    ):
        ending = f"SELECT count(pg_terminate_backend(pid)) {sessions} AND {WRITER_KEY} IN ({orphans})"
        query(ending, ())
        query("SELECT count(*) FROM run_command_on_workers(%s)", [ending])


def cancel_moves_from_former_primaries(query: Query) -> None:
    """Cancel the shard moves and splits that subscribe to a server that is no longer a primary.

    Such a move only polls its target, and would keep its locks for two hours.
    """
    rows = query(
        "SELECT success, result FROM run_command_on_workers(%s)", [SUBSCRIPTIONS]
    )
    results = [result for success, result in rows if success]
    results.append(query(SUBSCRIPTIONS, ())[0][0] or "")
    primaries = {
        f"host='{host}' port={port}"
        for host, port in query(
            "SELECT nodename, nodeport FROM pg_dist_node WHERE noderole = 'primary'", ()
        )
    }
    for line in (line for result in results for line in result.splitlines()):
        operation, _, source = line.partition(" ")
        if source and source not in primaries:
            query(CANCEL_OPERATION, [int(operation)])


def _list_on_all_nodes(query: Query, key: str, backends: str) -> set[str] | None:
    """Return the `key` of these backends on all nodes, or None if a worker failed."""
    listing = f"SELECT string_agg({key}, ' ') {backends}"
    rows = query("SELECT success, result FROM run_command_on_workers(%s)", [listing])
    if not all(success for success, _ in rows):
        return None
    results = [result for _, result in rows] + [query(listing, ())[0][0] or ""]
    return {word for result in results for word in result.split()}


def _parse_key(key: str) -> tuple[int, float]:
    global_pid, at = key.split(":")
    return int(global_pid), float(at)
