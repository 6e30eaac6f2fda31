"""Check how many transaction IDs the primary has left, and find what prevents freezing.

PostgreSQL stops assigning IDs shortly before the oldest unfrozen one is 2^31 transactions old
(PostgreSQL manual, "Preventing Transaction ID Wraparound Failures").
"""

from regnal.bridges.checks.queries import Queries
from regnal.messages.cluster import MemberRisk
from regnal.messages.frozen import frozen
from regnal.messages.reasons import Reason, because

WRAPAROUND_AGE = 2**31 - 1
STEPS_IN_MILLIONS = (1, 10, 100, 500, 1000)
"""The numbers of remaining IDs that a risk can mention, so that its text seldom changes."""

IMMINENT_COUNT = 100_000_000
"""Number of remaining IDs that a very busy server needs more than one round of checks to use."""

FREEZE_MARGIN = 1.1
"""Factor by which the age can normally exceed autovacuum_freeze_max_age while VACUUM runs."""

AGE_QUERY = """
SELECT max(age(datfrozenxid)), current_setting('autovacuum_freeze_max_age')::int
  FROM pg_database WHERE datconnlimit <> -2"""
"""An interrupted DROP DATABASE leaves an invalid database, with a connection limit of -2.
PostgreSQL never freezes it, and ignores it in its wraparound limits.
"""

HOLDER_QUERY = """
SELECT kind, name, age FROM (
    SELECT 'slot', slot_name::text, greatest(age(xmin), age(catalog_xmin)) FROM pg_replication_slots
    UNION ALL
    SELECT 'prepared', quote_literal(gid), age(transaction) FROM pg_prepared_xacts
    UNION ALL
    SELECT 'standby', application_name, age(backend_xmin) FROM pg_stat_replication
    UNION ALL
    SELECT 'session', pid::text, greatest(age(backend_xid), age(backend_xmin)) FROM pg_stat_activity
     WHERE pid <> pg_backend_pid() AND query !~* '^(autovacuum:|vacuum)'
       AND pid NOT IN (SELECT pid FROM pg_stat_replication)
) AS holder (kind, name, age)
 WHERE age IS NOT NULL ORDER BY age DESC, kind = 'session', name LIMIT 1"""
"""Query for what has the oldest ID. Every snapshot includes the oldest running transaction, so a
session is named only if nothing else is as old.
"""

HOLDERS = {
    "slot": ("the replication slot {}", "advance or drop the slot"),
    "prepared": ("the prepared transaction {}", "commit it or roll it back"),
    "standby": ("the feedback of the standby {}", "end the oldest transaction there"),
    "session": ("the transaction of process {}", "end that transaction"),
}
"""The description of each kind of holder, and its remedy."""

VACUUM = "run VACUUM in every database"


@frozen
class TransactionIds:
    risks: tuple[MemberRisk, ...] = ()
    wraparound: Reason | None = None
    is_imminent: bool = False


def check_transaction_ids(queries: Queries) -> TransactionIds:
    ((age, freeze_max_age),) = queries.rows(AGE_QUERY)
    reserve = 3_000_000 if queries.version >= 14 else 1_000_000
    left = WRAPAROUND_AGE - reserve - age
    step = round_up_to_millions(left)
    if step is None or not is_age_alarming(age, left, freeze_max_age):
        return TransactionIds()
    cause, remedy = _find_cause(queries, age)
    if left <= 0:
        reason = because("WRAPAROUND", cause=cause, remedy=remedy)
        return TransactionIds(wraparound=reason, is_imminent=True)
    risk = MemberRisk(
        code="TRANSACTION_IDS_LOW",
        text=f"writes stop in fewer than {step} million transaction IDs to avoid a "
        f"wraparound, because {cause}",
        remedy=remedy,
    )
    return TransactionIds(risks=(risk,), is_imminent=left < IMMINENT_COUNT)


def round_up_to_millions(left: int) -> int | None:
    """Return the first of `STEPS_IN_MILLIONS` above `left`, or None if more are left."""
    return next((one for one in STEPS_IN_MILLIONS if left < one * 10**6), None)


def is_age_alarming(age: int, left: int, freeze_max_age: int) -> bool:
    """Return True if few IDs are left, or if autovacuum should have frozen the oldest one."""
    return left < IMMINENT_COUNT or age > freeze_max_age * FREEZE_MARGIN


def _find_cause(queries: Queries, age: int) -> tuple[str, str]:
    """Return the cause and its remedy. A holder counts if it accounts for most of the age."""
    for kind, name, held_age in queries.rows(HOLDER_QUERY):
        if held_age > age // 2:
            holder, remedy = HOLDERS[kind]
            return f"{holder.format(name)} prevents freezing", f"{remedy}, and {VACUUM}"
    return "old rows have not been frozen", VACUUM
