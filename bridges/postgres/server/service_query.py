"""The query with which the monitor samples a primary's commits and standbys every second."""

from regnal.bridges.postgres.server.connections import PostgresSession
from regnal.bridges.postgres.server.replication_view import WAL_SENDERS, is_other_client
from regnal.bridges.service.confirmations import ReplicationSample, StandbySample
from regnal.messages.application_name import sender_key
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

WAL_WRITE_EVENTS = (
    "('walwrite', 'walsync', 'walinitwrite', 'walinitsync', 'walwritelock')"
)
"""The wait events of a WAL write, in lowercase. WALSync was renamed WalSync in version 17."""

STOP_LOGGING = """
SELECT set_config('log_statement', 'none', false), set_config('log_min_duration_statement', '-1', false)
 WHERE current_setting('is_superuser')::bool"""
"""Statement that keeps the session's queries out of the server log, if its user may do that."""

REPLY_TIME_SINCE = 120000

SPARE_CONNECTION_COUNT = 2
"""Number of free connections at or below which a probe's login could displace a client's."""


@frozen
class ServiceSample:
    replication: ReplicationSample
    is_login_harmless: bool
    """False if a login would be logged, or could take the last free connection."""


def sample_service(
    session: PostgresSession, *, uses_slots: bool, timeout: Seconds
) -> ServiceSample:
    """Raises SessionFailed, and StatementFailed, also if the server is a standby."""
    query = _query(session.server_version, uses_slots=uses_slots)
    (row,) = session.query(query, timeout=timeout)
    flushed, names, is_local, interval, is_logged, limit, senders, *others = row
    completed, is_read_only, client_count, waiting, flushing = others
    replication = ReplicationSample(
        flushed=int(flushed),
        synchronous_standby_names=names,
        standbys=tuple(
            StandbySample(sender_key(name), *rest) for name, *rest in senders or ()
        ),
        waiting=frozenset(waiting or ()),
        flushing=frozenset(flushing or ()),
        last_completed=completed,
        is_read_only=is_read_only,
        allows_local_commits=is_local,
        report_interval=float(interval),
        is_full=client_count >= limit,
    )
    has_room = limit - client_count > SPARE_CONNECTION_COUNT
    return ServiceSample(replication, is_login_harmless=has_room and not is_logged)


def _query(version: int, *, uses_slots: bool) -> str:
    report = "reply_time" if version >= REPLY_TIME_SINCE else "NULL"
    return f"""
SELECT pg_current_wal_flush_lsn() - '0/0', current_setting('synchronous_standby_names'),
 current_setting('synchronous_commit') IN ('off', 'local'),
 extract(epoch FROM current_setting('wal_sender_timeout')::interval) / 2,
 current_setting('log_connections') NOT IN ('off', '')
  OR current_setting('log_disconnections')::bool,
 current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
  - coalesce(current_setting('reserved_connections', true)::int, 0),
 (SELECT json_agg(json_build_array(coalesce(application_name, ''),
   coalesce(sync_state IN ('sync', 'quorum'), false),
   CASE WHEN replay_lsn IS NOT NULL AND NOT {is_other_client(uses_slots=uses_slots)}
    THEN flush_lsn - '0/0' END, {report})) FROM {WAL_SENDERS} AS sender),
 txid_snapshot_xmax(txid_current_snapshot()),
 current_setting('default_transaction_read_only')::bool AND (SELECT source = 'configuration file'
  FROM pg_settings WHERE name = 'default_transaction_read_only'),
 count(*) FILTER (WHERE backend_type = 'client backend'),
 array_agg(xid) FILTER (WHERE xid IS NOT NULL AND wait_event = 'SyncRep'),
 array_agg(xid) FILTER (WHERE xid IS NOT NULL AND lower(wait_event) IN {WAL_WRITE_EVENTS})
FROM (SELECT backend_type, wait_event, backend_xid::text::bigint AS xid
 FROM pg_stat_get_activity(NULL)) AS activity"""  # noqa: S608 - no user input
