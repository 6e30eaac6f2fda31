"""Replacements for the replication views that lock neither `pg_authid` nor `pg_database`.

A standby replays the primary's exclusive locks, and keeps them until its promotion if the
primary is lost. While either is locked, for example by VACUUM FULL, no session can log in,
and the views that join it block. Monitoring and promotion must still work in an open session.
For the same reason, they read `pg_stat_get_activity` instead of `pg_stat_activity`.
"""

WAL_SENDERS = (
    "(SELECT w.*, a.usesysid, a.application_name, a.client_addr, a.backend_start"
    " FROM pg_catalog.pg_stat_get_wal_senders() AS w"
    " JOIN pg_catalog.pg_stat_get_activity(NULL) AS a USING (pid))"
)
"""Subquery for the rows of `pg_stat_replication`, without the name of the user."""

SLOTS = (
    "(SELECT *, (pg_catalog.pg_identify_object_as_address("
    "'pg_catalog.pg_database'::regclass, datoid, 0)).object_names[1] AS database"
    " FROM pg_catalog.pg_get_replication_slots())"
)
"""Subquery for the rows of `pg_replication_slots`. The name of a slot's database comes from the
session's cache.
"""

IS_OTHER_CLIENT = (
    f"EXISTS (SELECT FROM {SLOTS} AS slot WHERE CASE slot_type"  # noqa: S608 - no user input
    " WHEN 'logical' THEN active_pid = sender.pid"
    " ELSE active_pid IS DISTINCT FROM sender.pid AND slot_name"
    " = pg_catalog.translate(pg_catalog.lower(sender.application_name), '-.', '__') END)"
)
"""Condition that the row `sender` of `WAL_SENDERS` is not the standby whose name it uses. It is
a logical replication client, or that standby has a slot which the sender does not hold.
"""
