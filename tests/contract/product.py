"""Small clusters of two products, as alike as they can be: same files, names and requests.

Regnal runs here under the names that people's scripts call, `patroni` and `patronictl`.
Member `a` leads and the others follow it, in both clusters.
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
ACCOUNT = ("operator", "secret")
"""Of the REST API."""

CALLBACKS = ("on_start", "on_stop", "on_restart", "on_reload", "on_role_change")

PATIENCE = 120.0
"""Seconds that anything may take on a busy machine; no measure of the product."""

PLACES = (
    Path(__file__).parents[2] / ".venv-peer" / "bin",
    Path("/opt/peer/bin"),
)
"""Where the peer may be: the first is made by `make servers`."""


def peer_programs() -> Path | None:
    """Where the peer's programs are; None: it is not installed."""
    for place in PLACES:
        if (place / "patroni").exists():
            return place
    return None


def own_programs(directory: Path) -> Path:
    """Our programs under the peer's names, as docs/regnalctl.md has it."""
    directory.mkdir()
    here = Path(sys.executable).parent
    (directory / "patroni").symlink_to(here / "regnal")
    (directory / "patroni_raft_controller").symlink_to(here / "regnal")
    (directory / "patronictl").symlink_to(here / "regnalctl")
    return directory


@dataclass(frozen=True)
class Answer:
    """What the REST API says."""

    status: int
    headers: dict[str, str]
    body: str

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(frozen=True)
class Place:
    """One member, and where it is."""

    name: str
    home: Path
    postgres_port: int
    rest_port: int
    pool_port: int
    """Where a connection pool runs beside PostgreSQL, if one was started."""

    @property
    def file(self) -> Path:
        return self.home / "patroni.yml"

    @property
    def log(self) -> Path:
        return self.home / "daemon.log"


@dataclass
class Side:
    """One product with its cluster."""

    name: str
    programs: Path
    directory: Path
    store: Callable[[str], Mapping[str, Any]]
    """What the file of the member of that name says of the store."""

    names: tuple[str, ...] = NAMES
    environment: Mapping[str, str] = field(default_factory=dict)
    scope: str = SCOPE
    dynamic: Mapping[str, Any] = field(default_factory=dict)
    """What a new cluster has in the store besides."""

    members: dict[str, Place] = field(default_factory=dict)
    daemons: dict[str, "subprocess.Popen[bytes]"] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None
    """With which the REST API is asked; None: without TLS."""

    def __post_init__(self) -> None:
        self.directory.mkdir()
        ports = iter(free_ports(3 * len(self.names)))
        for name in self.names:
            place = Place(
                name, self.directory / name, next(ports), next(ports), next(ports)
            )
            place.home.mkdir()
            place.file.write_text(yaml.safe_dump(self._document(place)))
            self.members[name] = place
        self.callback.write_text(
            f'#!/bin/sh\necho "$(basename "$HOME") $1 $2" >> {self.called}\n'
        )
        self.callback.chmod(0o755)
        unprivileged_user().own(self.directory)

    @property
    def callback(self) -> Path:
        return self.directory / "callback"

    @property
    def called(self) -> Path:
        """Where the callbacks that ran stand, as MEMBER ACTION ROLE."""
        return self.directory / "called"

    def start(self, name: str, programs: Path | None = None) -> None:
        """`programs`: of the other product, for a mixed cluster."""
        place, user = self.members[name], unprivileged_user()
        with place.log.open("ab") as log:
            self.daemons[name] = subprocess.Popen(
                [(programs or self.programs) / "patroni", place.file],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=place.home,
                env={**os.environ, **self.environment, "HOME": str(place.home)},
                user=user.uid,
                group=user.gid,
                extra_groups=None if user.uid is None else [],
                start_new_session=True,
            )

    def stop(self, name: str) -> int:
        """As the operating system does it; the exit status."""
        daemon = self.daemons.pop(name)
        daemon.terminate()
        return daemon.wait(timeout=PATIENCE)

    def lose(self, name: str) -> None:
        """The whole member at once, as when its host goes down."""
        daemon = self.daemons.pop(name)
        daemon.kill()
        _kill_below(self.members[name].home)
        daemon.wait()

    def end(self) -> None:
        """End whatever of this cluster still runs."""
        for daemon in self.daemons.values():
            daemon.kill()
            daemon.wait()
        _kill_below(self.directory)

    def ask(
        self,
        member: str,
        method: str,
        path: str,
        body: Any = None,
        *,
        headers: Mapping[str, str] | None = None,
        as_operator: bool = True,
    ) -> Answer:
        """`body`: a text is sent as it is, None is no body and no length, anything else
        is sent as JSON."""
        text = body if isinstance(body, str | None) else json.dumps(body)
        port = self.members[member].rest_port
        connection = self._connection(port)
        with contextlib.closing(connection):
            connection.putrequest(method, path, skip_accept_encoding=True)
            for name, value in (headers or {}).items():
                connection.putheader(name, value)
            if as_operator and method not in ("GET", "HEAD", "OPTIONS"):
                connection.putheader("Authorization", basic(*ACCOUNT))
            if text is not None:
                connection.putheader("Content-Length", str(len(text.encode())))
            connection.endheaders(text.encode() if text else None)
            answer = connection.getresponse()
            return Answer(
                answer.status,
                {name.lower(): value for name, value in answer.getheaders()},
                answer.read().decode(),
            )

    def _connection(self, port: int) -> http.client.HTTPConnection:
        if self.tls is None:
            return http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
        return http.client.HTTPSConnection(
            "127.0.0.1", port, timeout=PATIENCE, context=self.tls
        )

    def reconfigure(self, **sections: Mapping[str, Any]) -> None:
        """Add to these sections of all files, or take away again what is None, and
        have them read."""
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
    ) -> "subprocess.CompletedProcess[str]":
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
            timeout=PATIENCE,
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
        """Role and state of each member, as any of them knows."""
        for name in self.daemons:
            with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
                members = self.ask(name, "GET", "/cluster").json()["members"]
                return {one["name"]: (one["role"], one["state"]) for one in members}
        return {}

    def is_led_by(self, name: str) -> bool:
        """By its own word."""
        with contextlib.suppress(OSError, http.client.HTTPException):
            return self.ask(name, "GET", "/primary").status == 200
        return False

    def is_complete(self, leader: str = NAMES[0]) -> bool:
        """Whether this member leads, and the others stream from it."""
        states = self.states()
        if set(states) != set(self.daemons) or states.pop(leader) != (
            "leader",
            "running",
        ):
            return False
        streaming = all(state == "streaming" for _, state in states.values())
        return streaming and self.is_led_by(leader)

    def wait_until_complete(self, leader: str = NAMES[0]) -> None:
        wait(f"{self.name}: {leader} leads", lambda: self.is_complete(leader))

    def _document(self, place: Place) -> dict[str, Any]:
        return {
            "scope": self.scope,
            "namespace": f"/{self.name}/",
            "name": place.name,
            **self.store(place.name),
            "restapi": {
                "listen": f"127.0.0.1:{place.rest_port}",
                "connect_address": f"127.0.0.1:{place.rest_port}",
                "authentication": dict(
                    zip(("username", "password"), ACCOUNT, strict=True)
                ),
            },
            "bootstrap": {
                "dcs": {
                    "ttl": 20,
                    "loop_wait": 2,
                    "retry_timeout": 5,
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
                "listen": f"127.0.0.1:{place.postgres_port}",
                "connect_address": f"127.0.0.1:{place.postgres_port}",
                "proxy_address": f"127.0.0.1:{place.pool_port}",
                "data_dir": str(place.home / "data"),
                "bin_dir": str(postgres_directory()),
                "pgpass": str(place.home / "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres", "password": "secret"},
                    "replication": {"username": "replicator", "password": "secret"},
                    "rewind": {"username": "rewinder", "password": "secret"},
                },
                "parameters": {"unix_socket_directories": str(place.home)},
                "callbacks": dict.fromkeys(CALLBACKS, str(self.callback)),
            },
            "tags": {
                "clonefrom": True,
                "nofailover": False,
                "failover_priority": 1,
                "zone": f"zone-{place.name}",
                "rack": 7,
                "room": "007",
                "ssd": "true",
            },
        }


def _kill_below(directory: Path) -> None:
    """The processes that run there, or have it in their command line."""
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            where = [process.cwd(), *process.cmdline()]
            if any(f"{directory}/" in f"{text}/" for text in where):
                process.kill()


def basic(name: str, password: str) -> str:
    """The value of the header `Authorization`."""
    token = b64encode(f"{name}:{password}".encode()).decode()
    return f"Basic {token}"


def wait(what: str, is_so: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not is_so():
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.1)


@contextlib.contextmanager
def running(side: Side) -> Iterator[Side]:
    """The cluster with its two members; nothing is left of it after the block."""
    try:
        side.start(NAMES[0])
        wait(f"{side.name}: a leader", lambda: side.is_led_by(NAMES[0]))
        side.start(NAMES[1])
        side.wait_until_complete()
        yield side
    finally:
        side.end()
        shutil.rmtree(side.directory, ignore_errors=True)
