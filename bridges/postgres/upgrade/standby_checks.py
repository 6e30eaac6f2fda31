"""Check what an upgrade would cost a standby."""

import contextlib
from collections.abc import Iterator

from regnal.bridges.postgres.lifecycle.start_stop import REPLAY_STALL_TIMEOUT
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.replication.remote_connections import (
    connect_for_queries,
    upstream_from_url,
)
from regnal.bridges.postgres.server.connections import SessionFailed, StatementFailed
from regnal.bridges.postgres.upgrade.install import read_remote_file
from regnal.bridges.postgres.upgrade.source import (
    QUERY_TIMEOUT,
    LocalQueries,
    SourceCluster,
)

STANDBY_DECODING_SINCE = 16


def check_standby_slots(queries: LocalQueries, source: SourceCluster) -> Iterator[str]:
    """Yield a note for each logical slot from which a consumer may read on this standby."""
    if source.version < STANDBY_DECODING_SINCE:
        return
    for name in queries.values(
        "SELECT slot_name FROM pg_replication_slots AS s WHERE slot_type = 'logical'"
        " AND NOT temporary AND to_jsonb(s) ->> 'synced' IS DISTINCT FROM 'true' ORDER BY 1"
    ):
        yield (
            f"the logical slot {name} of this standby will be lost; a consumer that reads "
            "from it there must be resynchronized"
        )


def find_reason_to_clone(
    options: PostgresOptions,
    queries: LocalQueries,
    source: SourceCluster,
    leader_url: str,
    notes: list[str],
) -> str | None:
    """Return the reason if this standby cannot be upgraded in place. Add a note if it would
    lose its data checksums.
    """
    ((delay, is_paused),) = queries.rows(
        "SELECT coalesce(max(setting::float8), 0) / 1000, pg_is_wal_replay_paused()"
        " FROM pg_settings WHERE name = 'recovery_min_apply_delay'"
    )
    if is_paused or delay >= REPLAY_STALL_TIMEOUT:
        cause = "is paused" if is_paused else "is delayed by recovery_min_apply_delay"
        return f"its WAL replay {cause}; the earlier state that it keeps will be lost"
    cancel = queries.cancel
    try:
        leader = upstream_from_url(leader_url)
        session = connect_for_queries(options, leader, {}, cancel=cancel)
        with contextlib.closing(session):
            read_remote_file(session, cancel, "PG_VERSION", 0, 1)
            ((leader_has_checksums,),) = session.query(
                "SELECT pg_catalog.current_setting('data_checksums') = 'on'",
                timeout=QUERY_TIMEOUT,
                cancel=cancel,
            )
    except (SessionFailed, StatementFailed) as error:
        return f"its rewind account cannot read files on the leader: {error}"
    if leader_has_checksums and not source.has_checksums:
        return "it lacks the data checksums that the leader has"
    if source.has_checksums and not leader_has_checksums:
        notes.append("it will lose its data checksums, because the leader has none")
    return None
