"""Configure, start, kill and monitor the members of the demonstration cluster."""

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import psutil
import urllib3
import yaml

from regnal.bridges.http_pool import create_pool
from regnal.demo.binaries import CURRENT_USER, DemoFailed, User
from regnal.demo.ports import free_ports
from regnal.messages.frozen import frozen

SCOPE = "demo"
LOOPBACK = "127.0.0.1"
SUPERUSER = "postgres"
POLL_INTERVAL = 0.05
"""Polling interval in seconds."""

REST_TIMEOUT = 2.0


@frozen
class DemoMember:
    """A member's name, directory and addresses."""

    name: str
    directory: Path
    postgres_port: int
    rest_port: int
    raft_port: int
    host: str = LOOPBACK

    @property
    def configuration(self) -> Path:
        return self.directory / "regnal.yml"

    @property
    def data(self) -> Path:
        return self.directory / "data"

    @property
    def journal(self) -> Path:
        return self.directory / "journal"

    @property
    def log(self) -> Path:
        return self.directory / "regnal.log"


@frozen
class DemoHost:
    """A separate host on which a member runs instead of the local loopback address."""

    address: str
    command_prefix: tuple[str, ...]
    """The command prefix that runs a program on that host."""


@frozen
class ClusterPlan:
    """The specification of the cluster to create."""

    directory: Path
    bin_dir: Path
    user: User
    synchronous: bool
    ttl: int
    loop_wait: int
    retry_timeout: int
    hosts: tuple[DemoHost, ...] = ()
    """One host for each member. If empty, all members use the loopback address."""

    clients: tuple[str, ...] = (f"{LOOPBACK}/32",)
    """The networks from which PostgreSQL accepts connections."""

    scope: str = SCOPE
    name_prefix: str = "pg"
    """The prefix of the member names, which are numbered from 1."""

    password: str | None = None
    """The password of all accounts, or None to generate a random one."""

    authority: Path | None = None
    """The CA certificate, if the members' REST APIs are amended to use HTTPS."""


Document = dict[str, Any]
"""The content of a member's configuration file."""

Amend = Callable[[DemoMember, Document], None]
"""A function that modifies a member's configuration before it is written."""


def leave_unchanged(member: DemoMember, document: Document) -> None:
    """Leave the configuration unchanged."""


SYNCHRONOUS_ROLES = ("sync_standby", "quorum_standby")
"""Roles of the standbys that may be promoted in synchronous mode."""


class DemoCluster:
    """A cluster on this machine. `stop` terminates every process that it started."""

    def __init__(
        self, plan: ClusterPlan, count: int = 3, amend: Amend = leave_unchanged
    ) -> None:
        self._plan = plan
        self._password = plan.password or secrets.token_hex(8)
        ports = free_ports(3) * count if plan.hosts else free_ports(3 * count)
        self.members = tuple(
            DemoMember(
                name=f"{plan.name_prefix}{i + 1}",
                directory=plan.directory / f"{plan.name_prefix}{i + 1}",
                postgres_port=ports[3 * i],
                rest_port=ports[3 * i + 1],
                raft_port=ports[3 * i + 2],
                host=plan.hosts[i].address if plan.hosts else LOOPBACK,
            )
            for i in range(count)
        )
        self._command_prefixes = {
            member.name: host.command_prefix
            for member, host in zip(self.members, plan.hosts, strict=False)
        }
        self._daemons: dict[str, subprocess.Popen[bytes]] = {}
        self._http = create_pool(None, timeout=REST_TIMEOUT, ca_certs=plan.authority)
        for member in self.members:
            member.directory.mkdir(parents=True)
            document = self._configuration(member)
            amend(member, document)
            self.configure(member, document)
        plan.user.chown_tree(plan.directory)

    def configure(self, member: DemoMember, document: Document) -> None:
        """Write the member's configuration file, which its daemon reads at startup."""
        member.configuration.write_text(yaml.safe_dump(document, sort_keys=False))

    def start(self, member: DemoMember) -> None:
        """Start the daemon of one member."""
        # The command that enters another host needs the current privileges, and drops
        # them itself.
        command_prefix = self._command_prefixes.get(member.name, ())
        user = self._plan.user if not command_prefix else CURRENT_USER
        with member.log.open("ab") as log:
            self._daemons[member.name] = subprocess.Popen(
                [
                    *command_prefix,
                    *self.daemon_command(member),
                    str(member.configuration),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=member.directory,
                env={**os.environ, "HOME": str(member.directory)},
                user=user.uid,
                group=user.gid,
                extra_groups=None if user.uid is None else [],
                start_new_session=True,
            )

    def daemon_command(self, member: DemoMember) -> tuple[str, ...]:
        """Return the command that runs the member's daemon. The caller appends the
        configuration path.
        """
        return (sys.executable, "-m", "regnal", "run")

    def kill(self, member: DemoMember) -> None:
        """Send SIGKILL to the daemon, the guard and all PostgreSQL processes, to
        simulate a power failure.
        """
        daemon = self._daemons.pop(member.name, None)
        for pid in member_pids(member):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        if daemon is not None:
            daemon.wait()

    def kill_daemon(self, member: DemoMember) -> None:
        """Send SIGKILL to the daemon only."""
        daemon = self._daemons.pop(member.name)
        daemon.kill()
        daemon.wait()

    def stop_daemon(self, member: DemoMember) -> int:
        """Send SIGTERM to the daemon, which stops its PostgreSQL, and return its exit
        status.
        """
        daemon = self._daemons.pop(member.name)
        daemon.terminate()
        return daemon.wait(timeout=STOP_TIMEOUT)

    def forget(self, member: DemoMember) -> None:
        """Stop tracking a daemon that has exited by itself. Any processes that it left
        keep running.
        """
        self._daemons.pop(member.name, None)

    def signal_daemon(self, member: DemoMember, number: signal.Signals) -> None:
        self._daemons[member.name].send_signal(number)

    def is_running(self, member: DemoMember) -> bool:
        daemon = self._daemons.get(member.name)
        return daemon is not None and daemon.poll() is None

    def stop(self) -> None:
        """Shut down all daemons gracefully, and then kill any remaining processes."""
        for daemon in self._daemons.values():
            daemon.terminate()
        for member in self.members:
            if member.name in self._daemons:
                _wait_or_kill(self._daemons[member.name])
        for member in self.members:
            self.kill(member)

    def daemon_pid(self, member: DemoMember) -> int:
        return self._daemons[member.name].pid

    def daemon_pids(self) -> list[int]:
        return [daemon.pid for daemon in self._daemons.values()]

    @property
    def remaining_lease_range(self) -> tuple[int, int]:
        """Return the minimum and maximum number of seconds for which a failed leader's
        lease remains valid.
        """
        return self._plan.ttl - self._plan.loop_wait, self._plan.ttl

    def leader(self) -> DemoMember | None:
        """Return the member whose REST API reports that it is the primary, or None."""
        for member in self.members:
            if self.status(member, "primary") == 200:
                return member
        return None

    def is_complete(self) -> bool:
        """Return True if there is a leader, all other members stream, and any required
        synchronous standby exists.
        """
        leader = self.leader()
        if leader is None:
            return False
        document = self.get(leader, "cluster")
        members = document.get("members", ())
        states = sorted(str(m.get("state")) for m in members)
        if states != ["running"] + ["streaming"] * (len(self.members) - 1):
            return False
        # In synchronous mode, a failover requires a synchronous standby.
        has_sync = any(m.get("role") in SYNCHRONOUS_ROLES for m in members)
        return has_sync or not self._plan.synchronous

    def status(self, member: DemoMember, path: str) -> int:
        """Return the HTTP status of a GET request to the member's REST API, or 0 if it
        does not respond.
        """
        try:
            return self._http.request("GET", self.url(member, path)).status
        except urllib3.exceptions.HTTPError:
            return 0

    def get(self, member: DemoMember, path: str) -> dict[str, Any]:
        """Return a JSON object from the member's REST API, or {} if there is no valid
        response.
        """
        try:
            response = self._http.request("GET", self.url(member, path))
            document = json.loads(response.data)
        except urllib3.exceptions.HTTPError, ValueError:
            return {}
        return document if isinstance(document, dict) else {}

    def wait(
        self, description: str, seconds: float, condition: Callable[[], bool]
    ) -> None:
        """Wait until `condition` returns True. Raise `DemoFailed` on a timeout or if
        a daemon exits.
        """
        deadline = time.monotonic() + seconds
        while not condition():
            self._check_daemons()
            if time.monotonic() >= deadline:
                raise DemoFailed(
                    f"timed out after {seconds:.0f} s waiting for {description}{self._log_tails()}"
                )
            time.sleep(POLL_INTERVAL)

    def connection_string(self) -> str:
        """Return a libpq connection string that connects to whichever member is the
        primary.
        """
        return (
            f"{self._connection_string(*self.members)} target_session_attrs=read-write"
        )

    def url(self, member: DemoMember, path: str) -> str:
        """Return the URL of `path` on the member's REST API."""
        scheme = "https" if self._plan.authority else "http"
        return f"{scheme}://{member.host}:{member.rest_port}/{path}"

    def connection_string_to(self, member: DemoMember) -> str:
        """Return a connection string for this member, regardless of its role."""
        return self._connection_string(member)

    def ctl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Run regnalctl."""
        return subprocess.run(
            [
                sys.executable,
                "-c",
                "from regnal.cli.ctl.commands import main; main()",
                "-c",
                str(self.members[0].configuration),
                *arguments,
            ],
            capture_output=True,
            text=True,
            check=False,
        )

    def _check_daemons(self) -> None:
        for name, daemon in self._daemons.items():
            if daemon.poll() is not None:
                raise DemoFailed(
                    f"the daemon of {name} exited with status "
                    f"{daemon.returncode}{self._log_tails()}"
                )

    def _log_tails(self) -> str:
        lines = []
        for member in self.members:
            if member.log.exists():
                text = member.log.read_text(errors="replace").splitlines()
                lines += [f"  {member.name}: {line}" for line in text[-3:]]
        return "\n" + "\n".join(lines) if lines else ""

    def _connection_string(self, *members: DemoMember) -> str:
        hosts = ",".join(member.host for member in members)
        ports = ",".join(str(member.postgres_port) for member in members)
        return (
            f"host={hosts} port={ports} user={SUPERUSER} password={self._password} "
            "dbname=postgres connect_timeout=2 "
            # A host that loses power never closes its connections, so detect that with
            # timeouts.
            "tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1"
        )

    def _configuration(self, member: DemoMember) -> dict[str, Any]:
        plan = self._plan
        return {
            "scope": plan.scope,
            "name": member.name,
            "restapi": {
                "listen": f"{member.host}:{member.rest_port}",
                "connect_address": f"{member.host}:{member.rest_port}",
            },
            "raft": {
                "data_dir": str(member.directory / "raft"),
                "self_addr": f"{member.host}:{member.raft_port}",
                "partner_addrs": [
                    f"{other.host}:{other.raft_port}"
                    for other in self.members
                    if other is not member
                ],
            },
            "journal": {"dir": str(member.journal)},
            "bootstrap": {
                "dcs": {
                    "ttl": plan.ttl,
                    "loop_wait": plan.loop_wait,
                    "retry_timeout": plan.retry_timeout,
                    "synchronous_mode": plan.synchronous,
                    "postgresql": {
                        "use_pg_rewind": True,
                        "parameters": {
                            "max_connections": 40,
                            "shared_buffers": "32MB",
                        },
                    },
                },
                "initdb": [{"encoding": "UTF8"}, "data-checksums"],
                "pg_hba": [
                    f"host {database_and_user} {network} scram-sha-256"
                    for network in plan.clients
                    for database_and_user in ("replication replicator", "all all")
                ],
            },
            "postgresql": {
                "listen": f"{member.host}:{member.postgres_port}",
                "connect_address": f"{member.host}:{member.postgres_port}",
                "data_dir": str(member.data),
                "bin_dir": str(plan.bin_dir),
                "pgpass": str(member.directory / "pgpass"),
                "authentication": {
                    "superuser": {"username": SUPERUSER, "password": self._password},
                    "replication": {
                        "username": "replicator",
                        "password": self._password,
                    },
                    "rewind": {"username": "rewinder", "password": self._password},
                },
                "parameters": {"unix_socket_directories": str(member.directory)},
            },
        }


STOP_TIMEOUT = 20.0
"""Seconds allowed for a daemon to stop its PostgreSQL and exit."""


def _wait_or_kill(daemon: subprocess.Popen[bytes]) -> None:
    try:
        daemon.wait(timeout=STOP_TIMEOUT)
    except subprocess.TimeoutExpired:
        daemon.kill()


def member_pids(member: DemoMember) -> list[int]:
    """Return the PIDs of all processes that use the member's directory, such as the
    daemon, PostgreSQL and the guard. Processes with a terminal are excluded.
    """
    found = []
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            paths = [process.cwd(), *process.cmdline()]
            if process.terminal() is None and any(
                _is_within(text, member.directory) for text in paths
            ):
                found.append(process.pid)
    return found


def _is_within(text: str, directory: Path) -> bool:
    return text == str(directory) or f"{directory}/" in text
