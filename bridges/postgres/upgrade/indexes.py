"""Find the indexes that return wrong results after an upgrade until they are rebuilt."""

from collections.abc import Iterator

from regnal.bridges.postgres.upgrade.source import LocalQueries

FOLDS_CASE_BY_PROVIDER_SINCE = 18
"""From this version on, full-text search and pg_trgm use the database's locale provider instead
of LC_CTYPE. See the migration notes of that release.
"""

MAX_NAMES = 10

TEXT_INDEXES = """
SELECT DISTINCT indexrelid::regclass::text
  FROM pg_index JOIN pg_opclass AS class ON class.oid = ANY (indclass)
 WHERE (opcintype = 'tsvector'::regtype OR opcname IN ('gin_trgm_ops', 'gist_trgm_ops'))
   AND (SELECT to_jsonb(d) ->> 'datlocprovider' FROM pg_database AS d
         WHERE datname = current_database()) <> 'c'
 ORDER BY 1"""


def find_outdated_indexes(queries: LocalQueries, old: int, new: int) -> Iterator[str]:
    """Yield a warning for each affected database. Raises what `LocalQueries` raises."""
    if not old < FOLDS_CASE_BY_PROVIDER_SINCE <= new:
        return
    for database in queries.databases():
        if names := queries.values(TEXT_INDEXES, database=database):
            more = f" and {len(names) - MAX_NAMES} more" if names[MAX_NAMES:] else ""
            yield (
                f"PostgreSQL {new} can fold case differently in the database {database}; "
                f"searches can miss rows until you REINDEX {', '.join(names[:MAX_NAMES])}{more} "
                "and recompute any stored tsvector values"
            )
