"""Small Regnal and Patroni clusters with identical configuration, names and requests.

Regnal runs under the names `patroni` and `patronictl`. In both clusters, member `a` is
the leader.
"""

import contextlib
import http.client
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import time
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
import yaml

from regnal.demo.binaries import postgres_directory, unprivileged_user
from regnal.demo.ports import free_ports

SCOPE = "shop"
NAMES = ("a", "b")
CREDENTIALS = ("operator", "secret")
"""REST API user name and password."""

CALLBACKS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")

TIMEOUT = 120.0
"""Seconds. Generous enough for a busy machine; not a performance requirement."""

PATRONI_DIRECTORIES = (
    Path(__file__).parents[2] / ".venv-peer" / "bin",
    Path("/opt/peer/bin"),
)
"""Where Patroni may be installed. `make servers` creates the first."""


def find_patroni() -> Path | None:
    """Return the directory of Patroni's programs, or None if it is not installed."""
    for directory in PATRONI_DIRECTORIES:
        if (directory / "patroni").exists():
            return directory
    return None


def link_regnal_as_patroni(directory: Path) -> Path:
    """Link Regnal's programs under Patroni's names, as docs/regnalctl.md describes."""
    directory.mkdir()
    bin_dir = Path(sys.executable).parent
    (directory / "patroni").symlink_to(bin_dir / "regnal")
    (directory / "patroni_raft_controller").symlink_to(bin_dir / "regnal")
    (directory / "patronictl").symlink_to(bin_dir / "regnalctl")
    return directory


@dataclass(frozen=True)
class ContractResponse:
    """A REST API response."""

    status: int
    headers: dict[str, str]
    body: str

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(frozen=True)
class ContractMember:
    """A member's name, directory and ports."""

    name: str
    home: Path
    postgres_port: int
    rest_port: int
    pool_port: int
    """Port of the member's connection pooler, if one is started."""

    @property
    def file(self) -> Path:
        return self.home / "patroni.yml"

    @property
    def log(self) -> Path:
        return self.home / "daemon.log"


@dataclass
class ProductCluster:
    """A cluster managed by Regnal or by Patroni."""

    name: str
    programs: Path
    directory: Path
    dcs_section: Callable[[str], Mapping[str, Any]]
    """Returns the DCS sections of the named member's configuration."""

    names: tuple[str, ...] = NAMES
    environment: Mapping[str, str] = field(default_factory=dict)
    scope: str = SCOPE
    dynamic: Mapping[str, Any] = field(default_factory=dict)
    """Additional `bootstrap.dcs` settings."""

    members: dict[str, ContractMember] = field(default_factory=dict)
    daemons: dict[str, subprocess.Popen[bytes]] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None
    """TLS context for REST API requests, or None for plain HTTP."""

    def __post_init__(self) -> None:
        self.directory.mkdir()
        ports = iter(free_ports(3 * len(self.names)))
        for name in self.names:
            member_info = ContractMember(
                name, self.directory / name, next(ports), next(ports), next(ports)
            )
            member_info.home.mkdir()
            member_info.file.write_text(yaml.safe_dump(self._document(member_info)))
            self.members[name] = member_info
        self.callback.write_text(
            f'#!/bin/sh\necho "$(basename "$HOME") $1 $2" >> {self.called}\n'
        )
        self.callback.chmod(0o755)
        unprivileged_user().chown_tree(self.directory)

    @property
    def callback(self) -> Path:
        return self.directory / "callback"

    @property
    def called(self) -> Path:
        """The file to which callbacks append MEMBER ACTION ROLE."""
        return self.directory / "called"

    def start(self, name: str, programs: Path | None = None) -> None:
        """Start a member. Pass the other product's `programs` for a mixed cluster."""
        member_info, user = self.members[name], unprivileged_user()
        with member_info.log.open("ab") as log:
            self.daemons[name] = subprocess.Popen(
                [(programs or self.programs) / "patroni", member_info.file],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=member_info.home,
                env={**os.environ, **self.environment, "HOME": str(member_info.home)},
                user=user.uid,
                group=user.gid,
                extra_groups=None if user.uid is None else [],
                start_new_session=True,
            )

    def stop(self, name: str) -> int:
        """Stop a member with SIGTERM and return its exit status."""
        daemon = self.daemons.pop(name)
        daemon.terminate()
        return daemon.wait(timeout=TIMEOUT)

    def kill_host(self, name: str) -> None:
        """Kill all processes of a member, as if its host had failed."""
        daemon = self.daemons.pop(name)
        daemon.kill()
        _kill_below(self.members[name].home)
        daemon.wait()

    def kill_all(self) -> None:
        """Kill all remaining processes of this cluster."""
        for daemon in self.daemons.values():
            daemon.kill()
            daemon.wait()
        _kill_below(self.directory)

    def request(
        self,
        member: str,
        method: str,
        path: str,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        as_operator: bool = True,
    ) -> ContractResponse:
        """Send a request. A string `body` is sent as is, None sends no body and no
        Content-Length, and anything else is sent as JSON.
        """
        text = body if isinstance(body, str | None) else json.dumps(body)
        port = self.members[member].rest_port
        connection = self._connection(port)
        with contextlib.closing(connection):
            connection.putrequest(method, path, skip_accept_encoding=True)
            for name, value in (headers or {}).items():
                connection.putheader(name, value)
            if as_operator and method not in ("GET", "HEAD", "OPTIONS"):
                connection.putheader("Authorization", basic_auth(*CREDENTIALS))
            if text is not None:
                connection.putheader("Content-Length", str(len(text.encode())))
            connection.endheaders(text.encode() if text else None)
            response = connection.getresponse()
            return ContractResponse(
                response.status,
                {name.lower(): value for name, value in response.getheaders()},
                response.read().decode(),
            )

    def _connection(self, port: int) -> http.client.HTTPConnection:
        if self.tls is None:
            return http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
        return http.client.HTTPSConnection(
            "127.0.0.1", port, timeout=TIMEOUT, context=self.tls
        )

    def reconfigure(self, **sections: Mapping[str, Any]) -> None:
        """Merge these sections into every configuration file and reload. None removes a
        key.
        """
        for name, daemon in self.daemons.items():
            file = self.members[name].file
            document = yaml.safe_load(file.read_text())
            for section, changes in sections.items():
                merged = {**document.get(section, {}), **changes}
                document[section] = {k: v for k, v in merged.items() if v is not None}
            file.write_text(yaml.safe_dump(document))
            daemon.send_signal(signal.SIGHUP)

    def ctl(
        self, *arguments: str, typed: str = "", **variables: str
    ) -> subprocess.CompletedProcess[str]:
        """Run patronictl with the file of the first member."""
        return subprocess.run(
            [
                self.programs / "patronictl",
                "-c",
                self.members[self.names[0]].file,
                *arguments,
            ],
            input=typed,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            env={
                **os.environ,
                **self.environment,
                "HOME": str(self.directory),
                **variables,
            },
            cwd=self.directory,
            check=False,
        )

    def states(self) -> dict[str, tuple[str, str]]:
        """Return each member's role and state, from the first member that responds."""
        for name in self.daemons:
            with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
                members = self.request(name, "GET", "/cluster").json()["members"]
                return {one["name"]: (one["role"], one["state"]) for one in members}
        return {}

    def is_led_by(self, name: str) -> bool:
        """Return True if this member reports that it is the primary."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self.request(name, "GET", "/primary").status == 200
        return False

    def is_healthy(self, leader: str = NAMES[0]) -> bool:
        """Return True if `leader` is the leader and all other members stream from it."""
        states = self.states()
        if set(states) != set(self.daemons) or states.pop(leader) != (
            "leader",
            "running",
        ):
            return False
        streaming = all(state == "streaming" for _, state in states.values())
        return streaming and self.is_led_by(leader)

    def wait_until_healthy(self, leader: str = NAMES[0]) -> None:
        wait(f"{self.name}: {leader} to be the leader", lambda: self.is_healthy(leader))

    def _document(self, member_info: ContractMember) -> dict[str, Any]:
        return {
            "scope": self.scope,
            "namespace": f"/{self.name}/",
            "name": member_info.name,
            **self.dcs_section(member_info.name),
            "restapi": {
                "listen": f"127.0.0.1:{member_info.rest_port}",
                "connect_address": f"127.0.0.1:{member_info.rest_port}",
                "authentication": dict(
                    zip(("username", "password"), CREDENTIALS, strict=True)
                ),
            },
            "bootstrap": {
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 2,
                    "retry_timeout": 5,
                    "synchronous_mode": False,
                    "postgresql": {
                        "use_pg_rewind": True,
                        "parameters": {"max_connections": 40, "shared_buffers": "16MB"},
                    },
                    **self.dynamic,
                },
                "initdb": [{"encoding": "UTF8"}, {"locale": "C"}, "data-checksums"],
                "pg_hba": [
                    "host replication replicator 127.0.0.1/32 scram-sha-256",
                    "host all all 127.0.0.1/32 scram-sha-256",
                ],
            },
            "postgresql": {
                "listen": f"127.0.0.1:{member_info.postgres_port}",
                "connect_address": f"127.0.0.1:{member_info.postgres_port}",
                "proxy_address": f"127.0.0.1:{member_info.pool_port}",
                "data_dir": str(member_info.home / "data"),
                "bin_dir": str(postgres_directory()),
                "pgpass": str(member_info.home / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": "secret"},
                    "replication": {"username": "replicator", "password": "secret"},
                    "rewind": {"username": "rewinder", "password": "secret"},
                },
                "parameters": {"unix_socket_directories": str(member_info.home)},
                "callbacks": dict.fromkeys(CALLBACKS, str(self.callback)),
            },
            "tags": {
                "clonefrom": True,
                "nofailover": False,
                "failover_priority": 1,
                "zone": f"zone-{member_info.name}",
                "rack": 7,
                "room": "007",
                "ssd": "true",
            },
        }


def _kill_below(directory: Path) -> None:
    """Kill the processes whose working directory or command line is in `directory`."""
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            where = [process.cwd(), *process.cmdline()]
            if any(f"{directory}/" in f"{text}/" for text in where):
                process.kill()


def basic_auth(name: str, password: str) -> str:
    """Return the value of the `Authorization` header."""
    token = b64encode(f"{name}:{password}".encode()).decode()
    return f"Basic {token}"


def wait(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < end, f"timed out waiting for {what}"
        time.sleep(0.1)


@contextlib.contextmanager
def running(side: ProductCluster) -> Iterator[ProductCluster]:
    """Run the cluster with two members, and remove it afterwards."""
    try:
        side.start(NAMES[0])
        wait(f"{side.name}: a leader", lambda: side.is_led_by(NAMES[0]))
        side.start(NAMES[1])
        side.wait_until_healthy()
        yield side
    finally:
        side.kill_all()
        shutil.rmtree(side.directory, ignore_errors=True)
