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

REQUIRED_STANDBY_COUNT = r"""(SELECT CASE names WHEN '' THEN 0
 ELSE coalesce(substring(names FROM '(?i)^\s*(?:any|first)?\s*(\d+)\s*\(')::int, 1) END
 FROM pg_catalog.current_setting('synchronous_standby_names') AS names)"""
"""Subquery for the number of standbys that must confirm a synchronous commit."""

SLOT_OF_SENDER = (
    "(SELECT left(string_agg(CASE WHEN c IN ('-', '.') THEN '_' WHEN c ~ '[[:alnum:]_]' THEN c"
    " ELSE 'u' || lpad(ascii(c)::text, 4, '0') END, '' ORDER BY n), 63)"
    " FROM regexp_split_to_table(lower(sender.application_name COLLATE \"C\"), '')"
    " WITH ORDINALITY AS name (c, n))"
)
"""Subquery for `slot_names.slot_name` of the name that the row `sender` uses."""


def is_other_client(*, uses_slots: bool) -> str:
    """Return the condition that the row `sender` of `WAL_SENDERS` is not the standby whose name it
    uses. It is a logical replication client, or that standby has a slot which the sender does not
    hold. Without `use_slots`, such a slot is only a leftover.
    """
    return (
        f"EXISTS (SELECT FROM {SLOTS} AS slot WHERE CASE slot_type"  # noqa: S608 - no user input
        " WHEN 'logical' THEN active_pid = sender.pid"
        f" ELSE {uses_slots} AND active_pid IS DISTINCT FROM sender.pid"
        f" AND slot_name = {SLOT_OF_SENDER} END)"
    )
