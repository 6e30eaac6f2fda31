"""The ways in which real hosts differ from the plain test cluster.

Pass any of them to `running_cluster` or `running_lab`, for example
`variations={Variation.WAL_VOLUME}`, or to the fault rounds as `--variation wal-volume`.
They use only options that Patroni also has.
"""

import contextlib
import os
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from enum import StrEnum
from pathlib import Path

import psycopg2

from regnal.demo.cluster import Amend, ClusterPlan, DemoCluster, Document
from tests.servers.connection_filler import CREATE_ROLE, filling_connections
from tests.servers.hosts import Host, HostedCluster
from tests.servers.ports import free_port
from tests.waiting import wait_for


class Variation(StrEnum):
    """A host variation. All of them are compatible with each other."""

    MOUNT_POINT = "mount-point"
    LOST_AND_FOUND = "lost-and-found"
    WAL_VOLUME = "wal-volume"
    TABLESPACE = "tablespace"
    LATE_TABLESPACE = "late-tablespace"
    SPECIAL_PATHS = "special-paths"
    DEBIAN_LAYOUT = "debian-layout"
    GERMAN_MESSAGES = "german-messages"
    LIBPQ_VARIABLES = "libpq-variables"
    QUOTED_HBA = "quoted-hba"
    FULL_CONNECTIONS = "full-connections"
    CPU_LIMIT = "cpu-limit"
    VANISHING_NAMES = "vanishing-names"
    LOOPBACK_NAME = "loopback-name"
    COLOCATED_DCS = "colocated-dcs"
    DCS_LATENCY = "dcs-latency"
    DCS_ACCOUNT = "dcs-account"


LAB_ONLY = frozenset(
    {
        Variation.LOOPBACK_NAME,
        Variation.COLOCATED_DCS,
        Variation.DCS_LATENCY,
        Variation.DCS_ACCOUNT,
    }
)
"""The variations that need the lab's network or its DCS servers. `running_lab` applies
those of the DCS.
"""

SPECIAL_DIRECTORY = "the DBA's cluster"
GERMAN = "de_DE.UTF-8"
LOCALES = Path("/usr/lib/locale")
CGROUPS = Path("/sys/fs/cgroup")
CPU_QUOTA, CPU_PERIOD = 50_000, 100_000
"""Half a CPU, in microseconds."""
CPU_WEIGHT = 100
"""The weight of the limited member, in processes. A cgroup has the weight of one process
by default, so on a busy machine it would get only a fraction of its quota.
"""


def varied_cluster(
    plan: ClusterPlan,
    variations: Collection[Variation],
    amend: Amend,
    program: str | None = None,
) -> HostedCluster:
    """Return a cluster on hosts with these variations, without starting it."""
    if Variation.SPECIAL_PATHS in variations:
        plan = replace(plan, directory=plan.directory / SPECIAL_DIRECTORY)

    def describe(host: Host, document: Document) -> None:
        for variation, apply in _AT_INSTALLATION.items():
            if variation in variations:
                apply(host, document)

    return HostedCluster(plan, describe, amend, program)


@contextlib.contextmanager
def in_operation(
    cluster: DemoCluster, variations: Collection[Variation]
) -> Iterator[None]:
    """Apply the variations that begin once the standbys are streaming."""
    with contextlib.ExitStack() as stack:
        if Variation.LATE_TABLESPACE in variations:
            assert isinstance(cluster, HostedCluster)
            host = cluster.hosts[cluster.members[0]]
            _execute(cluster, *_tablespace_statements(host, "late"))
        if Variation.FULL_CONNECTIONS in variations:
            _execute(cluster, CREATE_ROLE)
            for member in cluster.members:
                dsn = cluster.connection_string_to(member)
                stack.enter_context(filling_connections(dsn))
        yield


def is_available(variation: Variation) -> bool:
    """Return True if this machine has what the variation needs, apart from root."""
    if variation is Variation.CPU_LIMIT:
        return _cpu_controller() is not None
    if variation is Variation.GERMAN_MESSAGES:
        catalogs = Path("/usr/share/locale/de/LC_MESSAGES").glob("postgres-*.mo")
        return (LOCALES / "C.utf8").exists() and any(catalogs)
    return True


def wal_location(host: Host) -> Path:
    """Return the target of pg_wal with `WAL_VOLUME`."""
    return host.mounts / "wal" / "pg_wal"


def _mount_data_directory(host: Host, document: Document) -> None:
    """Make the data directory a mount point whose parent belongs to root."""
    # The processes of a member are recognized by their paths, so this is not `mounts`.
    parent = host.member.directory / "mnt"
    host.mount_empty(parent)
    host.mount_volume(host.member.data, parent / "data")
    document["postgresql"]["data_dir"] = str(parent / "data")


def _add_lost_and_found(host: Host, document: Document) -> None:
    """Put a lost+found that only root can read into the data directory."""
    host.make_directory(host.member.data)
    host.at_boot("mkdir", "-m", "700", host.member.data / "lost+found")


def _mount_wal_volume(host: Host, document: Document) -> None:
    location = wal_location(host)
    _mount_new_volume(host, location.parent)
    document["bootstrap"]["initdb"].append({"waldir": str(location)})
    document["postgresql"]["basebackup"] = [{"waldir": str(location)}]


def _create_tablespace(host: Host, document: Document) -> None:
    """Create a tablespace before the standbys are cloned."""
    _mount_tablespace(host, "early")
    psql = shlex.quote(str(host.plan.bin_dir / "psql"))
    for statement in _tablespace_statements(host, "early"):
        _after_bootstrap(host, document, f'{psql} -X "$1" -c {shlex.quote(statement)}')


def _prepare_late_tablespace(host: Host, document: Document) -> None:
    _mount_tablespace(host, "late")


def _use_special_bin_dir(host: Host, document: Document) -> None:
    link = host.member.directory / "bin"
    host.at_boot("ln", "-s", host.plan.bin_dir, link)
    document["postgresql"]["bin_dir"] = str(link)


def _use_debian_layout(host: Host, document: Document) -> None:
    """Keep the configuration files outside the data directory, like pg_createcluster."""
    section, directory = document["postgresql"], host.member.directory / "etc"
    data = Path(section["data_dir"])
    section["config_dir"] = str(directory)
    # The standbys do not receive these files with the clone.
    section["pg_hba"] = document["bootstrap"]["pg_hba"]
    # The hosts of a real cluster have the same paths, and a clone receives the leader's.
    host.at_boot("ln", "-s", data, host.mounts / "main")
    host.make_directory(host.mounts / "run")
    host.make_directory(directory)
    host.make_directory(directory / "conf.d")
    host.append(directory / "conf.d" / "site.conf", "work_mem = '5MB'")
    host.append(directory / "pg_hba.conf", "local all postgres peer")
    host.append(directory / "pg_ident.conf", "# No user name maps.")
    host.append(
        directory / "postgresql.conf",
        f"data_directory = {_literal(host.mounts / 'main')}",
        f"hba_file = {_literal(directory / 'pg_hba.conf')}",
        f"ident_file = {_literal(directory / 'pg_ident.conf')}",
        f"external_pid_file = {_literal(host.mounts / 'run' / 'main.pid')}",
        "include_dir = 'conf.d'",
    )
    files = (
        data / name for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf")
    )
    _after_bootstrap(host, document, shlex.join(["rm", "-f", *map(str, files)]))


def _use_german(host: Host, document: Document) -> None:
    """Translate the messages of the server and of all programs.

    The name of a locale selects the translation, so a renamed C.UTF-8 is sufficient.
    """
    copies = host.mounts / "locale"
    host.at_boot("cp", "-r", LOCALES, copies)
    host.at_boot("cp", "-rT", LOCALES / "C.utf8", copies / "de_DE.utf8")
    host.at_boot("mount", "--bind", copies, LOCALES)
    host.environment |= {"LANG": GERMAN, "LC_ALL": GERMAN, "LANGUAGE": "de"}
    document["postgresql"]["parameters"]["lc_messages"] = GERMAN


def _set_libpq_variables(host: Host, document: Document) -> None:
    """Set PGHOST and PGPORT for another server, which is not running."""
    host.environment |= {"PGHOST": str(host.mounts), "PGPORT": str(free_port())}


def _quote_hba_fields(host: Host, document: Document) -> None:
    """Quote the fields of pg_hba.conf. A quoted keyword is an ordinary name, so the
    `reject` lines match no connection.
    """
    lines = ['host "all" "all" all reject', 'host "replication" all all reject']
    lines.append('host "sales db,#1" "o\'brien" all reject')
    for network in host.plan.clients:
        lines.append(f'host replication "replicator" "{network}" "scram-sha-256"')
        lines.append(f'host "postgres","template1" all "{network}" "scram-sha-256"')
    document["bootstrap"]["pg_hba"][:] = lines


def _limit_cpu(host: Host, document: Document) -> None:
    """Limit the second member's daemon and PostgreSQL to half a CPU together."""
    if not host.member.name.endswith("2"):
        return
    name = f"regnal-{os.getpid()}-{host.member.postgres_port}"
    group = create_cpu_group(name, CPU_QUOTA, CPU_PERIOD)
    host.cleanup.callback(_remove_cgroup, group)
    processes = str(group / "cgroup.procs")
    host.launcher = ("sh", "-ec", 'echo $$ >"$0"; exec "$@"', processes)


def create_cpu_group(name: str, quota: int, period: int) -> Path:
    """Create a cgroup that may use `quota` microseconds of CPU time in each `period`."""
    controller = _cpu_controller()
    assert controller is not None, "the cgroup CPU controller is not writable"
    group = controller / name
    group.mkdir()
    if (group / "cpu.max").exists():
        (group / "cpu.max").write_text(f"{quota} {period}")
        (group / "cpu.weight").write_text(str(100 * CPU_WEIGHT))
    else:
        (group / "cpu.shares").write_text(str(1024 * CPU_WEIGHT))
        (group / "cpu.cfs_period_us").write_text(str(period))
        (group / "cpu.cfs_quota_us").write_text(str(quota))
    return group


def _let_name_vanish(host: Host, document: Document) -> None:
    """Advertise a name that resolves only while the host is up, as in Docker."""
    _advertise_name(host, document)
    host.loses_name = True


def _resolve_own_name_to_loopback(host: Host, document: Document) -> None:
    """Advertise a name that the host itself resolves to 127.0.1.1, as on Debian."""
    _advertise_name(host, document)
    host.own_address = "127.0.1.1"
    document["restapi"]["listen"] = f"0.0.0.0:{host.member.rest_port}"
    document["postgresql"]["listen"] = f"0.0.0.0:{host.member.postgres_port}"
    document["bootstrap"]["pg_hba"] += [
        f"host {database} all 127.0.0.0/8 scram-sha-256"
        for database in ("all", "replication")
    ]


_AT_INSTALLATION: Mapping[Variation, Callable[[Host, Document], None]] = {
    Variation.MOUNT_POINT: _mount_data_directory,
    Variation.LOST_AND_FOUND: _add_lost_and_found,
    Variation.WAL_VOLUME: _mount_wal_volume,
    Variation.TABLESPACE: _create_tablespace,
    Variation.LATE_TABLESPACE: _prepare_late_tablespace,
    Variation.SPECIAL_PATHS: _use_special_bin_dir,
    Variation.DEBIAN_LAYOUT: _use_debian_layout,
    Variation.GERMAN_MESSAGES: _use_german,
    Variation.LIBPQ_VARIABLES: _set_libpq_variables,
    Variation.QUOTED_HBA: _quote_hba_fields,
    Variation.CPU_LIMIT: _limit_cpu,
    Variation.VANISHING_NAMES: _let_name_vanish,
    Variation.LOOPBACK_NAME: _resolve_own_name_to_loopback,
}
"""The functions that change a host and its configuration file, in the order in which
they are applied.
"""


def _advertise_name(host: Host, document: Document) -> None:
    member = host.member
    document["restapi"]["connect_address"] = f"{host.name}:{member.rest_port}"
    document["postgresql"]["connect_address"] = f"{host.name}:{member.postgres_port}"


def _mount_new_volume(host: Host, mount_point: Path) -> None:
    host.mount_volume(host.member.directory / f"{mount_point.name}-volume", mount_point)
    host.at_boot("mkdir", "-m", "700", mount_point / "lost+found")


def _mount_tablespace(host: Host, name: str) -> None:
    location = _tablespace_location(host, name)
    _mount_new_volume(host, location.parent)
    host.make_directory(location)


def _tablespace_location(host: Host, name: str) -> Path:
    """Return a path without apostrophes, because CREATE TABLESPACE rejects them."""
    return Path(str(host.mounts).replace("'", "")) / name / "tablespace"


def _tablespace_statements(host: Host, name: str) -> tuple[str, ...]:
    """Return the SQL that creates a tablespace with a table, and makes it the default."""
    location = _literal(_tablespace_location(host, name))
    return (
        f"CREATE TABLESPACE {name} LOCATION {location}",
        f"CREATE TABLE in_{name} TABLESPACE {name} AS SELECT generate_series(1, 100)",
        f"ALTER DATABASE postgres SET default_tablespace = {name}",
    )


def _after_bootstrap(host: Host, document: Document, line: str) -> None:
    """Add a line to the `post_bootstrap` script, whose $1 is a connection string."""
    script = host.member.directory / "post_bootstrap"
    host.append(script, line)
    document["bootstrap"]["post_bootstrap"] = shlex.join(["sh", "-e", str(script)])


def _literal(path: Path) -> str:
    """Quote a path for SQL or postgresql.conf."""
    return "'" + str(path).replace("'", "''") + "'"


def _execute(cluster: DemoCluster, *statements: str) -> None:
    with closing(psycopg2.connect(cluster.connection_string())) as connection:
        connection.autocommit = True
        for statement in statements:
            connection.cursor().execute(statement)


def _cpu_controller() -> Path | None:
    """Return the cgroup directory (version 1 or 2) in which a CPU limit can be created."""
    enabled = CGROUPS / "cgroup.subtree_control"
    is_unified = enabled.exists() and "cpu" in enabled.read_text().split()
    directory = CGROUPS if is_unified else CGROUPS / "cpu"
    return directory if os.access(directory, os.W_OK) else None


def _remove_cgroup(group: Path) -> None:
    wait_for("an empty cgroup", lambda: not (group / "cgroup.procs").read_text())
    group.rmdir()
