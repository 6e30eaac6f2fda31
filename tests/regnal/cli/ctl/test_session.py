"""How regnalctl loads its configuration and connects to the DCS and to members."""

import re
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.bridges.dcs.interface import DCSDenied, DCSUnavailable
from regnal.cli.ctl import session as ctl_session
from regnal.cli.ctl.invocation import Invocation
from regnal.cli.dcs_url import DCSUrl, parse_dcs_url
from regnal.messages.cluster import ClusterView
from regnal.operations import dcs_client
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.memory_dcs import MemoryDCS

pytestmark = pytest.mark.usefixtures("clean_environment")


@pytest.fixture
def clean_environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Isolate the test from the user's environment variables and configuration file."""
    for name in ("PATRONICTL_CONFIG_FILE", "DCS_URL"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(ctl_session, "DEFAULT_CONFIG_FILE", tmp_path / "default.yml")
    monkeypatch.setattr(ctl_session, "DAEMON_CONFIG_FILE", tmp_path / "daemon.yml")


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        ("etcd3://h:2379", DCSUrl("etcd3", {"host": "h:2379"}, None)),
        ("etcd3://h/a/b/", DCSUrl("etcd3", {"host": "h:2379"}, "a/b")),
        ("h", DCSUrl("etcd", {"host": "h:2379"}, None)),
        ("h:2379/ns", DCSUrl("etcd", {"host": "h:2379"}, "ns")),
        ("h:8500", DCSUrl("consul", {"host": "h:8500"}, None)),
        ("h:2181", DCSUrl("zookeeper", {"hosts": ["h:2181"]}, None)),
        ("h:8181", DCSUrl("exhibitor", {"hosts": ["h"], "port": 8181}, None)),
        ("h:1234", DCSUrl("etcd", {"host": "h:1234"}, None)),
        ("nats_kv://h", DCSUrl("nats_kv", {"servers": ["h:4222"]}, None)),
        ("consul://[::1]", DCSUrl("consul", {"host": "[::1]:8500"}, None)),
    ],
)
def test_dcs_url_is_parsed(url: str, expected: DCSUrl) -> None:
    assert parse_dcs_url(url) == expected


def test_list_accepts_a_patroni_citus_group(tmp_path: Path) -> None:
    with fake_members("n1") as members:
        ctl = Ctl(tmp_path, dcs_with(members))
        result = ctl("list", "--group", "1")
    assert (result.exit_code, result.stderr) == (0, "")
    assert (ctl.opened[0].scope, ctl.opened[0].group) == ("demo", 1)


@pytest.mark.parametrize("url", ["foo://h", "etcd://h:x", "etcd3://h:99999"])
def test_invalid_dcs_url_is_rejected(url: str, tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({})).bare("-d", url, "list", "demo")

    assert result.exit_code == 1
    assert result.stderr.startswith("Error: ")


def test_dcs_url_overrides_the_configuration_file(tmp_path: Path) -> None:
    """CTL-01, P-CTL-06: the URL path is the namespace; the scope still comes from the
    file.
    """
    ctl = Ctl(tmp_path, MemoryDCS({}))
    ctl.configure({**CONFIGURATION, "consul": {"host": "c"}, "namespace": "x"})

    ctl("--dcs", "etcd://h/ns", "list")

    (options,) = ctl.opened
    assert (options.section, options.options["host"]) == ("etcd", "h:2379")
    assert (options.namespace, options.scope) == ("ns", "demo")


def test_the_url_can_come_from_a_variable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DCS_URL", "etcd3://h")
    ctl = Ctl(tmp_path, MemoryDCS({}))

    assert ctl.bare("list", "demo").exit_code == 0
    assert ctl.opened[0].section == "etcd3"


def test_a_variable_named_dcs_does_not_replace_the_files_dcs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """CTL-01: deployment scripts use that name for their own purposes."""
    monkeypatch.setenv("DCS", "consul://h")
    ctl = Ctl(tmp_path, MemoryDCS({}))

    assert ctl("list").exit_code == 0
    assert ctl.opened[0].section == "etcd3"


def test_the_file_can_come_from_a_variable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ctl = Ctl(tmp_path, MemoryDCS({}))
    monkeypatch.setenv("PATRONICTL_CONFIG_FILE", str(ctl.file))

    assert ctl.bare("list").exit_code == 0
    assert ctl.opened[0].scope == "demo"


def test_a_named_file_must_exist(tmp_path: Path) -> None:
    result = Ctl(tmp_path, MemoryDCS({})).bare("-c", "/nowhere.yml", "list")

    assert result.exit_code == 1
    assert result.stderr == (
        "Error: Provided config file /nowhere.yml not existing or no read rights. "
        "Check the -c/--config-file parameter\n"
    )


def test_the_default_file_may_be_missing(tmp_path: Path) -> None:
    """CTL-02: the DCS must then be specified another way."""
    result = Ctl(tmp_path, MemoryDCS({})).bare("list", "demo")

    assert result.exit_code == 1
    assert "Can not find suitable configuration of distributed" in result.stderr
    assert "--dcs-url" in result.stderr


def test_daemon_configuration_file_is_accepted(tmp_path: Path) -> None:
    """CTL-01, P-CTL-19: options that only the daemon uses are ignored."""
    ctl = Ctl(tmp_path, MemoryDCS({}))
    ctl.configure(
        {
            **CONFIGURATION,
            "name": "n1",
            "bootstrap": {"dcs": {"ttl": 5}},
            "postgresql": {"parameters": {"max_connections": 5}},
        }
    )

    result = ctl("list")

    assert (result.exit_code, result.stderr) == (0, "")


def test_yaml_error_is_reported_with_its_line(tmp_path: Path) -> None:
    ctl = Ctl(tmp_path, MemoryDCS({}))
    ctl.file.write_text("scope: demo\netcd3: {host\n")

    result = ctl("list")

    assert result.exit_code == 1
    assert re.match(r"Error: .*ctl\.yml: is not YAML: .*line \d", result.stderr)


@pytest.mark.parametrize("command", [["dsn"], ["show-config"], ["history"], ["pause"]])
def test_cluster_name_is_required(tmp_path: Path, command: list[str]) -> None:
    ctl = Ctl(tmp_path, MemoryDCS({}))
    ctl.configure({"etcd3": {"host": "h"}})

    result = ctl(*command)

    assert result.exit_code == 1
    assert "No cluster is named" in result.stderr


def test_list_without_a_cluster_name_warns(tmp_path: Path) -> None:
    ctl = Ctl(tmp_path, MemoryDCS({}))
    ctl.configure({"etcd3": {"host": "h"}})

    result = ctl("list")

    assert (result.exit_code, result.stdout) == (0, "")
    assert "No cluster names were provided" in result.stderr


@pytest.mark.parametrize(
    ("failure", "expected_text"),
    [
        (
            DCSUnavailable("connection refused"),
            "No response from the DCS etcd3 (127.0.0.1:2379): connection refused; check",
        ),
        (DCSDenied("bad password"), "bad password; check the credentials"),
    ],
)
def test_dcs_error_is_reported_with_a_remedy(
    tmp_path: Path, failure: DCSUnavailable, expected_text: str
) -> None:
    dcs = MemoryDCS({})
    dcs.broken = failure

    result = Ctl(tmp_path, dcs)("list")

    assert result.exit_code == 1
    assert expected_text in result.stderr
    assert "Traceback" not in result.stderr


class HangingDCS(MemoryDCS):
    """A DCS whose client blocks regardless of the deadline."""

    def __init__(self) -> None:
        super().__init__({})
        self.released = threading.Event()

    def _raise_if_broken(self) -> None:
        self.released.wait()


def test_hanging_dcs_client_does_not_hang_regnalctl(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dcs_client, "CALL_TIMEOUT", 0.05)
    monkeypatch.setattr(dcs_client, "GRACE", 0.05)
    monkeypatch.setattr(ctl_session, "DEFAULT_RETRY_TIMEOUT", 0.05)
    dcs = HangingDCS()

    result = Ctl(tmp_path, dcs)("list")
    dcs.released.set()

    assert result.exit_code == 1
    assert "No response from the DCS etcd3 (127.0.0.1:2379)" in result.stderr


@pytest.mark.parametrize(
    ("bootstrap", "expected"),
    [
        (None, 10),
        ({"dcs": None}, 10),
        ({"dcs": {"retry_timeout": "1min"}}, 60),
        ({"dcs": {"retry_timeout": 3}}, 10),
    ],
)
def test_a_slow_dcs_gets_as_long_as_the_members_allow_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bootstrap: object, expected: int
) -> None:
    deadlines: list[float] = []

    class RecordingDCS(MemoryDCS):
        def read(self, deadline: float, consistent: bool = False) -> ClusterView:
            deadlines.append(deadline)
            return super().read(deadline, consistent)

    monkeypatch.setattr(dcs_client, "boottime", lambda: 0.0)
    ctl = Ctl(tmp_path, RecordingDCS({}))
    ctl.configure({**CONFIGURATION, "bootstrap": bootstrap})

    assert ctl("list").exit_code == 0
    assert deadlines == [expected]


def test_watch_opens_the_dcs_once(tmp_path: Path) -> None:
    dcs = MemoryDCS({})

    def interrupt() -> None:
        raise KeyboardInterrupt

    def then_interrupt() -> None:
        dcs.meanwhile = interrupt

    dcs.meanwhile = then_interrupt
    ctl = Ctl(tmp_path, dcs)

    result = ctl("list", "-w", "0.01")

    assert (result.exit_code, result.stderr.strip()) == (1, "Aborted!")
    assert dcs.reads >= 1
    assert len(ctl.opened) == 1


@pytest.fixture
def certificate(tmp_path: Path) -> Path:
    """Return a file with a self-signed certificate for 127.0.0.1 and its key."""
    file = tmp_path / "server.pem"
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"),
            *("-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"),
            *("-keyout", file, "-out", tmp_path / "cert.pem"),
        ],
        check=True,
        capture_output=True,
    )
    with file.open("a") as both:
        both.write((tmp_path / "cert.pem").read_text())
    return file


def test_credentials_are_sent(tmp_path: Path) -> None:
    """CTL-04: credentials come from the ctl section, falling back to restapi."""
    with fake_members("n1", credentials=("u", "secret")) as members:
        members["n1"].responses["PATCH /config"] = (200, "{}")
        ctl = Ctl(tmp_path, dcs_with(members))
        account = {"username": "u", "password": "secret"}
        wrong = {"username": "u", "password": "wrong"}

        assert "status code=401," in ctl("pause").stdout
        ctl.configure({**CONFIGURATION, "restapi": {"authentication": account}})
        assert "paused" in ctl("pause").stdout
        ctl.configure(
            {
                **CONFIGURATION,
                "restapi": {"authentication": wrong},
                "ctl": {"authentication": account},
            }
        )
        assert "paused" in ctl("pause").stdout


@pytest.fixture
def encrypted(certificate: Path) -> Iterator[dict[str, FakeMember]]:
    with fake_members("n1", certificate=certificate) as members:
        members["n1"].responses["PATCH /config"] = (200, "{}")
        yield members


@pytest.mark.heavy
def test_untrusted_certificate_is_rejected(
    tmp_path: Path, encrypted: dict[str, FakeMember]
) -> None:
    result = Ctl(tmp_path, dcs_with(encrypted))("pause")

    assert result.exit_code == 1
    assert "certificate" in result.stderr


@pytest.mark.heavy
def test_certificates_are_verified_by_the_configured_ca_or_not_at_all(
    tmp_path: Path, encrypted: dict[str, FakeMember], certificate: Path
) -> None:
    ctl = Ctl(tmp_path, dcs_with(encrypted))

    assert "paused" in ctl("--insecure", "pause").stdout
    for section in (
        {"ctl": {"insecure": True}},
        {"ctl": {"cacert": str(certificate)}},
        {"restapi": {"cafile": str(certificate)}},
    ):
        ctl.configure({**CONFIGURATION, **section})
        assert "paused" in ctl("pause").stdout


@pytest.mark.slow_cases
@pytest.mark.parametrize("insecure", [False, True])
def test_a_client_certificate_is_presented(
    tmp_path: Path, certificate: Path, insecure: bool
) -> None:
    """P-CTL-02, P-CTL-03, P-CTL-04: only from the ctl section."""
    with fake_members("n1", certificate=certificate, clients_ca=certificate) as members:
        members["n1"].responses["PATCH /config"] = (200, "{}")
        ctl = Ctl(tmp_path, dcs_with(members))
        files = {"certfile": str(certificate), "keyfile": str(certificate)}
        trust = {"cacert": str(certificate), "insecure": insecure}

        ctl.configure({**CONFIGURATION, "ctl": {**trust, **files}})
        assert "paused" in ctl("pause").stdout

        ctl.configure({**CONFIGURATION, "ctl": trust, "restapi": files})
        assert ctl("pause").exit_code == 1


def test_unusable_client_certificate_is_reported(
    tmp_path: Path, encrypted: dict[str, FakeMember]
) -> None:
    ctl = Ctl(tmp_path, dcs_with(encrypted))
    ctl.configure({**CONFIGURATION, "ctl": {"certfile": "/nowhere.pem"}})

    result = ctl("pause")

    assert result.exit_code == 1
    assert "certificates of the ctl section" in result.stderr


def test_daemon_configuration_is_the_last_resort(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def scope(dcs_url: str | None = None) -> str | None:
        return ctl_session.CtlSession(
            Invocation(None, dcs_url, False), lambda _: MemoryDCS({})
        ).document.get("scope")

    assert scope() is None
    assert "-c FILE" in capsys.readouterr().err
    (tmp_path / "daemon.yml").write_text("scope: daemon")
    assert scope() == "daemon"
    assert scope("etcd3://127.0.0.1") is None
    (tmp_path / "default.yml").write_text("scope: own")
    assert scope() == "own"
