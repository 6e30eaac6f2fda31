"""Every listening socket and file mode of the demo, the sample and the tutorial.

Each runs alone on a host, so that all sockets of that host are its own.
"""

import contextlib
import os
import re
import shlex
import signal
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import psutil
import pytest
import yaml

from regnal.demo.binaries import unprivileged_user
from tests.faults.network import Network, needs_namespaces
from tests.pages import blocks_under
from tests.servers.etcd import needs_etcd
from tests.servers.postgres import postgres_programs
from tests.servers.scratch import SCRATCH
from tests.servers.sockets import listening_sockets
from tests.waiting import wait_for

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces]

STRANGER = "setpriv --reuid=65534 --regid=65534 --clear-groups"
POSTGRES = "setpriv --reuid=postgres --regid=postgres --clear-groups"
MOUNTS = "mount --bind run /run; mount --bind home /var/lib/postgresql"
GUARD = "@regnal-guard-*"
"""The guard's socket has no file mode. The guard checks the user of each connection."""

ETCD_LOG = "@*"
"""The unnamed socket from which etcd writes to systemd's journal."""

RANDOM_PART = re.compile(r"^(@regnal-guard-|@(?=[0-9a-f]{5}$)).*")

MEMBER_SOCKETS = {
    "tcp": {"0.0.0.0:5432", "0.0.0.0:8008"},
    "udp": set(),  # only a standby listens for heartbeats
    "unix": {"/var/run/postgresql/.s.PGSQL.5432", GUARD, ETCD_LOG},
}
POSTGRES_SOCKET_MODES = {"run/postgresql/.s.PGSQL.5432": 0o777}


class Host:
    """A host with its own network, temporary directory, `/run` and home of `postgres`."""

    def __init__(self, root, network_host):
        self.root = root
        self.address = network_host.address
        self._network_host = network_host
        root.chmod(0o755)
        for folder in ("etc", "home", "run/mount", "run/postgresql", "tmp"):
            (root / folder).mkdir(parents=True)
        (root / "log").touch()
        unprivileged_user().chown_tree(root)
        self._given = set(root.rglob("*"))

    def run(self, script):
        done = subprocess.run(
            self._command(script),
            cwd=self.root,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}"
        return done.stdout

    def start(self, command):
        """Start a program in the background, with its output in the file `log`."""
        self.run(f"{command} >> log 2>&1 &")

    def sockets(self):
        found = {
            protocol: listening_sockets(self._network_host, protocol)
            for protocol in ("tcp", "udp", "unix")
        }
        found["unix"] = {RANDOM_PART.sub(r"\1*", one) for one in found["unix"]}
        return found

    def shared_files(self):
        """Return the mode of every new file on which a group or other users have any right."""
        modes = {}
        for path in set(self.root.rglob("*")) - self._given:
            with contextlib.suppress(FileNotFoundError):
                mode = stat.S_IMODE(path.lstat().st_mode)
                modes[str(path.relative_to(self.root))] = mode
        return {name: mode for name, mode in modes.items() if mode & 0o077}

    def processes(self):
        namespace = self._network_host.namespace_file.name
        pids = subprocess.check_output(["ip", "netns", "pids", namespace])
        return [int(pid) for pid in pids.split()]

    def kill_processes(self):
        """Return True once none is left."""
        pids = self.processes()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        return not pids

    def _command(self, script):
        path = (
            f"{Path(sys.executable).parent}:{postgres_programs()}:{os.environ['PATH']}"
        )
        variables = (f"PATH={path}", f"TMPDIR={self.root}/tmp")
        return [
            *self._network_host.enter(),
            *("env", "-i", "HOME=/var/lib/postgresql", "LANG=C.UTF-8", *variables),
            *("unshare", "--mount", "sh", "-ec", f"umask 022; {MOUNTS}; {script}"),
        ]


@pytest.fixture
def host():
    with tempfile.TemporaryDirectory(dir=SCRATCH) as root, Network() as network:
        created = Host(Path(root), network.add("pg1"))
        try:
            yield created
        finally:
            wait_for("the end of the host's processes", created.kill_processes)
            sys.stdout.write((created.root / "log").read_text())


def start_member(host, file):
    """Run the daemon until its PostgreSQL is the primary."""
    host.start(f"{POSTGRES} regnal run {file}")
    wait_for("PostgreSQL", lambda: "0.0.0.0:5432" in host.sockets()["tcp"])
    listing = f"regnalctl -c {file} list || true"
    wait_for("a primary", lambda: re.search(r"Leader +\| running", host.run(listing)))


def assert_stranger_needs_a_password(host, *addresses):
    for address in addresses:
        login = f"{STRANGER} psql -w '{address} user=postgres' -c '' || true"
        assert re.search("no password|Peer authentication failed", host.run(login))


def test_demo_is_private_and_its_hints_work(host):
    output = host.run("regnal demo --keep")

    (directory,) = host.root.glob("tmp/regnal-demo-*")
    files = sorted(directory.glob("*/regnal.yml"))
    members = [yaml.safe_load(file.read_text()) for file in files]
    rest = {member["restapi"]["listen"] for member in members}
    raft = {member["raft"]["self_addr"] for member in members}
    ports = {member["postgresql"]["listen"].partition(":")[2] for member in members}
    sockets = host.sockets()
    assert sockets["tcp"] == {*rest, *raft, *(f"127.0.0.1:{port}" for port in ports)}
    assert sockets["udp"] <= rest
    assert all(one.startswith("127.0.0.1:") for one in sockets["tcp"])
    postgres_sockets = set(directory.glob("*/.s.PGSQL.*[0-9]"))
    assert sockets["unix"] == {GUARD, *map(str, postgres_sockets)}
    assert {host.root / name for name in host.shared_files()} == postgres_sockets

    assert_stranger_needs_a_password(host, *(f"host=127.0.0.1 port={n}" for n in ports))
    for address in rest:
        assert request_status(host, "POST", f"http://{address}/reload") == 401
    for address in raft:
        status = f"timeout 10 syncobj_admin -conn {address} -status || true"
        assert "connection lost" in host.run(status)

    (password,) = re.findall(r"log in as admin with the password (\w+)", output)
    reload = f"http://{min(rest)}/reload"
    assert request_status(host, "POST", reload, f"admin:{password}") == 202
    explain, switchover, psql = re.findall(r"^  (.*)", output.split("Try:")[1], re.M)[
        :3
    ]
    assert host.run(f"{psql} -Atc 'SELECT current_user'") == "postgres\n"
    assert "took over" in host.run(explain)
    assert "Successfully switched over" in host.run(switchover)

    assert password not in psql.partition("psql ")[2]
    assert members[0]["raft"]["password"] == password
    assert files_with(password, directory) == {"regnal.yml", "pgpass"}
    assert password not in command_lines(host)
    for path in ("patroni", "cluster", "config", "metrics", "journal", "explain"):
        get = f"curl --silent --user admin:{password} http://{min(rest)}/{path}"
        assert password not in host.run(get)


@needs_etcd
def test_sample_exposes_only_its_two_ports(host):
    host.start(f"{POSTGRES} etcd --data-dir tmp/etcd")
    variables = (
        f"PATRONI_RESTAPI_CONNECT_ADDRESS={host.address}:8008 "
        f"PATRONI_POSTGRESQL_CONNECT_ADDRESS={host.address}:5432"
    )
    host.run(f"{variables} {POSTGRES} regnal generate-sample-config etc/regnal.yml")
    start_member(host, "etc/regnal.yml")

    etcd = {"127.0.0.1:2379", "127.0.0.1:2380"}
    assert host.sockets() == MEMBER_SOCKETS | {"tcp": MEMBER_SOCKETS["tcp"] | etcd}
    assert host.shared_files() == POSTGRES_SOCKET_MODES
    assert_stranger_needs_a_password(host, "host=127.0.0.1", "host=/run/postgresql")
    assert request_status(host, "POST", "http://127.0.0.1:8008/reload") == 401


@needs_etcd
def test_tutorial_exposes_only_the_ports_that_it_lists(host):
    def block(heading, language="sh", number=0):
        """Return the tutorial's block for a cluster of pg1 alone."""
        text = blocks_under("start.md", heading, language)[number]
        return (
            re.sub(r",? ?(pg\d=)?(https://)?10\.0\.0\.1[23](:\d+)?", "", text)
            .replace("#FIXME", "chosen-password")
            .replace("10.0.0.", "SUBNET.")
            .replace("SUBNET.11", host.address)
            .replace("SUBNET", host.address.rpartition(".")[0])
            .replace("/etc/regnal", f"{host.root}/etc")
            .replace("/root/", f"{host.root}/")
            .replace("/var/lib/etcd", f"{host.root}/tmp")
            .replace("/usr/lib/postgresql/15/bin", str(postgres_programs()))
        )

    host.run(block("Certificates").splitlines()[-1])
    host.run("tar -xf certificates/pg1.tar -C etc")
    etcd = shlex.join(block("2. The etcd cluster", "ini").split())
    host.start(f"env {etcd} etcd")
    (host.root / "etc/regnal.yml").write_text(block("3. The configuration", "yaml"))
    host.run(block("3. The configuration"))
    start_member(host, "etc/regnal.yml")

    etcd = {"127.0.0.1:2379", f"{host.address}:2379", f"{host.address}:2380"}
    assert host.sockets() == MEMBER_SOCKETS | {"tcp": MEMBER_SOCKETS["tcp"] | etcd}
    assert host.shared_files() == POSTGRES_SOCKET_MODES | {
        "certificates/authority.crt": 0o644,
        "etc/regnal.yml": 0o640,
        "etc/tls": 0o755,
        "etc/tls/authority.crt": 0o644,
        "home/15": 0o755,  # the parent of the data directory
    }
    assert_stranger_needs_a_password(host, "host=127.0.0.1", "host=/run/postgresql")
    assert request_status(host, "POST", "https://127.0.0.1:8008/reload") == 403


def request_status(host, method, url, credentials=None):
    login = f"--user {credentials}" if credentials else ""
    options = "--silent --insecure --output /dev/null --write-out '%{http_code}'"
    return int(host.run(f"{STRANGER} curl {options} {login} --request {method} {url}"))


def files_with(text, directory):
    """Return the names of the files that contain the text."""
    command = ["grep", "--recursive", "--files-with-matches", text, directory]
    found = subprocess.run(command, capture_output=True, text=True, check=False)
    return {Path(line).name for line in found.stdout.splitlines()}


def command_lines(host):
    words = []
    for pid in host.processes():
        with contextlib.suppress(psutil.NoSuchProcess):
            words += psutil.Process(pid).cmdline()
    return " ".join(words)
