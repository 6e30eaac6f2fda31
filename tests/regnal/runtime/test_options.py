"""Conversion of the configuration into the options of the bridges."""

import json
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.http.options import BasicCredentials, ServerCertificate
from regnal.bridges.postgres.options import AccountCredentials, RemoteSource
from regnal.configuration.local import LocalSource
from regnal.configuration.source import EffectiveConfiguration
from regnal.journal.options import DAY, JournalOptions
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.options import journal_options, postgres_options, rest_options
from tests.regnal.configuration.builders import document, load_config, source

FULL: dict[str, Any] = {
    "listen": "10.0.0.1,[::1]:5433",
    "connect_address": "10.0.0.1:5434",
    "config_dir": "/etc/pg",
    "config_base_name": "pg",
    "bin_dir": "/usr/lib/postgresql/15/bin",
    "bin_name": {"pg_ctl": "my_ctl"},
    "database": "ops",
    "pgpass": "/run/pgpass",
    "use_unix_socket": True,
    "use_unix_socket_repl": "yes",
    "authentication": {
        "superuser": {"username": "s", "password": "1", "sslmode": "require"},
        "replication": {"username": "r", "password": "2", "sslpassword": "3"},
        "rewind": {"username": "w"},
    },
    "parameters": {"work_mem": "8MB"},
    "pg_hba": ["local all all trust"],
    "pg_ident": ["m a b"],
    "pg_hosts": ["* a.crt a.key"],
    "recovery_conf": {"restore_command": "cp"},
    "custom_conf": "/etc/pg/custom.conf",
    "pg_ctl_timeout": 33,
    "use_pg_rewind": True,
    "create_replica_methods": ["barman", "basebackup"],
    "barman": {"command": "restore", "keep_data": True, "x": 1},
    "unused": {"command": "other"},
    "basebackup": [{"max-rate": "10M"}],
    "rewind": ["debug"],
    "callbacks": {"on_start": "/cb"},
    "pre_promote": "/pp",
    "before_stop": "/bs",
    "krbsrvname": "pg",
}


def test_role_settings_merge_local_and_dynamic_configuration(tmp_path: Path) -> None:
    local = {
        "parameters_primary": {"work_mem": "8MB"},
        "pg_hba_replica": "local all all trust",
        "pg_ident_standby_leader": [],
    }
    dynamic = {"postgresql": {"parameters_primary": {"work_mem": "1MB", "jit": False}}}
    files = source(document(postgresql=local), directory=tmp_path)
    files.load()
    options = postgres_options(files.with_dynamic(json.dumps(dynamic)))
    assert dict(options.by_role["primary"].parameters) == {
        "work_mem": "8MB",
        "jit": False,
    }
    assert options.by_role["replica"].pg_hba == ("local all all trust",)
    assert options.by_role["standby_leader"].pg_hba is None
    assert options.by_role["standby_leader"].pg_ident is None  # an empty list is unset


def test_all_postgresql_options_are_passed_on(tmp_path: Path) -> None:
    options = postgres_options(
        load_config(document(postgresql=FULL), directory=tmp_path), malloc_arena_max="1"
    )
    assert options.data_dir == Path("/nowhere/data")
    assert options.config_dir == Path("/etc/pg")
    assert options.config_base_name == "pg"
    assert options.bin_dir == Path("/usr/lib/postgresql/15/bin")
    assert options.bin_names == {"pg_ctl": "my_ctl"}
    assert options.listen_addresses == "10.0.0.1,::1"
    assert (options.port, options.connect_port) == ("5433", "5434")
    assert options.connect_host == "10.0.0.1"
    assert options.database == "ops"
    assert options.pgpass == Path("/run/pgpass")
    assert options.superuser == AccountCredentials("s", "1", {"sslmode": "require"})
    assert options.replication == AccountCredentials("r", "2", {"sslpassword": "3"})
    assert options.rewind == AccountCredentials("w", None, {})
    assert options.use_unix_socket
    assert options.use_unix_socket_repl
    assert options.parameters == {"work_mem": "8MB"}
    assert options.pg_hba == ("local all all trust",)
    assert options.pg_ident == ("m a b",)
    assert options.pg_hosts == ("* a.crt a.key",)
    assert options.recovery_conf == {"restore_command": "cp"}
    assert options.custom_conf == "/etc/pg/custom.conf"
    assert options.pg_ctl_timeout == 33
    assert options.use_pg_rewind
    assert options.use_slots
    assert options.create_replica_methods == ("barman", "basebackup")
    assert options.replica_methods == {
        "barman": {"command": "restore", "keep_data": True, "x": 1},
        "basebackup": [{"max-rate": "10M"}],
    }
    assert options.callbacks == {"on_start": "/cb"}
    assert (options.pre_promote, options.before_stop) == ("/pp", "/bs")
    assert options.krbsrvname == "pg"
    assert options.rewind_options == ["debug"]
    assert options.pg_malloc_arena_max == "1"


def test_unset_options_have_their_defaults(tmp_path: Path) -> None:
    options = postgres_options(load_config(document(), directory=tmp_path))
    assert options.config_dir == options.data_dir
    assert options.bin_dir is None
    assert options.pgpass == Path.home() / "pgpass"
    assert options.superuser == AccountCredentials()
    assert options.rewind == AccountCredentials()
    assert options.pg_hba is None
    assert options.remote is None
    assert not options.synchronous_mode
    assert options.bootstrap == {}


def test_rewind_account_defaults_to_the_superuser(
    tmp_path: Path,
) -> None:
    superuser = {"username": "s", "password": "1"}
    cases: list[dict[str, Any]] = [{}, {"rewind": {}}]
    for rewind in cases:
        content = document(
            postgresql={"authentication": {"superuser": superuser, **rewind}}
        )
        options = postgres_options(load_config(content, directory=tmp_path))
        assert options.rewind == AccountCredentials("s", "1", {})


@pytest.mark.parametrize(
    ("listen", "addresses"),
    [
        ("*:5432", "*"),
        (":5432", "*"),
        ("10.0.0.1,*:5432", "*"),
        ("0.0.0.0:5432", "0.0.0.0"),
        ("::1,10.0.0.1:5432", "::1,10.0.0.1"),
    ],
)
def test_listen_addresses_are_converted_to_postgresql_syntax(
    listen: str, addresses: str, tmp_path: Path
) -> None:
    content = document(postgresql={"listen": listen})
    options = postgres_options(load_config(content, directory=tmp_path))
    assert options.listen_addresses == addresses


@pytest.mark.parametrize(
    ("slots", "logical"),
    [
        ({}, False),
        ({"a": {"type": "physical"}, "b": None}, False),
        ({"a": {"type": "logical", "database": "d", "plugin": "p"}}, True),
    ],
)
def test_permanent_logical_slots_require_hot_standby_feedback(
    slots: dict[str, Any], logical: bool, tmp_path: Path
) -> None:
    """Covers docs/wire-contract.md 6.5."""
    configuration = source(document(), directory=tmp_path)
    configuration.load()
    effective = configuration.with_dynamic(json.dumps({"slots": slots}))
    assert postgres_options(effective).has_logical_slots == logical


@pytest.mark.parametrize(
    ("change", "is_managed"),
    [
        ({}, True),
        ({"manage_synchronized_standby_slots": None}, False),
        ({"synchronous_mode": False}, False),
        ({"postgresql": {"use_slots": False}}, False),
    ],
)
def test_bridge_and_actors_agree_whether_synchronized_slots_are_managed(
    change: dict[str, Any], is_managed: bool, tmp_path: Path
) -> None:
    configuration = source(document(), directory=tmp_path)
    configuration.load()
    dynamic = {"manage_synchronized_standby_slots": True, "synchronous_mode": "quorum"}
    effective = configuration.with_dynamic(json.dumps(dynamic | change))
    assert postgres_options(effective).manages_synchronized_slots == is_managed
    assert effective.settings.manages_synchronized_slots == is_managed


@pytest.mark.parametrize(
    ("section", "expected"),
    [({}, (2, 5)), ({"handshake_timeout": 7, "request_timeout": "2min"}, (7, 120))],
)
def test_rest_timeouts_default_to_those_of_patroni(
    section: dict[str, Any], expected: tuple[int, int], tmp_path: Path
) -> None:
    options = rest_options(source(document(restapi=section), directory=tmp_path).load())
    assert (options.handshake_timeout, options.request_timeout) == expected


def test_dynamic_options_are_passed_on(tmp_path: Path) -> None:
    configuration = source(document(), directory=tmp_path)
    configuration.load()
    effective = configuration.with_dynamic(
        json.dumps(
            {
                "synchronous_mode": "quorum",
                "postgresql": {
                    "use_slots": False,
                    "parameters": {"max_connections": 50},
                    "seed": {"command": "x"},
                },
                "standby_cluster": {
                    "host": "a",
                    "port": 5432,
                    "create_replica_methods": ["seed"],
                },
            }
        )
    )
    options = postgres_options(effective)
    assert not options.use_slots
    assert options.synchronous_mode
    assert options.parameters == {"max_connections": 50}
    assert options.remote == RemoteSource(
        host="a", port="5432", create_replica_methods=("seed",)
    )
    assert options.replica_methods == {"seed": {"command": "x"}}


def test_no_password_shows_in_a_repr(tmp_path: Path) -> None:
    content = document(
        postgresql={"authentication": {"superuser": {"password": "hunter1"}}},
        restapi={
            "authentication": {"username": "u", "password": "hunter2"},
            "certfile": "/c",
            "keyfile_password": "hunter3",
        },
        ctl={"keyfile_password": "hunter4"},
    )
    effective = load_config(content, directory=tmp_path)
    text = f"{postgres_options(effective)} {rest_options(effective)} {ctl_options(effective)}"
    assert "hunter" not in text


def test_rest_api_options_are_passed_on(tmp_path: Path) -> None:
    content = document(
        restapi={
            "listen": "*:8010",
            "connect_address": "[fe80::1]:8011",
            "certfile": "/cert",
            "keyfile": "/key",
            "cafile": "/ca",
            "verify_client": "optional",
            "ciphers": "HIGH",
            "authentication": {"username": "u", "password": "p"},
            "allowlist": "10.0.0.0/8, localhost",
            "allowlist_include_members": True,
            "http_extra_headers": {"A": 1},
            "server_tokens": "Minimal",
        }
    )
    effective = load_config(content, directory=tmp_path)
    options = rest_options(effective)
    assert (options.listen_host, options.listen_port) == ("", 8010)
    assert (options.connect_host, options.connect_port) == ("fe80::1", 8011)
    assert options.tls == ServerCertificate(
        Path("/cert"), Path("/key"), None, Path("/ca"), "HIGH", "optional"
    )
    assert options.credentials == BasicCredentials("u", "p")
    assert options.allowlist == ("10.0.0.0/8", "localhost")
    assert options.allowlist_include_members
    assert options.http_extra_headers == {"A": "1"}
    assert options.server_tokens == "minimal"
    client = ctl_options(effective)
    assert client.credentials == BasicCredentials("u", "p")
    assert client.cacert == Path("/ca")
    assert (
        client.certfile is None
    )  # The server's certificate is not used by the client.


def test_ctl_has_its_own_account(tmp_path: Path) -> None:
    content = document(
        restapi={"authentication": {"username": "u", "password": "p"}},
        ctl={
            "authentication": {"username": "c", "password": "q"},
            "insecure": "on",
            "cacert": "/own",
        },
    )
    client = ctl_options(load_config(content, directory=tmp_path))
    assert client.credentials == BasicCredentials("c", "q")
    assert client.insecure
    assert client.cacert == Path("/own")


def dcs_options_for(directory: Path, **sections: Any) -> Any:
    return dcs_options(load_config(document(**sections), directory=directory))


def test_dcs_options_include_section_namespace_and_scope(tmp_path: Path) -> None:
    assert dcs_options_for(tmp_path) == (
        "etcd3",
        {"host": "127.0.0.1:2379", "protocol": "http", "use_proxies": False},
        "service",
        "demo",
        None,
    )
    assert dcs_options_for(tmp_path, namespace="/db/prod/").namespace == "db/prod"
    raft = dcs_options_for(
        tmp_path, etcd3=None, raft={"self_addr": "a:1", "partner_addrs": "b:1,c:1"}
    )
    assert raft.section == "raft"
    assert raft.options["partner_addrs"] == ["b:1", "c:1"]
    kubernetes = dcs_options_for(
        tmp_path, etcd3=None, kubernetes={"labels": {"a": "b"}}
    )
    assert kubernetes.namespace == "default"


@pytest.mark.parametrize(
    ("general", "own", "used"),
    [
        (None, None, "default"),
        ("prod", None, "prod"),
        ("/prod", None, "prod"),
        ("/service/", None, "default"),
        ("prod", "other", "other"),
    ],
)
def test_the_namespace_of_kubernetes(
    tmp_path: Path, general: str | None, own: str | None, used: str
) -> None:
    section = {"labels": {"a": "b"}} | ({"namespace": own} if own else {})
    found = dcs_options_for(tmp_path, etcd3=None, kubernetes=section, namespace=general)
    assert found.options.get("namespace", "default") == used


def test_client_configuration_gets_the_dcs_defaults(tmp_path: Path) -> None:
    (tmp_path / "ctl.yml").write_text("scope: demo\netcd3: {host: a}\n")
    local = LocalSource(tmp_path / "ctl.yml", {}).read(is_complete=False)
    assert dcs_options(local).options == {
        "host": "a",
        "protocol": "http",
        "use_proxies": False,
    }
    assert ctl_options(local).credentials is None


def test_alphabetically_first_dcs_section_is_used(tmp_path: Path) -> None:
    """DCS-01: Patroni does the same, but without a warning."""
    content = document(consul={}, zookeeper={"hosts": ["z:1"]})
    effective: EffectiveConfiguration = load_config(content, directory=tmp_path)
    assert dcs_options(effective).section == "consul"
    assert (
        "consul, etcd3, zookeeper are configured: only consul is used"
        in effective.warnings
    )


def test_journal_is_next_to_the_data_directory_by_default(tmp_path: Path) -> None:
    journal = journal_options(load_config(document(), directory=tmp_path))
    assert journal.directory == Path("/nowhere/data.journal")
    assert journal.options == JournalOptions()
    assert journal.fsync


def test_journal_options_are_passed_on(tmp_path: Path) -> None:
    content = document(
        journal={
            "dir": "/j",
            "max_segment_size": "1MB",
            "max_age": "1h",
            "retention_days": 2,
            "max_size": "100MB",
            "patience": "100ms",
            "fsync": False,
        }
    )
    journal = journal_options(load_config(content, directory=tmp_path))
    assert journal.directory == Path("/j")
    assert journal.options == JournalOptions(
        segment_bytes=1024**2,
        segment_age=3600,
        keep_bytes=100 * 1024**2,
        keep_age=2 * DAY,
        patience=0.1,
    )
    assert not journal.fsync


@pytest.mark.parametrize(
    ("configured", "used"),
    [
        (
            "barman-wal-restore -P -U b host s %f %p",
            "barman-wal-restore -U b host s %f %p",
        ),
        ("sudo barman get-wal s %f --partial > %p", "sudo barman get-wal s %f > %p"),
        ("barman get-wal s %f > t && cp -P t %p", None),
        ("barman-cloud-wal-restore -P profile url s %f %p", None),
    ],
)
def test_synchronous_standby_fetches_no_partial_segment(tmp_path, configured, used):
    recovery = {"recovery_conf": {"restore_command": configured}}
    files = source(document(postgresql=recovery), directory=tmp_path)
    assert postgres_options(files.load()).restore_command == configured
    synchronous = files.with_dynamic('{"synchronous_mode": true}')
    assert postgres_options(synchronous).restore_command == (used or configured)
