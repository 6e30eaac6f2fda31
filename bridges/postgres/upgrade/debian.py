"""Find out whether Debian's packaging regards the data directory as the old version's."""

import contextlib
import os
import shlex
from pathlib import Path

from regnal.bridges.postgres.pgdata.conf_syntax import parse_assignments


def find_uninstall_hazard(data_dir: Path, new_version: int) -> str | None:
    """Return a warning if removing an older version would delete the data, or else None.

    `pg_lsclusters` is not used, because it fails if it cannot access some other cluster.
    """
    root = Path(os.environ.get("PG_CLUSTER_CONF_ROOT") or "/etc/postgresql")
    for main_file in sorted(root.glob("*/*/postgresql.conf")):
        cluster = main_file.parent
        version, name = cluster.parent.name, cluster.name
        if version != str(new_version) and _has_data_in(cluster, data_dir.resolve()):
            return (
                f"Debian knows the data directory as the cluster {version}/{name}, so "
                f"`pg_dropcluster {version} {shlex.quote(name)}` and purging postgresql-{version} would "
                "delete the upgraded data. First move that cluster's configuration on "
                "every member (docs/upgrade.md#removing-the-old-version)"
            )
    return None


def _has_data_in(cluster: Path, data_dir: Path) -> bool:
    """Return True if postgresql-common could derive `data_dir` from a configuration directory."""
    candidates = [cluster, cluster / "pgdata"]
    for file in cluster.rglob("*.conf"):
        with contextlib.suppress(OSError):
            settings = parse_assignments(file.read_text(errors="replace"))
            candidates.append(cluster / settings.get("data_directory", ""))
    return any(os.path.realpath(one) == str(data_dir) for one in candidates)
