"""Convert the effective configuration to the options of each bridge.

Secrets reach the bridges only through these options, and never through messages.
"""

import pwd
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from regnal.actors.shared.upgrade import upgrade_in
from regnal.bridges.backups.bridge import MonitoredBackups
from regnal.bridges.backups.detect import detect_repository
from regnal.bridges.backups.running import NewestBackups
from regnal.bridges.http.options import (
    RestOptions,
    ServerCertificate,
)
from regnal.bridges.postgres.options import (
    AccountCredentials,
    AfterUpgrade,
    PostgresOptions,
    RemoteSource,
    RoleSettings,
)
from regnal.bridges.postgres.pgdata.barman_edits import without_partial_wal
from regnal.bridges.schema.addresses import HostPort, parse_address, parse_addresses
from regnal.configuration.backups import (
    configured_backup_location,
    default_archive_parameters,
)
from regnal.configuration.connect_addresses import api_address, postgres_address
from regnal.configuration.schema_postgresql import CONNECTION_PARAMETERS, ROLES
from regnal.configuration.settings import citus_group, configured_group
from regnal.configuration.source import EffectiveConfiguration
from regnal.configuration.tree import Document
from regnal.journal.options import DAY, JournalOptions
from regnal.journal.paths import usable_directory
from regnal.messages.availability import probe_interval_factor
from regnal.messages.frozen import frozen
from regnal.messages.identity import cluster_name
from regnal.runtime.client_options import (
    HasConfiguration,
    absolute_path,
    basic_credentials,
    optional_path,
)

TLS_FILE_OPTIONS = ("cacert", "cafile", "cert", "certfile", "key", "keyfile")

OBSERVER_STATE_DIRECTORY = Path("/var/lib/regnal-observe")
"""State directory of the systemd unit `regnal-observe`, which cannot write anywhere
else.
"""


@dataclass(slots=True)
class CurrentConfiguration:
    """A mutable holder of the current configuration, for components that read it on
    every use.
    """

    document: Document


@frozen
class JournalSection:
    """The `journal` section."""

    directory: Path
    """Absolute path of the journal, which is never inside the data directory."""

    options: JournalOptions
    fsync: bool
    """If False, steps that decide who may accept writes do not wait for a disk flush."""


def daemon_postgres_options(
    effective: EffectiveConfiguration, malloc_arena_max: str | None = None
) -> PostgresOptions:
    """Return `postgres_options` for a daemon, which may not have read the DCS yet."""
    options = postgres_options(effective, malloc_arena_max)
    return replace(options, is_mode_known=effective.is_confirmed)


def postgres_options(
    effective: HasConfiguration, malloc_arena_max: str | None = None
) -> PostgresOptions:
    """Return the options of the PostgreSQL bridge. `malloc_arena_max` is the value of
    PG_MALLOC_ARENA_MAX, if set.
    """
    document = effective.document
    postgresql = document["postgresql"]
    data_dir = absolute_path(postgresql["data_dir"])
    hosts, port = parse_addresses(postgresql["listen"])
    connect = postgres_address(postgresql)
    accounts = postgresql["authentication"]
    has_wildcard = any(host in ("", "*") for host in hosts)
    is_synchronous = document["synchronous_mode"] != "off"
    recovery = postgresql.get("recovery_conf", {})
    upgrade = upgrade_in(document)
    backups = configured_backup_location(document) or detect_repository(
        str(postgresql.get("parameters", {}).get("archive_command") or "")
    )
    return PostgresOptions(
        name=document["name"],
        scope=document["scope"],
        data_dir=data_dir,
        config_dir=absolute_path(postgresql.get("config_dir") or data_dir),
        config_base_name=postgresql["config_base_name"],
        bin_dir=optional_path(postgresql.get("bin_dir")),
        bin_names=postgresql.get("bin_name", {}),
        listen_addresses="*" if has_wildcard else ",".join(hosts),
        port=str(port),
        connect_host=connect.host,
        connect_port=str(connect.port),
        database=postgresql["database"],
        pgpass=absolute_path(postgresql.get("pgpass") or _home() / "pgpass"),
        superuser=_credentials(accounts.get("superuser", {})),
        replication=_credentials(accounts.get("replication", {})),
        rewind=_credentials(accounts.get("rewind") or accounts.get("superuser", {})),
        use_unix_socket=postgresql["use_unix_socket"],
        use_unix_socket_repl=postgresql["use_unix_socket_repl"],
        parameters=postgresql.get("parameters", {}),
        pg_hba=_lines(postgresql.get("pg_hba")),
        pg_ident=_lines(postgresql.get("pg_ident")),
        pg_hosts=_lines(postgresql.get("pg_hosts")),
        recovery_conf=without_partial_wal(recovery) if is_synchronous else recovery,
        custom_conf=postgresql.get("custom_conf"),
        pg_ctl_timeout=postgresql["pg_ctl_timeout"],
        use_pg_rewind=postgresql["use_pg_rewind"],
        use_slots=postgresql["use_slots"],
        create_replica_methods=tuple(postgresql["create_replica_methods"]),
        replica_methods=_replica_methods(document),
        callbacks=postgresql.get("callbacks", {}),
        pre_promote=postgresql.get("pre_promote"),
        before_stop=postgresql.get("before_stop"),
        krbsrvname=postgresql.get("krbsrvname"),
        bootstrap=document.get("bootstrap", {}),
        remote=_remote_source(document.get("standby_cluster", {})),
        synchronous_mode=is_synchronous,
        is_strict=is_synchronous and document["synchronous_mode_strict"],
        pg_malloc_arena_max=malloc_arena_max,
        rewind_options=postgresql.get("rewind"),
        has_logical_slots=any(
            slot.get("type") == "logical" for slot in document.get("slots", {}).values()
        ),
        manages_synchronized_slots=document["manage_synchronized_standby_slots"]
        and is_synchronous
        and postgresql["use_slots"],
        by_role={
            role: RoleSettings(
                parameters=postgresql.get(f"parameters_{role}", {}),
                pg_hba=_lines(postgresql.get(f"pg_hba_{role}")),
                pg_ident=_lines(postgresql.get(f"pg_ident_{role}")),
                pg_hosts=_lines(postgresql.get(f"pg_hosts_{role}")),
            )
            for role in ROLES
        },
        fallback_parameters=default_archive_parameters(document),
        pace=probe_interval_factor(document["frozen_after"]),
        cluster_version=upgrade.version if upgrade else None,
        awaits_upgraded_standby=is_synchronous
        and upgrade is not None
        and upgrade.standby_wait_of(document["name"]) > 0,
        after_upgrade=backups.after_upgrade(data_dir) if backups else AfterUpgrade(),
        replica_backups=NewestBackups(backups) if backups else None,
        citus=citus_group(document),
        daemon_tls_files=tuple(_tls_files(document)),
    )


def _tls_files(document: Document) -> Iterator[Path]:
    """Yield the files that the TLS options of the sections and of the webhooks name."""
    for value in document.values():
        for section in value if isinstance(value, list | tuple) else (value,):
            if isinstance(section, Mapping):
                names = map(section.get, TLS_FILE_OPTIONS)
                yield from (
                    absolute_path(one) for one in names if one and isinstance(one, str)
                )


def rest_options(effective: HasConfiguration) -> RestOptions:
    section = effective.document["restapi"]
    listen: HostPort = parse_address(section["listen"])
    connect = api_address(section)
    return RestOptions(
        listen_host="" if listen.host == "*" else listen.host,
        listen_port=listen.port,
        connect_host=connect.host,
        connect_port=connect.port,
        tls=_certificate(section),
        credentials=basic_credentials(section),
        allowlist=tuple(section.get("allowlist", ())),
        allowlist_include_members=section["allowlist_include_members"],
        http_extra_headers=section.get("http_extra_headers", {}),
        https_extra_headers=section.get("https_extra_headers", {}),
        server_tokens=section["server_tokens"],
        request_queue_size=section["request_queue_size"],
        thread_pool_size=section["thread_pool_size"],
        handshake_timeout=section["handshake_timeout"],
        request_timeout=section["request_timeout"],
    )


def backup_monitoring_options(effective: HasConfiguration) -> MonitoredBackups | None:
    """Return the backup monitoring options, or None if no backup tool is configured."""
    location = configured_backup_location(effective.document)
    if location is None:
        return None
    return MonitoredBackups(
        location, effective.document["backup"]["max_age"], postgres_options(effective)
    )


def journal_options(effective: HasConfiguration) -> JournalSection:
    section = effective.document["journal"]
    limits: dict[str, Any] = {
        field_name: section[name]
        for name, field_name in _JOURNAL_FIELDS.items()
        if section.get(name) is not None
    }
    if "retention_days" in section:
        limits["keep_age"] = section["retention_days"] * DAY
    return JournalSection(
        directory=journal_directory(effective.document),
        options=JournalOptions(**limits),
        fsync=section["fsync"],
    )


def journal_directory(document: Document) -> Path:
    if configured := (document.get("journal") or {}).get("dir"):
        return absolute_path(configured)
    data_dir = absolute_path(document["postgresql"]["data_dir"])
    cluster = cluster_name(document["scope"], configured_group(document))
    owner_name = f"{cluster}-{document['name']}"
    name = f"regnal-{owner_name.replace('/', '-')}.journal"
    return usable_directory(data_dir, name, _fallback_directories(document, data_dir))


def observer_journal_directories(effective: HasConfiguration) -> tuple[Path, ...]:
    """Return the directories in which an observer of this member may write its journal,
    default first. They differ from the directory that a Regnal daemon would use.
    """
    directory = journal_options(effective).directory
    sibling = directory.with_name(f"{directory.stem}.observed.journal")
    return sibling, OBSERVER_STATE_DIRECTORY


def _fallback_directories(document: Document, data_dir: Path) -> tuple[Path, ...]:
    """Return fallback locations for the journal: the home of the data directory's
    owner, and the directory of the password file.
    """
    try:
        owner = data_dir.stat().st_uid
    except OSError:
        return ()  # no data directory, so no history
    homes = [Path(user.pw_dir) for user in pwd.getpwall() if user.pw_uid == owner]
    pgpass = document["postgresql"].get("pgpass")
    return (*homes, *([absolute_path(pgpass).parent] if pgpass else ()))


_JOURNAL_FIELDS = {
    "max_segment_size": "segment_bytes",
    "max_age": "segment_age",
    "max_size": "keep_bytes",
    "patience": "patience",
}


def _credentials(account: Mapping[str, Any]) -> AccountCredentials:
    keywords = (*CONNECTION_PARAMETERS, "sslpassword")
    return AccountCredentials(
        username=account.get("username"),
        password=account.get("password"),
        connection_parameters={k: account[k] for k in keywords if k in account},
    )


def _certificate(section: Mapping[str, Any]) -> ServerCertificate | None:
    if "certfile" not in section:
        return None
    return ServerCertificate(
        certfile=absolute_path(section["certfile"]),
        keyfile=optional_path(section.get("keyfile")),
        keyfile_password=section.get("keyfile_password"),
        cafile=optional_path(section.get("cafile")),
        ciphers=section.get("ciphers"),
        verify_client=section["verify_client"],
    )


def _replica_methods(document: Document) -> dict[str, Any]:
    """Return the configuration section of each replica creation method that is in use."""
    postgresql = document["postgresql"]
    names = [
        *postgresql["create_replica_methods"],
        *document.get("standby_cluster", {}).get("create_replica_methods", ()),
        "basebackup",
    ]
    return {name: postgresql[name] for name in names if name in postgresql}


def _remote_source(section: Mapping[str, Any]) -> RemoteSource | None:
    if not any(name in section for name in ("host", "port", "restore_command")):
        return None
    methods = tuple(section.get("create_replica_methods", ()))
    return RemoteSource(**{**section, "create_replica_methods": methods})


def _lines(lines: list[str] | None) -> tuple[str, ...] | None:
    """Return None for an empty list too, which Patroni also treats as unset."""
    return tuple(lines) if lines else None


def _home() -> Path:
    try:
        return Path.home()
    except RuntimeError:  # no passwd entry and no HOME
        return Path("/")
