"""Checks before startup: binaries, data directory, ports, files and the DCS."""

import os
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from regnal.configuration.problems import ConfigurationProblem
from regnal.configuration.source import EffectiveConfiguration
from regnal.runtime import options
from regnal.runtime.client_options import DCSOptions
from regnal.runtime.daemon import open_journal
from regnal.runtime.preflight import (
    startup_problems,
    startup_warnings,
    validation_problems,
)
from regnal.runtime.reachability import dcs_connection_problems, dcs_endpoints
from tests.regnal.configuration.builders import document, load_config, merge_into
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.ports import free_port

NEEDS_NO_ROOT = pytest.mark.skipif(
    os.geteuid() == 0, reason="root bypasses permission checks"
)


@pytest.fixture
def programs(tmp_path: Path) -> Path:
    """Return a directory of fake PostgreSQL programs that only print a version."""
    directory = tmp_path / "bin"
    directory.mkdir()
    for name in (
        "pg_ctl",
        "initdb",
        "pg_controldata",
        "pg_basebackup",
        "postgres",
        "pg_isready",
    ):
        program = directory / name
        program.write_text("#!/bin/sh\necho 'postgres (PostgreSQL) 15.18'\n")
        program.chmod(0o755)
    return directory


@contextmanager
def listening(host: str = "127.0.0.1") -> Iterator[int]:
    with socket.create_server((host, 0)) as server:
        yield server.getsockname()[1]


@pytest.fixture
def no_dcs() -> Iterator[str]:
    """Yield an address that is bound but not listening, so connections are refused."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{held.getsockname()[1]}"


@pytest.fixture
def base(tmp_path: Path, programs: Path, no_dcs: str) -> dict[str, Any]:
    """Return a configuration whose only problem is an unreachable DCS."""
    return document(
        etcd3={"host": no_dcs},
        restapi={
            "listen": f"127.0.0.1:{free_port()}",
            "connect_address": "10.9.8.7:8008",
        },
        postgresql={
            "listen": f"127.0.0.1:{free_port()}",
            "connect_address": "10.9.8.7:5432",
            "data_dir": str(tmp_path / "data"),
            "pgpass": str(tmp_path / "pgpass"),
            "bin_dir": str(programs),
        },
    )


def effective_of(
    base: dict[str, Any], directory: Path, **sections: Any
) -> EffectiveConfiguration:
    return load_config(merge_into(base, sections), directory=directory)


def problems_at_startup(
    base: dict[str, Any], directory: Path, **sections: Any
) -> list[ConfigurationProblem]:
    """Return the startup problems, except running as root, which tests may do."""
    found = startup_problems(effective_of(base, directory, **sections))
    return [problem for problem in found if problem.path != "user"]


def data_directory(tmp_path: Path, version: str = "15") -> Path:
    data = tmp_path / "data"
    (data / "pg_wal").mkdir(parents=True)
    (data / "PG_VERSION").write_text(version + "\n")
    data.chmod(0o700)
    return data


def test_a_good_host_has_no_problem(base: dict[str, Any], tmp_path: Path) -> None:
    """CFG-19: the checks change nothing on disk."""
    effective = effective_of(base, tmp_path)
    before = sorted(tmp_path.rglob("*"))
    assert problems_at_startup(base, tmp_path) == []
    assert startup_warnings(effective) == []
    with listening() as port:
        base["etcd3"]["host"] = f"127.0.0.1:{port}"
        assert validation_problems(effective_of(base, tmp_path)) == []
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.parametrize("has_data", [False, True])
def test_placeholder_keeps_no_member_of_an_existing_cluster_from_starting(
    base: dict[str, Any], tmp_path: Path, has_data: bool
) -> None:
    """A member without data must still be able to clone the leader."""
    if has_data:
        data_directory(tmp_path)
    base["postgresql"]["authentication"]["replication"]["password"] = "#FIXME"
    assert problems_at_startup(base, tmp_path) == []
    (warning,) = startup_warnings(effective_of(base, tmp_path))
    assert warning.startswith("postgresql.authentication.replication.password: ")


def test_running_as_root_is_rejected(base: dict[str, Any], tmp_path: Path) -> None:
    problems = startup_problems(effective_of(base, tmp_path))
    if os.geteuid() == 0:
        assert [problem.path for problem in problems] == ["user"]
    else:
        assert problems == []


def test_missing_programs_are_named_in_one_line(
    base: dict[str, Any], programs: Path, tmp_path: Path
) -> None:
    (programs / "initdb").unlink()
    (programs / "postgres").unlink()
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.path == "postgresql.bin_dir"
    assert problem.reason == f"initdb, postgres not found in {programs}"


def test_unsupported_postgres_version_is_rejected(
    base: dict[str, Any], programs: Path, tmp_path: Path
) -> None:
    """P-PG-07: the version is reported before anything is started."""
    (programs / "postgres").write_text(
        "#!/bin/sh\necho 'postgres (PostgreSQL) 9.6.24'\n"
    )

    (problem,) = problems_at_startup(base, tmp_path)

    assert problem.path == "postgresql.bin_dir"
    assert "PostgreSQL 9.6, which Regnal does not support" in problem.reason
    assert problem.remedy == "upgrade to PostgreSQL 10 or later"


def test_programs_may_have_other_names(
    base: dict[str, Any], programs: Path, tmp_path: Path
) -> None:
    (programs / "initdb").rename(programs / "initdb15")
    assert (
        problems_at_startup(
            base, tmp_path, postgresql={"bin_name": {"initdb": "initdb15"}}
        )
        == []
    )


def test_an_empty_bin_dir_means_the_path(
    base: dict[str, Any],
    programs: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}")
    assert problems_at_startup(base, tmp_path, postgresql={"bin_dir": ""}) == []


def test_data_of_another_version_is_named(base: dict[str, Any], tmp_path: Path) -> None:
    data = data_directory(tmp_path, "14")
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.path == "postgresql.data_dir"
    assert problem.reason == (
        f"{data} is for PostgreSQL 14, but the binaries in {tmp_path / 'bin'} are for 15"
    )
    assert "bin_dir" in problem.remedy
    data_directory_version = data / "PG_VERSION"
    data_directory_version.write_text("9.6\n")
    assert "is for PostgreSQL 9.6" in problems_at_startup(base, tmp_path)[0].reason
    data_directory_version.write_text("15\n")
    assert problems_at_startup(base, tmp_path) == []


def test_a_broken_version_file_is_named(base: dict[str, Any], tmp_path: Path) -> None:
    data_directory(tmp_path, "fifteen")
    (problem,) = problems_at_startup(base, tmp_path)
    assert "PG_VERSION cannot be used: fifteen is not a version" in problem.reason


def assert_only_warns(effective: EffectiveConfiguration, text: str) -> None:
    assert [one for one in startup_problems(effective) if one.path != "user"] == []
    assert [one for one in startup_warnings(effective) if text in one]


def test_data_directory_mode_that_the_daemon_repairs_is_a_warning(
    base: dict[str, Any], tmp_path: Path
) -> None:
    data = data_directory(tmp_path)
    data.chmod(0o2770)
    assert_only_warns(effective_of(base, tmp_path), "has mode 2770")
    data.chmod(0o750)
    assert startup_warnings(effective_of(base, tmp_path)) == []


@pytest.mark.parametrize(
    ("sections", "option"),
    [
        ({"ctl": {"certfile": "/none/c", "keyfile": "/none/k"}}, "ctl.certfile"),
        ({"restapi": {"cafile": "/none/ca"}}, "restapi.cafile"),
        ({"postgresql": {"config_dir": "/none"}}, "postgresql.config_dir"),
        ({"postgresql": {"bin_name": {"initdb": "none"}}}, "postgresql.bin_dir"),
        (
            {
                "postgresql": {
                    "pgpass": "/none/pgpass",
                    "authentication": {
                        "replication": {"username": "rep", "password": "secret"}
                    },
                }
            },
            "postgresql.pgpass",
        ),
    ],
)
def test_a_member_with_data_starts_despite_a_missing_file(
    sections: dict[str, Any], option: str, base: dict[str, Any], tmp_path: Path
) -> None:
    data_directory(tmp_path)
    assert_only_warns(effective_of(base, tmp_path, **sections), f"{option}: ")


def test_a_member_with_data_waits_for_the_port_of_postgresql(
    base: dict[str, Any], tmp_path: Path
) -> None:
    data_directory(tmp_path)
    with listening() as port:
        listen = {"listen": f"127.0.0.1:{port}"}
        effective = effective_of(base, tmp_path, postgresql=listen)
        assert_only_warns(effective, "is in use by another program")
        fatal = [one.path for one in validation_problems(effective) if one.is_fatal]
    assert fatal == ["postgresql.listen"]


def test_postgresql_needs_only_the_address_that_the_daemon_connects_to(
    base: dict[str, Any], tmp_path: Path
) -> None:
    data_directory(tmp_path)
    listen = {"listen": f"192.0.2.1,127.0.0.1:{free_port()}"}
    effective = effective_of(base, tmp_path, postgresql=listen)
    assert_only_warns(effective, "is not an address of this host")


def test_the_daemon_does_not_start_if_it_would_connect_to_another_server(
    base: dict[str, Any], tmp_path: Path
) -> None:
    data_directory(tmp_path)
    with listening() as port:
        listen = {"listen": f"127.0.0.2,127.0.0.1:{port}"}
        (problem,) = problems_at_startup(base, tmp_path, postgresql=listen)
    assert problem.reason == f"127.0.0.1:{port} is in use by another program"


def test_a_name_needs_only_one_local_address(
    base: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In a container without IPv6, localhost still resolves to ::1 as well."""
    resolve = socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda _, port, **flags: [
            *resolve("192.0.2.1", port, **flags),
            *resolve("127.0.0.1", port, **flags),
        ],
    )
    assert problems_at_startup(base, tmp_path) == []


def test_regular_file_is_rejected_as_data_directory(
    base: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "data").write_text("")
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.reason.endswith("is not a directory")


@NEEDS_NO_ROOT
def test_unwritable_data_directory_is_reported(
    base: dict[str, Any], tmp_path: Path
) -> None:
    data = data_directory(tmp_path)
    data.chmod(0o500)
    (problem,) = problems_at_startup(base, tmp_path)
    assert "cannot be written by the user" in problem.reason


def test_validation_detects_foreign_files_in_the_data_directory(
    base: dict[str, Any], tmp_path: Path
) -> None:
    """CFG-19: version file and WAL directory."""
    data = tmp_path / "data"
    data.mkdir()
    (data / "thesis.txt").write_text("years of work")
    problems = validation_problems(effective_of(base, tmp_path), with_ports=False)
    assert f"{data} is not empty and has no PG_VERSION" in str(problems)
    (data / "PG_VERSION").write_text("15\n")
    problems = validation_problems(effective_of(base, tmp_path), with_ports=False)
    assert f"{data} is not empty and has no pg_wal" in str(problems)
    (data / "pg_wal").mkdir()
    data.chmod(0o700)
    problems = validation_problems(effective_of(base, tmp_path), with_ports=False)
    assert "is not empty" not in str(problems)


@pytest.mark.parametrize("section", ["restapi", "postgresql"])
def test_a_taken_port_is_named(
    section: str, base: dict[str, Any], tmp_path: Path
) -> None:
    """CFG-19: the daemon exits with status 1 (docs/contracts.md#exit-codes-of-the-daemon)."""
    with listening() as port:
        listen = {"listen": f"127.0.0.1:{port}"}
        (problem,) = problems_at_startup(base, tmp_path, **{section: listen})
        assert problem.path == f"{section}.listen"
        assert problem.reason == f"127.0.0.1:{port} is in use by another program"
        with_ports = validation_problems(effective_of(base, tmp_path))
        without = validation_problems(effective_of(base, tmp_path), with_ports=False)
        assert problem in with_ports
        assert problem not in without


def test_wildcard_listen_address_detects_a_port_in_use(
    base: dict[str, Any], tmp_path: Path
) -> None:
    """P-CFG-02: `*:<port>` is accepted."""
    with listening() as port:
        (problem,) = problems_at_startup(
            base, tmp_path, restapi={"listen": f"*:{port}"}
        )
        assert "is in use" in problem.reason
    assert problems_at_startup(base, tmp_path) == []


def test_an_address_of_another_host_is_named(
    base: dict[str, Any], tmp_path: Path
) -> None:
    (problem,) = problems_at_startup(
        base, tmp_path, restapi={"listen": "192.0.2.1:8008"}
    )
    assert problem.reason == "192.0.2.1:8008 is not an address of this host"
    (problem,) = problems_at_startup(
        base, tmp_path, restapi={"listen": "nowhere.invalid:8008"}
    )
    assert "nowhere.invalid:8008 could not be resolved" in problem.reason


@pytest.mark.parametrize("address", ["127.0.0.1", "localhost", "0.0.0.0", "*", "[::1]"])
def test_validation_rejects_loopback_and_wildcard_connect_addresses(
    address: str, base: dict[str, Any], tmp_path: Path
) -> None:
    effective = effective_of(
        base, tmp_path, restapi={"connect_address": f"{address}:8008"}
    )
    problems = validation_problems(effective, with_ports=False)
    assert "restapi.connect_address" in [problem.path for problem in problems]


@pytest.mark.parametrize(
    "tags",
    [
        {"nofailover": True, "failover_priority": 0},
        {"nosync": False, "sync_priority": 1},
    ],
)
def test_validation_rejects_redundant_tags(
    tags: dict[str, Any], base: dict[str, Any], tmp_path: Path
) -> None:
    """docs/wire-contract.md 6.10: the daemon itself tolerates them (P-CFG-30)."""
    effective = effective_of(base, tmp_path, tags=tags)
    problems = validation_problems(effective, with_ports=False)
    assert f"tags.{next(iter(tags))}" in [problem.path for problem in problems]
    assert problems_at_startup(base, tmp_path) == []


def test_validation_rejects_timers_below_their_minimums(
    base: dict[str, Any], tmp_path: Path
) -> None:
    """P-CFG-02: the daemon itself raises them to the minimum (P-CFG-01)."""
    low = {"ttl": 19, "loop_wait": 0, "retry_timeout": 2, "synchronous_node_count": 0}
    effective = effective_of(base, tmp_path, bootstrap={"dcs": low})
    problems = validation_problems(effective, with_ports=False)
    named = [problem.path for problem in problems if problem.path != "etcd3"]
    assert named == [f"bootstrap.dcs.{name}" for name in low]
    assert problems_at_startup(base, tmp_path) == []


@pytest.mark.parametrize("mode", ["off", "automatic", "required"])
def test_required_watchdog_device_must_exist(
    base: dict[str, Any], tmp_path: Path, mode: str
) -> None:
    device = tmp_path / "watchdog"
    watchdog = {"mode": mode, "device": str(device)}
    problems = validation_problems(effective_of(base, tmp_path, watchdog=watchdog))
    reasons = [p.reason for p in problems if p.path == "watchdog.device"]
    expected = f"{device} cannot be used: No such file or directory"
    assert [reason.split(";")[0] for reason in reasons] == (
        [expected] if mode == "required" else []
    )


def test_configured_files_must_exist(base: dict[str, Any], tmp_path: Path) -> None:
    certificate = tmp_path / "cert.pem"
    (problem,) = problems_at_startup(
        base, tmp_path, restapi={"certfile": str(certificate)}
    )
    assert str(problem).startswith(f"restapi.certfile: {certificate} does not exist;")
    certificate.write_text("x")
    assert problems_at_startup(base, tmp_path) == []
    (problem,) = problems_at_startup(base, tmp_path, etcd3={"cacert": "/none/ca"})
    assert problem.path == "etcd3.cacert"


def test_pgpass_and_log_paths_must_be_writable(
    base: dict[str, Any], tmp_path: Path
) -> None:
    base["postgresql"]["pgpass"] = "/none/pgpass"
    # Without a password there will be no such file (SEC-03).
    assert problems_at_startup(base, tmp_path) == []
    base["postgresql"]["authentication"] = {
        "replication": {"username": "rep", "password": "secret"}
    }
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.path == "postgresql.pgpass"
    base["postgresql"]["pgpass"] = str(tmp_path)
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.reason == f"{tmp_path} is a directory"
    base["postgresql"]["pgpass"] = str(tmp_path / "pgpass")
    (problem,) = problems_at_startup(base, tmp_path, log={"dir": "/none"})
    assert problem.path == "log.dir"


def test_config_dir_may_be_created_by_custom_bootstrap(
    base: dict[str, Any], tmp_path: Path
) -> None:
    """BOOT-03: a custom bootstrap command creates both directories; initdb does not."""
    base["postgresql"]["config_dir"] = str(tmp_path / "etc")
    (problem,) = problems_at_startup(base, tmp_path)
    assert problem.path == "postgresql.config_dir"
    own = {"method": "mine", "mine": {"command": "make"}}
    assert problems_at_startup(base, tmp_path, bootstrap=own) == []


def test_unwritable_journal_does_not_prevent_startup(
    base: dict[str, Any], tmp_path: Path
) -> None:
    (tmp_path / "file").write_text("")
    effective = effective_of(
        base, tmp_path, journal={"dir": str(tmp_path / "file" / "j")}
    )
    assert problems_at_startup(base, tmp_path) == []
    assert startup_warnings(effective)[0].startswith("journal.dir: ")
    journal = open_journal(effective)
    try:
        assert journal.disk_error is not None
    finally:
        journal.close()


def test_journal_in_an_earlier_fallback_causes_no_warning(
    base: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The default directory could not be created at the first start, but now it can."""
    fallback = tmp_path / "state" / f"regnal-{base['scope']}-{base['name']}.journal"
    fallback.mkdir(parents=True)
    monkeypatch.setattr(options, "_fallback_directories", lambda *_: [fallback.parent])
    effective = effective_of(base, tmp_path)
    assert options.journal_options(effective).directory == fallback
    assert not [one for one in startup_warnings(effective) if "journal.dir" in one]


def section(name: str, **options: Any) -> DCSOptions:
    return DCSOptions(name, options, "service", "demo")


@pytest.mark.parametrize(
    ("dcs", "endpoints"),
    [
        (section("etcd3", host="a:1"), ["a:1"]),
        (section("etcd3", host="a"), ["a:2379"]),
        (section("etcd3", host="a", port=5), ["a:5"]),
        (
            section("etcd", hosts=["a:1", "[::1]:2", "http://c:3"]),
            ["a:1", "[::1]:2", "c:3"],
        ),
        (section("etcd3", url="https://a"), ["a:2379"]),
        (section("etcd3", srv="x"), []),
        (section("consul"), ["127.0.0.1:8500"]),
        (section("consul", url="http://c:1"), ["c:1"]),
        (section("zookeeper", hosts=["z", "y:2"]), ["z:2181", "y:2"]),
        (section("exhibitor", hosts=["e"], port=80), ["e:80"]),
        (section("raft", self_addr="a:1", partner_addrs=["b:1"]), []),
        (section("kubernetes"), []),
    ],
)
def test_dcs_endpoints_are_derived_from_the_options(
    dcs: DCSOptions, endpoints: list[str]
) -> None:
    assert [str(endpoint) for endpoint in dcs_endpoints(dcs)] == endpoints


def test_one_reachable_dcs_address_is_enough(no_dcs: str) -> None:
    with listening() as port:
        hosts = [no_dcs, f"127.0.0.1:{port}"]
        assert list(dcs_connection_problems(section("etcd3", hosts=hosts))) == []
        (problem,) = dcs_connection_problems(section("etcd3", hosts=[no_dcs]))
    assert not problem.is_fatal, "the daemon waits for the DCS"
    assert str(problem) == (
        f"etcd3: no response from {no_dcs} (Connection refused); start the DCS, or correct "
        "its address"
    )


@pytest.mark.server
@needs_etcd
def test_dcs_with_the_wrong_api_version_is_rejected(tmp_path: Path) -> None:
    """CFG-19: the server responds but does not support the configured API version."""
    with EtcdCluster(tmp_path, size=1) as etcd:
        assert list(dcs_connection_problems(section("etcd3", hosts=etcd.hosts))) == []
        (problem,) = dcs_connection_problems(section("etcd", hosts=etcd.hosts))
    assert problem.is_fatal
    assert "use etcd3: instead of etcd:" in str(problem)


def test_malformed_dcs_address_is_reported() -> None:
    (problem,) = dcs_connection_problems(section("etcd3", hosts=["a:b"]))
    assert problem.path == "etcd3.hosts"
    assert "'b'" in problem.reason


@pytest.mark.server
def test_version_of_real_binaries_is_detected(
    base: dict[str, Any], tmp_path: Path
) -> None:
    real = Path("/usr/lib/postgresql/15/bin")
    if not real.is_dir() or shutil.which("initdb", path=str(real)) is None:
        pytest.skip("needs PostgreSQL 15")
    base["postgresql"]["bin_dir"] = str(real)
    data_directory(tmp_path, "13")
    (problem,) = problems_at_startup(base, tmp_path)
    assert "is for PostgreSQL 13" in problem.reason


@pytest.mark.parametrize(
    "option",
    [
        "postgresql.pgpass",
        "postgresql.data_dir",
        "postgresql.config_dir",
        "journal.dir",
        "log.dir",
        "restapi.certfile",
    ],
)
def test_path_that_cannot_be_examined_is_a_problem(
    option: str, base: dict[str, Any], tmp_path: Path
) -> None:
    """A name that is too long fails like a directory that cannot be entered, even for root."""
    base["postgresql"]["authentication"]["replication"]["password"] = "secret"
    section, name = option.split(".")
    base.setdefault(section, {})[name] = str(tmp_path / ("x" * 300) / "file")
    problems = validation_problems(load_config(base, directory=tmp_path))
    assert option in [problem.path for problem in problems]
