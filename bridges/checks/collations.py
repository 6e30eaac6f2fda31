"""Compare this host's collation versions with those that the databases have recorded.

An index is ordered by the collation library of the host that built it. With another version,
lookups can miss rows, and a unique index can accept duplicates.
"""

from collections.abc import Iterator
from typing import NamedTuple

from regnal.bridges.checks.queries import Queries, list_names
from regnal.messages.cluster import MemberRisk

DEFAULT_VERSION_SINCE = 15
"""First major version that records the version of a database's default collation."""

COLLATION_VERSION_SINCE = 10

DEFAULTS_QUERY = """
SELECT coalesce(to_json(d) ->> 'datlocale', to_json(d) ->> 'daticulocale', datcollate),
       datcollversion, pg_database_collation_actual_version(oid)
  FROM pg_database d WHERE datallowconn AND NOT datistemplate AND datcollversion IS NOT NULL
   AND datconnlimit <> -2"""

INDEXES_QUERY = """
SELECT collname, collversion, pg_collation_actual_version(oid) FROM pg_collation
 WHERE collversion IS NOT NULL
   AND (oid IN (SELECT unnest(indcollation::oid[]) FROM pg_index) OR {is_default})"""

IS_DEFAULT = """collprovider = 'c' AND lower(replace(collname, '-', '')) =
(SELECT lower(replace(datcollate, '-', '')) FROM pg_database WHERE datname = current_database())"""
"""Condition for the collation that initdb imported for the database's locale. It stands in for
the default collation in versions that record none.
"""


class Mismatch(NamedTuple):
    name: str
    recorded: str
    local: str


def find_default_mismatches(queries: Queries) -> frozenset[Mismatch]:
    """Compare the default collations of all databases."""
    if queries.version < DEFAULT_VERSION_SINCE:
        return frozenset()
    return _compare(queries, DEFAULTS_QUERY)


def find_index_mismatches(queries: Queries) -> frozenset[Mismatch]:
    """Compare the other collations that the indexes of the session's database use."""
    if queries.version < COLLATION_VERSION_SINCE:
        return frozenset()
    is_default = IS_DEFAULT if queries.version < DEFAULT_VERSION_SINCE else "false"
    return _compare(queries, INDEXES_QUERY.format(is_default=is_default))


def list_local_versions(found: frozenset[Mismatch]) -> str | None:
    return list_names({f"{one.name} {one.local}" for one in found}) or None


def describe_risk(found: frozenset[Mismatch]) -> Iterator[MemberRisk]:
    if found:
        names = {f"{one.name} {one.local} instead of {one.recorded}" for one in found}
        yield MemberRisk(
            code="OTHER_COLLATIONS",
            text=f"its collations differ from those of the databases ({list_names(names)})",
            remedy="run the operating system release that built the indexes; or, once this "
            "release runs the primary, REINDEX and refresh the collation versions",
        )


def _compare(queries: Queries, statement: str) -> frozenset[Mismatch]:
    return frozenset(
        Mismatch(name, recorded, local or "without a version")
        for name, recorded, local in queries.rows(statement)
        if local != recorded
    )
