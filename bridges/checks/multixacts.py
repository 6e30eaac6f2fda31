"""Check how many multixact IDs and members the primary has left.

A multixact records the transactions that lock one row together, as the checks of a foreign key
do. Without a new one, only such statements fail, so exhaustion is a risk and not an outage
(PostgreSQL manual, "Multixacts and Wraparound").
"""

from collections.abc import Iterator

from regnal.bridges.checks.queries import Queries
from regnal.bridges.checks.transaction_ids import (
    VACUUM,
    WRAPAROUND_AGE,
    is_age_alarming,
    round_up_to_millions,
)
from regnal.messages.cluster import MemberRisk

MAX_MEMBERS = 2**32
UNLIMITED_MEMBERS_SINCE = 19

AGE_QUERY = """
SELECT max(mxid_age(datminmxid)), current_setting('autovacuum_multixact_freeze_max_age')::int
  FROM pg_database WHERE datconnlimit <> -2"""

MEMBERS_QUERY = """
SELECT count(*) * 32 * (current_setting('block_size')::int / 20 * 4)
  FROM pg_ls_dir('pg_multixact/members')"""
"""Query for the members in use, which no function reports. A file has 32 pages, and a group of
4 members takes 20 bytes.
"""

REMEDY = f"end old open or prepared transactions, and {VACUUM}"


def check_multixacts(queries: Queries) -> Iterator[MemberRisk]:
    ((age, freeze_max_age),) = queries.rows(AGE_QUERY)
    left = WRAPAROUND_AGE - (3_000_000 if queries.version >= 14 else 100) - age
    if left <= 0:
        yield MemberRisk(
            code="MULTIXACTS_EXHAUSTED",
            text="statements that share a row lock fail, because no multixact IDs are left",
            remedy=REMEDY,
        )
        return
    counts = {"IDs": left} if is_age_alarming(age, left, freeze_max_age) else {}
    if queries.version < UNLIMITED_MEMBERS_SINCE:
        ((used,),) = queries.rows(MEMBERS_QUERY)
        counts["members"] = MAX_MEMBERS - used
    for resource, count in counts.items():
        if step := round_up_to_millions(count):
            yield MemberRisk(
                code="MULTIXACTS_LOW",
                text=f"fewer than {step} million multixact {resource} are left, without "
                "which statements that share a row lock fail",
                remedy=REMEDY,
            )
            return
