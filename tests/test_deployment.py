"""Deployment files: the Compose file, service unit, HAProxy and example configurations.

No container engine is needed. The Compose file is validated against its schema, and
HAProxy checks its own configuration.
"""

import json
import re
import subprocess
import tomllib
from configparser import ConfigParser
from importlib import resources
from pathlib import Path
from typing import Any

import jsonschema
import pytest
import yaml
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from regnal.configuration.local import LocalSource
from regnal.configuration.source import ConfigurationSource
from regnal.runtime.client_options import dcs_options
from tests.faults.network import Network, needs_namespaces
from tests.libraries import LOCK_FILE, declared, locked_versions
from tests.servers.haproxy import CONFIGURATION, HAPROXY
from tests.servers.sockets import listening_sockets
from tests.waiting import wait_for

ROOT = Path(__file__).parent.parent
EXAMPLES = ("regnal0.yml", "regnal1.yml", "regnal2.yml")


@pytest.fixture(scope="module")
def compose() -> dict[str, Any]:
    document = yaml.safe_load((ROOT / "docker-compose.yml").read_text())
    assert isinstance(document, dict)
    return document


def test_the_compose_file_keeps_the_compose_specification(
    compose: dict[str, Any],
) -> None:
    schema = resources.files("check_jsonschema").joinpath(
        "builtin_schemas", "vendor", "compose-spec.json"
    )
    jsonschema.validate(compose, json.loads(schema.read_text()))


def test_compose_file_has_the_expected_services(
    compose: dict[str, Any],
) -> None:
    assert set(compose["services"]) == {
        *("etcd1", "etcd2", "etcd3", "member1", "member2", "member3"),
        *("haproxy", "nats", "otel-collector", "jaeger"),
    }


def test_every_image_has_a_fixed_version(compose: dict[str, Any]) -> None:
    images = [service["image"] for service in compose["services"].values()]
    images += re.findall(r"^FROM (\S+:\S+)", (ROOT / "Dockerfile").read_text(), re.M)
    assert [image for image in images if not re.search(r":\d+\.\d+", image)] == []


def test_the_images_can_be_built_on_any_architecture() -> None:
    for name in ("Dockerfile", "docker-compose.yml"):
        text = (ROOT / name).read_text()
        assert re.findall(r"amd64|x86[-_]64|arm64|aarch64|platform", text) == []


def test_compose_file_references_exist(compose: dict[str, Any]) -> None:
    stages = set(re.findall(r" AS (\w+)$", (ROOT / "Dockerfile").read_text(), re.M))
    for name, service in compose["services"].items():
        assert set(service.get("depends_on", ())) <= set(compose["services"]), name
        assert set(service["networks"]) <= set(compose["networks"]), name
        if "build" in service:
            assert service["build"]["target"] in stages, name
        for volume in service.get("volumes", ()):
            source = volume.split(":")[0]
            is_known = source in compose["volumes"] or (ROOT / source).is_file()
            assert is_known, f"{name} mounts {source}"


def test_no_port_of_the_demo_is_open_to_the_network(compose: dict[str, Any]) -> None:
    ports = [
        port
        for service in compose["services"].values()
        for port in service.get("ports", ())
    ]
    assert ports
    assert [port for port in ports if not port.startswith("127.0.0.1:")] == []


def test_the_image_copies_only_what_the_build_context_has() -> None:
    allowed = (ROOT / ".dockerignore").read_text().splitlines()
    for source in re.findall(
        r"^COPY (?!--from)(\S+) ", (ROOT / "Dockerfile").read_text(), re.M
    ):
        assert (ROOT / source).exists()
        assert source == "." or f"!{Path(source).parent}" in allowed


def test_the_build_context_has_the_shared_files_of_the_wheel() -> None:
    allowed = (ROOT / ".dockerignore").read_text().splitlines()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    for source in project["tool"]["hatch"]["build"]["targets"]["wheel"]["shared-data"]:
        assert {f"!{source}", f"!{Path(source).parent}"}.intersection(allowed), source


def test_the_operator_image_installs_only_what_the_build_context_has() -> None:
    allowed = (ROOT / ".dockerignore").read_text().splitlines()
    page = (ROOT / "docs" / "install.md").read_text()
    _, _, guide = page.partition("## Kubernetes operators")
    sources = re.findall(r"/usr/src/regnal/(\S+)", guide)
    assert sources
    assert [one for one in sources if f"!{one}" not in allowed] == []


@pytest.mark.parametrize("dcs", ["etcd3", "zookeeper"])
def test_image_reads_dcs_and_name_from_the_environment(
    dcs: str,
) -> None:
    environment = {
        "PATRONI_NAME": "member1",
        "PATRONI_RESTAPI_CONNECT_ADDRESS": "member1:8008",
        "PATRONI_POSTGRESQL_CONNECT_ADDRESS": "member1:5432",
        f"PATRONI_{dcs.upper()}_HOSTS": "one:1,two:2",
    }
    file = ROOT / "deploy" / "docker" / "regnal.yml"
    effective = ConfigurationSource(file, environment).load()
    assert effective.settings.name == "member1"
    assert dcs_options(effective).section == dcs
    assert dcs in packaged_extras()


def test_only_the_compose_file_publishes_the_journal_and_traces(compose):
    """A host name in the image could belong to anybody on the user's network."""
    file = ROOT / "deploy" / "docker" / "regnal.yml"
    assert "://" not in file.read_text()

    environment = dict(compose["services"]["member1"]["environment"])
    document = LocalSource(file, environment).read().document
    assert document["nats"] == {"servers": ["nats://nats:4222"], "journal": "on"}
    assert document["otel"] == {"endpoint": "http://otel-collector:4318"}


@pytest.mark.parametrize(
    "name", ["deploy/docker/regnal.yml", *(f"examples/{one}" for one in EXAMPLES)]
)
def test_shipped_configurations_trust_no_local_user(name):
    postgresql = yaml.safe_load((ROOT / name).read_text())["postgresql"]
    assert [line for line in postgresql["pg_hba"] if line.endswith("trust")] == []


def packaged_extras():
    makefile = (ROOT / "Makefile").read_text()
    return re.findall(r"^PACKAGED_EXTRAS := (.*)", makefile, re.MULTILINE)[0].split()


def test_the_lock_file_satisfies_the_declared_requirements():
    locked = locked_versions()
    for requirement in declared(*packaged_extras()):
        version = locked.get(canonicalize_name(requirement.name))
        assert version, f"{requirement} is missing; run `make lock`"
        assert version in requirement.specifier, f"{requirement}: run `make lock`"


def test_the_lock_file_has_hashes_and_no_address():
    text = LOCK_FILE.read_text()
    entries = re.findall(r"^\w.*", text.replace("\\\n", ""), re.MULTILINE)
    assert len(entries) == len(locked_versions())
    assert [one for one in entries if "--hash=sha256:" not in one] == []
    assert "://" not in text


@pytest.mark.parametrize("name", ["Dockerfile", "tools/install-program"])
def test_libraries_are_installed_from_the_lock_file(name):
    pattern = r"--require-hashes --requirement \S+/deploy/requirements\.txt"
    assert re.search(pattern, (ROOT / name).read_text())
    assert "!deploy/requirements.txt" in (ROOT / ".dockerignore").read_text().split()


def test_one_service_builds_each_local_image(compose):
    services = compose["services"].values()
    built = [one["image"] for one in services if "build" in one]
    local = {one["image"] for one in services if one.get("pull_policy") == "never"}
    assert sorted(built) == sorted(local) != []


def test_containers_get_the_same_limits_for_the_guard_as_the_service(compose):
    unit = (ROOT / "deploy" / "systemd" / "regnal.service").read_text()
    (megabytes,) = re.findall(r"^LimitMEMLOCK=(\d+)M", unit, re.MULTILINE)
    (priority,) = re.findall(r"^LimitRTPRIO=(\d+)", unit, re.MULTILINE)
    expected = {"memlock": int(megabytes) * 2**20, "rtprio": int(priority)}
    for name in ("member1", "member2", "member3"):
        assert compose["services"][name]["ulimits"] == expected


def test_ansible_generated_patroni_configuration_loads_without_warnings() -> None:
    """The hosts in the file are not contacted."""
    file = ROOT / "tests" / "data" / "written_by_a_role.yml"
    effective = ConfigurationSource(file, {}).load()
    assert effective.warnings == ()
    assert dcs_options(effective).section == "etcd3"


def test_the_service_unit_leaves_postgresql_alone() -> None:
    """OPS-03, P-OPS-01: only the daemon is signalled, and it reports readiness."""
    unit = ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str  # type: ignore[assignment,method-assign]  # systemd minds case
    unit.read(ROOT / "deploy" / "systemd" / "regnal.service")
    service = unit["Service"]
    assert service["Type"] == "notify"
    # Ignore notifications from a PostgreSQL that an older Patroni started (P-PG-19).
    assert service["NotifyAccess"] == "main"
    assert service["KillMode"] == "process"
    assert service["TimeoutStopSec"] == "1h"  # a shutdown checkpoint may take long
    assert service["Restart"] == "on-failure"


def test_a_reload_signals_the_daemon_and_checks_the_file_that_it_runs_with() -> None:
    text = (ROOT / "deploy" / "systemd" / "regnal.service").read_text()
    program, _, file = re.findall(r"^ExecStart=(.*)", text, re.MULTILINE)[0].split()
    assert re.findall(r"^ExecReload=(.*)", text, re.MULTILINE) == [
        "/bin/kill -s HUP $MAINPID",
        f"{program} validate-config --ignore-listen-port {file}",
    ]


def test_one_killed_backend_ends_neither_the_service_nor_the_others() -> None:
    """OPS-03: backends have no special protection from the OOM killer."""
    text = (ROOT / "deploy" / "systemd" / "regnal.service").read_text()
    assert "\nOOMPolicy=continue\n" in text
    assert re.search(
        r"\nEnvironment=PG_OOM_ADJUST_FILE=(\S+) PG_OOM_ADJUST_VALUE=0\n", text
    )


def test_example_members_do_not_conflict() -> None:
    members = [
        yaml.safe_load((ROOT / "examples" / name).read_text()) for name in EXAMPLES
    ]
    assert {member["scope"] for member in members} == {"batman"}
    for unique in (
        {member["name"] for member in members},
        {member["restapi"]["listen"] for member in members},
        {member["postgresql"]["listen"] for member in members},
        {member["postgresql"]["data_dir"] for member in members},
        {member["journal"]["dir"] for member in members},
    ):
        assert len(unique) == len(members)


@pytest.mark.parametrize("name", EXAMPLES)
def test_an_examples_journal_is_next_to_the_data_directory(name: str) -> None:
    member = yaml.safe_load((ROOT / "examples" / name).read_text())
    data = Path(member["postgresql"]["data_dir"])
    journal = Path(member["journal"]["dir"])
    assert journal.parent == data.parent
    assert not journal.is_relative_to(data)


@pytest.mark.server
def test_system_psycopg2_satisfies_the_dependency() -> None:
    """OPS-02: a package without files satisfies the dependency on psycopg2-binary."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    placeholder = ROOT / "deploy" / "system-psycopg2"
    other = tomllib.loads((placeholder / "pyproject.toml").read_text())["project"]
    (needed,) = (
        requirement
        for requirement in map(Requirement, project["dependencies"])
        if requirement.name == other["name"]
    )
    assert needed.specifier.contains(other["version"])


def test_compose_file_uses_the_shipped_haproxy_configuration(
    compose: dict[str, Any],
) -> None:
    (volume,) = compose["services"]["haproxy"]["volumes"]
    assert ROOT / volume.partition(":")[0] == CONFIGURATION
    hosts = re.findall(r"^ +server \w+ (\w+):", CONFIGURATION.read_text(), re.M)
    assert set(hosts) == set(compose["services"]["haproxy"]["depends_on"])


def test_rpm_lists_the_shipped_haproxy_configuration() -> None:
    """No suite builds the RPM, and rpmbuild rejects an installed file that is not listed."""
    script = (ROOT / "tools" / "install-program").read_text()
    (directory,) = re.findall(r'-t "\$1(\S+)"', script)
    spec = (ROOT / "deploy" / "rpm" / "regnal.spec").read_text()
    assert directory in spec.partition("\n%files\n")[2].partition("\n\n")[0].split()


@pytest.mark.server
def test_haproxy_accepts_the_shipped_configuration() -> None:
    assert HAPROXY is not None, "haproxy is not installed"
    command = [HAPROXY, "-c", "-f", str(CONFIGURATION)]
    checked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert checked.returncode == 0, checked.stdout + checked.stderr


@pytest.mark.server
@needs_namespaces
@pytest.mark.parametrize(
    ("in_compose", "statistics"), [(False, "127.0.0.1"), (True, "0.0.0.0")]
)
def test_haproxy_statistics_are_on_loopback_except_in_a_container(
    compose, tmp_path, in_compose, statistics
):
    environment = compose["services"]["haproxy"]["environment"] if in_compose else {}
    variables = [f"{name}={value}" for name, value in environment.items()]
    file = tmp_path / "haproxy.cfg"
    file.write_text(re.sub(r"member(\d):", r"127.0.0.\1:", CONFIGURATION.read_text()))
    with Network() as network:
        host = network.add("app")
        command = [*host.enter(), "env", *variables, HAPROXY, "-db", "-q", "-f", file]
        with subprocess.Popen(command) as haproxy:
            try:
                wait_for("HAProxy", lambda: len(listening_sockets(host, "tcp")) == 4)
                found = listening_sockets(host, "tcp")
            finally:
                haproxy.terminate()

    clients = {"0.0.0.0:5000", "0.0.0.0:5001"}
    assert found == {*clients, f"{statistics}:7000", "127.0.0.1:7001"}
