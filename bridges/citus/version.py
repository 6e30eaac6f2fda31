"""The oldest version of Citus that the daemon can manage."""

from regnal.bridges.citus.authinfo import Query
from regnal.bridges.postgres.server.connections import SessionFailed

MINIMUM_VERSION = 11
"""The recovery skips nodes by means of `pg_dist_poolinfo`, and finds orphans by their `global_pid`."""


def is_too_old(version: str) -> bool:
    """Return True if a version of the extension, such as `10.2-5`, is known to be unsupported."""
    major = version.partition(".")[0]
    return major.isdecimal() and int(major) < MINIMUM_VERSION


def reject_old_version(query: Query) -> None:
    """Raise SessionFailed if the extension in the session's database is too old."""
    for (version,) in query(
        "SELECT extversion FROM pg_extension WHERE extname = 'citus'", ()
    ):
        if is_too_old(version):
            raise SessionFailed(
                f"Citus {version} is not supported; install version {MINIMUM_VERSION} or later, "
                "and run ALTER EXTENSION citus UPDATE"
            )
