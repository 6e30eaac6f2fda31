"""regnalctl run as a subprocess against a real etcd."""

import base64
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from tests.regnal.cli.ctl.test_list import DATA, keys_of
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.ports import free_port
from tests.servers.tcp_proxy import TcpProxy
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_etcd]

REGNALCTL = Path(sys.executable).with_name("regnalctl")
FAILURE_TIMEOUT = TIMEOUT
"""Time limit in seconds, including program startup."""


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    with EtcdCluster(tmp_path_factory.mktemp("etcd"), size=1) as cluster:
        yield cluster


def put(etcd: EtcdCluster, cluster: str, scope: str) -> None:
    for key, value in keys_of(cluster).items():
        request = {"key": encoded(f"/service/{scope}/{key}"), "value": encoded(value)}
        etcd.post("/kv/put", request)


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def regnalctl(
    *arguments: str, typed: str = "", program: Path = REGNALCTL
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [program, *arguments],
        input=typed,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )


def test_a_cluster_is_shown_changed_and_removed(
    etcd: EtcdCluster, tmp_path: Path
) -> None:
    """CTL-01, CTL-06, CTL-22, CTL-26, CTL-29 on etcd v3."""
    put(etcd, "plain", "demo")
    file = tmp_path / "ctl.yml"
    section = {"scope": "demo", "etcd3": {"hosts": etcd.hosts}}
    file.write_text(yaml.safe_dump(section))
    run = ("--config-file", str(file))

    listed = regnalctl(*run, "list")
    assert (listed.returncode, listed.stderr) == (0, "")
    assert listed.stdout.startswith((DATA / "plain" / "list.txt").read_text())
    assert "synchronous_mode is not set" in listed.stdout

    changed = regnalctl(*run, "edit-config", "-s", "ttl=25", typed="y\n")
    assert changed.stdout.endswith("Configuration changed\n")
    assert "\nttl: 25\n" in regnalctl(*run, "show-config").stdout

    removed = regnalctl(*run, "remove", "demo", typed="demo\nYes I am aware\nn1\n")
    assert removed.returncode == 0
    assert json.loads(regnalctl(*run, "list", "-f", "json").stdout) == []


@pytest.mark.slow
def test_an_etcd_that_is_out_of_space_is_reported(tmp_path: Path) -> None:
    """Members cannot publish this problem, and their keys look healthy."""
    with EtcdCluster(tmp_path, size=1) as full:
        put(full, "plain", "demo")
        config = json.dumps({"synchronous_mode": "quorum", "takeover_after": 2})
        path = encoded("/service/demo/config")
        written = full.post("/kv/put", {"key": path, "value": encoded(config)})
        run = ("-d", f"etcd3://{full.hosts[0]}/service")
        assert " Takeover: " in regnalctl(*run, "list", "demo").stdout

        alarm = {"alarm": "NOSPACE", "memberID": written["header"]["member_id"]}
        full.post("/maintenance/alarm", {"action": "ACTIVATE", **alarm})

        shown = regnalctl(*run, "list", "demo").stdout
        assert " DCS: etcd is out of space and rejects all writes" in shown
        assert " Takeover: " not in shown
        changed = regnalctl(*run, "edit-config", "demo", "--force", "-s", "ttl=25")
        assert "etcdctl alarm disarm" in changed.stderr


def test_scaffolded_cluster_persists(etcd: EtcdCluster, tmp_path: Path) -> None:
    """CTL-27 on etcd v3: the keys outlive the program."""
    file = tmp_path / "ctl.yml"
    configuration = {
        "scope": "outside",
        "name": "far",
        "etcd3": {"hosts": etcd.hosts},
        "postgresql": {"listen": "10.0.0.9:5432", "data_dir": "/nowhere"},
        "restapi": {"listen": "10.0.0.9:8008"},
    }
    file.write_text(yaml.safe_dump(configuration))

    scaffolded = regnalctl("-c", str(file), "scaffold", "outside", "--sysid", "42")

    assert (scaffolded.returncode, scaffolded.stderr) == (0, "")
    listed = regnalctl("-c", str(file), "list").stdout
    assert listed.startswith("+ Cluster: outside (42) ")
    assert "| far    | 10.0.0.9 | Leader | running |" in listed


def test_dcs_url_and_patronictl_symlink_work(etcd: EtcdCluster, tmp_path: Path) -> None:
    """CTL-01, P-CTL-06; docs/wire-contract.md 9.1: a symlink named patronictl also works."""
    put(etcd, "plain", "linked")
    url = f"etcd3://{etcd.hosts[0]}/service"

    assert "| n1     | 127.0.0.1 |" in regnalctl("-d", url, "list", "linked").stdout
    link = tmp_path / "patronictl"
    link.symlink_to(REGNALCTL)
    usage = regnalctl("restart", program=link)
    assert usage.returncode == 2
    assert usage.stderr.startswith("Usage: patronictl restart ")


@pytest.mark.slow
@pytest.mark.parametrize("section", ["etcd", "etcd3"])
def test_unreachable_dcs_is_reported_in_time(section: str) -> None:
    """P-CTL-21: the error names the DCS type, its address and the remedy."""
    address = f"127.0.0.1:{free_port()}"
    before = time.monotonic()

    result = regnalctl("-d", f"{section}://{address}", "list", "demo")

    assert time.monotonic() - before < FAILURE_TIMEOUT
    assert result.returncode == 1
    assert result.stderr.startswith(
        f"Error: No response from the DCS {section} ({address}): {section}: "
    )
    assert "check that it runs" in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.slow
def test_dcs_without_quorum_is_reported(tmp_path: Path) -> None:
    """P-CTL-01: a server without a quorum still has the keys but cannot confirm them."""
    with EtcdCluster(tmp_path, size=2) as two_nodes:
        put(two_nodes, "plain", "demo")
        url = f"etcd3://{two_nodes.hosts[0]}"
        assert regnalctl("-d", url, "list", "demo").returncode == 0
        two_nodes.servers[1].kill()
        key = {"key": encoded("/service/demo/leader"), "serializable": True}
        assert "kvs" in two_nodes.post("/kv/range", key)

        result = regnalctl("-d", url, "list", "demo")

    assert result.returncode == 1
    assert "No response from the DCS etcd3" in result.stderr


@pytest.mark.slow
def test_slow_dcs_is_read_despite_a_short_retry_timeout(tmp_path: Path) -> None:
    """A member adapts its timeouts to a slow DCS, but regnalctl has only one call."""
    with EtcdCluster(tmp_path, size=3) as cluster, ExitStack() as stack:
        put(cluster, "plain", "demo")
        ports = [int(host.rpartition(":")[2]) for host in cluster.hosts]
        proxies = [stack.enter_context(TcpProxy(port)) for port in ports]
        for proxy in proxies:
            proxy.delay = 1.3
        file = tmp_path / "member.yml"
        document = {
            "scope": "demo",
            "etcd3": {"hosts": [one.host for one in proxies], "use_proxies": True},
            "bootstrap": {"dcs": {"retry_timeout": 5}},
        }
        file.write_text(yaml.safe_dump(document))

        result = regnalctl("--config-file", str(file), "show-config")

    assert (result.returncode, result.stderr) == (0, "")
    assert "\nttl: " in result.stdout


def test_closed_stdout_causes_no_traceback(etcd: EtcdCluster) -> None:
    """`regnalctl list | head -1`."""
    put(etcd, "plain", "piped")
    program = subprocess.Popen(
        [REGNALCTL, "-d", f"etcd3://{etcd.hosts[0]}", "list", "piped", "-w", "0.05"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert program.stdout is not None
    assert program.stderr is not None
    with program:
        assert program.stdout.readline().startswith("+ Cluster: piped ")
        program.stdout.close()
        assert program.wait(timeout=TIMEOUT) != 0
        assert program.stderr.read() == ""
