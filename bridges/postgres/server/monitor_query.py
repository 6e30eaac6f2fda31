"""The status query that runs once per cycle, and the parser for its result (PG-22).

A single statement needs only one round trip and returns values from the same moment.
The result is one JSON object.
"""

import json
from collections.abc import Mapping
from typing import Any

from regnal.bridges.postgres.pgdata.connection_string import (
    InvalidConnectionString,
    parse,
)
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.bridges.postgres.server.recovery_target import HAS_RECOVERY_TARGET
from regnal.bridges.postgres.server.replication_view import (
    SLOTS,
    WAL_SENDERS,
    is_other_client,
)
from regnal.messages.base import LSN, JsonText, Seconds
from regnal.messages.frozen import frozen
from regnal.messages.postgres import PostgresStatus, SlotView, WalReceiver, WalSender

QUERY_TIMEOUT: Seconds = 2.0
"""Timeout for the monitor's queries, which take milliseconds unless the server is overloaded."""

TIMESTAMP_FORMAT = "'YYYY-MM-DD HH24:MI:SS.US\"+00:00\"'"
"""Format in which timestamps such as `postmaster_start_time` are published, in UTC."""


def _senders_query(*, uses_slots: bool) -> str:
    """Return the query for the WAL senders. `replay_lsn` is omitted for clients that only use a
    standby's name, because it identifies the standbys.
    """
    return (
        "SELECT json_agg(s) FROM (SELECT pid,"  # noqa: S608 - no user input
        " pg_get_userbyid(usesysid) AS usename, application_name,"
        " host(client_addr) AS client_addr, state, sync_state, sync_priority,"
        " coalesce(sent_lsn, '0/0') AS sent_lsn, write_lsn, flush_lsn,"
        f" CASE WHEN NOT {is_other_client(uses_slots=uses_slots)}"
        " THEN replay_lsn END AS replay_lsn"
        f" FROM {WAL_SENDERS} AS sender ORDER BY pid) AS s"
    )


SENDERS_QUERY = _senders_query(uses_slots=False)
SENDERS_WITH_SLOTS_QUERY = _senders_query(uses_slots=True)

REPLAY_WAIT_QUERY = (
    "SELECT wait_event FROM pg_stat_get_activity(NULL) WHERE backend_type = 'startup'"
)
REPLAY_BLOCKER_QUERY = (
    "SELECT CASE WHEN wait_event_type = 'Lock' THEN (SELECT min(held.pid)"
    " FROM pg_locks AS wanted JOIN pg_locks AS held USING (database, relation)"
    " WHERE wanted.pid = startup.pid AND NOT wanted.granted"
    " AND held.granted AND held.pid <> wanted.pid)"
    " WHEN wait_event = 'RecoveryConflictSnapshot' THEN (SELECT pid"
    " FROM pg_stat_get_activity(NULL) WHERE backend_type = 'client backend'"
    " AND backend_xmin IS NOT NULL AND pid <> pg_backend_pid()"
    " ORDER BY age(backend_xmin) DESC LIMIT 1) END"
    " FROM pg_stat_get_activity(NULL) AS startup WHERE backend_type = 'startup'"
)
"""Query for the holder of the lock that replay needs, or else of the oldest snapshot.
pg_blocking_pids() does not know the startup process.
"""

WAL_WAIT_EVENTS = (
    "RecoveryWalStream",
    "RecoveryRetrieveRetryInterval",
    "RecoveryWalAll",
)
"""Wait events of the startup process when it has replayed all available WAL."""

WAITING_COMMITS_QUERY = (
    "SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep'"
)

POSITION_QUERY = "SELECT pg_current_wal_flush_lsn() - '0/0'"

CHECKPOINTER_QUERY = "SELECT min(pid) FROM pg_stat_get_activity(NULL) WHERE backend_type = 'checkpointer'"

UNARCHIVED_QUERY = (
    "SELECT last_failed_wal FROM pg_stat_archiver"
    " WHERE last_failed_time > coalesce(last_archived_time, '-infinity')"
    " AND last_failed_time > now() - interval '10 min'"
    " AND (NOT r OR current_setting('archive_mode') = 'always')"
)
"""Query for the WAL file that currently fails to archive. The archiver retries at least
once a minute, so a failure older than ten minutes belongs to an earlier term and is
ignored.
"""

ARCHIVER_IDLE_QUERY = (
    "SELECT NOT r AND current_setting('archive_mode') <> 'off'"
    " AND coalesce(last_archived_time, stats_reset) < now() - interval '15 s'"
    " FROM pg_stat_archiver"
)
"""Query for an archiver that has been inactive for 15 s. It may be idle, or
`archive_command` may be hung or missing. PostgreSQL counts neither as a failure.
"""


@frozen
class MonitorResult:
    """The parsed status query result: the published status, and details that only the
    bridge uses.
    """

    status: PostgresStatus
    receiver_pid: int | None
    """PID of the WAL receiver, or None if none is running."""

    receiver_timeline: int
    """Timeline that the WAL receiver is streaming. Replay may still be on the previous
    one (P-RWD-10).
    """

    settings: Mapping[str, str]
    """Effective values of the requested settings, in the units of pg_settings."""

    primary_slot_name: str | None
    is_archiver_idle: bool = False
    """True if this is a primary with archiving enabled that has archived nothing for
    15 s.
    """

    has_replayed_all: bool = False
    """True if this is a standby that has replayed all available WAL."""

    has_recovery_target: bool = False
    checkpointer_pid: int | None = None
    """PID of the checkpointer, or None if it is not running or the user may not see it."""


def status_query(version: int, *, uses_slots: bool = False) -> str:
    """Return the status query for a server version. Its only parameter is an array with
    the names of the settings to report.
    """
    conninfo = (
        "pg_catalog.current_setting('primary_conninfo', true)"
        if version >= 120000
        else "(SELECT conninfo FROM pg_catalog.pg_stat_wal_receiver)"
    )
    slot = (
        "pg_catalog.current_setting('primary_slot_name', true)"
        if version >= 120000
        else "(SELECT slot_name FROM pg_catalog.pg_stat_wal_receiver)"
    )
    return f"""
WITH settings AS (SELECT name, setting, boot_val, source, pending_restart,
 name = ANY(%s) AS is_asked FROM pg_settings)
SELECT json_build_object(
 'in_recovery', r,
 'started_at', to_char(pg_postmaster_start_time() AT TIME ZONE 'UTC', {TIMESTAMP_FORMAT}),
 'system_identifier', (SELECT system_identifier::text FROM pg_control_system()),
 'wal_file', CASE WHEN NOT r THEN pg_walfile_name(pg_current_wal_lsn()) END,
 'write_lsn', CASE WHEN NOT r THEN pg_current_wal_flush_lsn()::text END,
 'received_lsn', CASE WHEN r THEN pg_last_wal_receive_lsn()::text END,
 'replayed_lsn', CASE WHEN r THEN pg_last_wal_replay_lsn()::text END,
 'replayed_at', CASE WHEN r THEN to_char(
   pg_last_xact_replay_timestamp() AT TIME ZONE 'UTC', {TIMESTAMP_FORMAT}) END,
 'replay_paused', CASE WHEN r THEN pg_is_wal_replay_paused() END,
 'has_recovery_target', {HAS_RECOVERY_TARGET},
 'has_apply_delay', r AND current_setting('recovery_min_apply_delay', true) <> '0',
 'replay_waits_for', CASE WHEN r THEN ({REPLAY_WAIT_QUERY}) END,
 'replay_blocker', CASE WHEN r AND pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()
   THEN ({REPLAY_BLOCKER_QUERY}) END,
 'receiver', CASE WHEN r THEN ({_receiver_query(version)}) END,
 'has_archive', coalesce(current_setting('restore_command', true) <> '', true),
 'unarchived', ({UNARCHIVED_QUERY}),
 'archiver_is_silent', ({ARCHIVER_IDLE_QUERY}),
 'senders', ({SENDERS_WITH_SLOTS_QUERY if uses_slots else SENDERS_QUERY}),
 'slots', ({_slots_query(version)}),
 'checkpointer_pid', ({CHECKPOINTER_QUERY}),
 'waiting_commits', ({WAITING_COMMITS_QUERY}),
 'synchronous_standby_names', current_setting('synchronous_standby_names'),
 'local_commits', NOT r AND current_setting('synchronous_commit') IN ('off', 'local'),
 'settings', (SELECT json_object_agg(name, setting) FROM settings WHERE is_asked),
 'pending_restart', ({_pending_query()}),
 'conninfo', CASE WHEN r THEN {conninfo} END,
 'primary_slot_name', CASE WHEN r THEN {slot} END
) FROM (SELECT pg_is_in_recovery() AS r OFFSET 0) AS recovery"""  # noqa: S608 - no user input


class InvalidStatusResult(Exception):
    """The result does not have the format of `status_query`, for example because of a
    proxy or a patched server.
    """


def parse_status_result(result: Mapping[str, Any], version: int) -> MonitorResult:
    """Parse the JSON result of the status query. Raises InvalidStatusResult."""
    try:
        return _convert_result(result, version)
    except KeyError as error:
        raise InvalidStatusResult(f"the status query result lacks {error}") from error
    except (ValueError, TypeError, AttributeError) as error:
        raise InvalidStatusResult(
            f"the status query result is malformed: {error}"
        ) from error


def _convert_result(result: Mapping[str, Any], version: int) -> MonitorResult:
    in_recovery = bool(result["in_recovery"])
    host, port = _host_and_port(result["conninfo"])
    receiver = result["receiver"]
    pending = result["pending_restart"]
    status = PostgresStatus(
        process="accepting",
        data_directory="valid",
        postmaster_started_at=result["started_at"],
        server_version=version,
        system_identifier=result["system_identifier"],
        in_recovery=in_recovery,
        timeline=0 if in_recovery else int(result["wal_file"][:8], 16),
        write_lsn=_lsn(result["write_lsn"]),
        received_lsn=_received_lsn(result),
        replayed_lsn=_lsn(result["replayed_lsn"]),
        replayed_at=result["replayed_at"],
        has_apply_delay=bool(result.get("has_apply_delay")),
        replay_paused=bool(result["replay_paused"]),
        replay_blocker_pid=result.get("replay_blocker"),
        receiver=_parse_receiver(receiver) if receiver else None,
        has_archive=bool(result["has_archive"]),
        unarchived=result["unarchived"] or "",
        senders=tuple(_parse_sender(row) for row in result["senders"] or ()),
        slots=tuple(_parse_slot(row) for row in result["slots"] or ()),
        waiting_commits=result["waiting_commits"],
        synchronous_standby_names=result["synchronous_standby_names"],
        allows_local_commits=bool(result.get("local_commits")),
        pending_restart=bool(pending),
        pending_restart_reason=_json_text(pending) if pending else None,
        primary_conninfo_host=host,
        primary_conninfo_port=port,
    )
    return MonitorResult(
        status=status,
        receiver_pid=receiver["pid"] if receiver else None,
        receiver_timeline=(receiver["received_tli"] or 0) if receiver else 0,
        settings=result["settings"] or {},
        primary_slot_name=result["primary_slot_name"] or None,
        is_archiver_idle=bool(result["archiver_is_silent"]),
        has_replayed_all=result["replay_waits_for"] in WAL_WAIT_EVENTS,
        has_recovery_target=bool(result.get("has_recovery_target")),
        checkpointer_pid=result.get("checkpointer_pid"),
    )


def _receiver_query(version: int) -> str:
    """Return the WAL receiver query. Since version 19, the view also shows a receiver
    that is still connecting, which is excluded.
    """
    sender = "sender_host, sender_port" if version >= 110000 else "conninfo"
    return (
        "SELECT row_to_json(w) FROM (SELECT pid, status, slot_name, received_tli,"  # noqa: S608
        f" latest_end_lsn, {sender} FROM pg_stat_wal_receiver"
        " WHERE status <> 'connecting') AS w"
    )


def _slots_query(version: int) -> str:
    optional = (
        ", wal_status" if version >= 130000 else "",
        ", failover, synced" if version >= 170000 else "",
    )
    return (
        "SELECT json_agg(t) FROM (SELECT slot_name, slot_type, database, plugin,"  # noqa: S608
        " active, restart_lsn, confirmed_flush_lsn, catalog_xmin::text::bigint,"
        " xmin IS NOT NULL OR slot_type = 'physical' AND catalog_xmin IS NOT NULL"
        f" AS has_xmin{''.join(optional)}"
        f" FROM {SLOTS} AS slot WHERE NOT temporary ORDER BY slot_name) AS t"
    )


def _pending_query() -> str:
    # pg_file_settings parses all configuration files, so query it only for pending
    # parameters.
    return (
        "SELECT json_object_agg(name, json_build_object("
        "'old_value', current_setting(name), 'new_value', coalesce("
        "(SELECT f.setting FROM pg_file_settings AS f WHERE f.name = p.name"
        " ORDER BY f.seqno DESC LIMIT 1), p.boot_val)))"
        " FROM settings AS p WHERE p.pending_restart"
        # PostgreSQL keeps the flag if a parameter is added to a file and removed again.
        " AND (p.source <> 'default'"
        " OR EXISTS (SELECT FROM pg_file_settings AS f WHERE lower(f.name) = lower(p.name)))"
        # These parameters are written for standbys and removed at promotion. A server
        # that is not in recovery does not use them, and must not be restarted because
        # of them (P-CFG-14).
        " AND left(p.name, 15) <> 'recovery_target'"
        " AND (r OR p.name NOT IN"
        " ('primary_conninfo', 'primary_slot_name', 'restore_command'))"
    )


def _parse_receiver(row: Mapping[str, Any]) -> WalReceiver:
    host, port = row.get("sender_host"), row.get("sender_port")
    if "conninfo" in row:
        host, text = _host_and_port(row["conninfo"])
        port = int(text) if text and text.isdigit() else None
    return WalReceiver(
        status=row["status"] or "unknown",
        sender_host=host,
        sender_port=port,
        slot_name=row["slot_name"] or None,
        latest_end_lsn=_lsn(row["latest_end_lsn"]),
    )


def _parse_sender(row: Mapping[str, Any]) -> WalSender:
    return WalSender(
        pid=row["pid"],
        username=row["usename"],
        application_name=row["application_name"] or "",
        client_addr=row["client_addr"],
        state=row["state"] or "unknown",
        sync_state=row["sync_state"] or "async",
        sync_priority=row["sync_priority"] or 0,
        sent_lsn=_lsn(row["sent_lsn"]),
        write_lsn=_lsn(row["write_lsn"]),
        flush_lsn=_lsn(row["flush_lsn"]),
        replay_lsn=_lsn(row["replay_lsn"]),
    )


def _parse_slot(row: Mapping[str, Any]) -> SlotView:
    return SlotView(
        name=row["slot_name"],
        type=row["slot_type"],
        database=row["database"],
        plugin=row["plugin"],
        active=row["active"],
        restart_lsn=_lsn(row["restart_lsn"]),
        confirmed_flush_lsn=_lsn(row["confirmed_flush_lsn"]),
        has_xmin=row["has_xmin"],
        wal_status=row.get("wal_status"),
        failover=bool(row.get("failover")),
        synced=bool(row.get("synced")),
        catalog_xmin=row["catalog_xmin"],
    )


def _received_lsn(result: Mapping[str, Any]) -> LSN | None:
    """Return the received LSN, but no less than the replayed LSN.

    After a start, the WAL receiver reports the start of the segment that it requested
    until new WAL arrives.
    """
    received, replayed = _lsn(result["received_lsn"]), _lsn(result["replayed_lsn"])
    return None if received is None else max(received, replayed or 0)


def _lsn(text: str | None) -> LSN | None:
    return None if text is None else parse_lsn(text)


def _host_and_port(conninfo: str | None) -> tuple[str | None, str | None]:
    """Extract only the host and port, because the connection string can contain a
    password.
    """
    try:
        parameters = parse(conninfo or "")
    except InvalidConnectionString:
        return None, None
    return parameters.get("host") or None, parameters.get("port") or None


def _json_text(value: Any) -> JsonText:
    return json.dumps(value, sort_keys=True)
