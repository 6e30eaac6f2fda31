"""The agent's operations on a real PgBouncer without PostgreSQL (POOL-01, POOL-07)."""

import asyncio
import json
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

import pytest

from regnal.bridges.pgbouncer.console import Console, ConsoleFailed
from regnal.bridges.pgbouncer.include_file import (
    DatabaseDefinition,
    read_parameters,
    write_databases,
)
from regnal.bridges.pgbouncer.sessions import ServerAddress
from regnal.demo.binaries import unprivileged_user
from regnal.messages.frozen import replace
from regnal.pooler import pgbouncer
from regnal.pooler.factory import create_agent
from regnal.pooler.pgbouncer import PgBouncerController, PgBouncerOptions
from tests.bridges.postgres.servers import BIN_DIR
from tests.servers.fake_member import FakeMember, fake_members
from tests.servers.pgbouncer import CONFIGURATION, PGBOUNCER, needs_pgbouncer
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT, wait_for

pytestmark = [pytest.mark.server, needs_pgbouncer]


class Running(NamedTuple):
    options: PgBouncerOptions
    controller: PgBouncerController
    console: Console

    def paused(self) -> set[str | None]:
        rows = self.console.show("SHOW DATABASES")
        return {row["name"] for row in rows if row["paused"] == "1"}

    def login_retry(self) -> str | None:
        rows = self.console.show("SHOW CONFIG")
        return next(row["value"] for row in rows if row["key"] == "server_login_retry")


def target(name: str, **parameters: str) -> DatabaseDefinition:
    return DatabaseDefinition(name, ("127.0.0.1",), free_port(), parameters)


def is_reachable(console: Console) -> bool:
    try:
        return bool(console.show("SHOW VERSION"))
    except ConsoleFailed:
        return False


@pytest.fixture
def running() -> Iterator[Running]:
    folder, port, user = Path(tempfile.mkdtemp()), free_port(), unprivileged_user()
    include = folder / "databases.ini"
    write_databases(include, [])
    (folder / "users").write_text('"postgres" ""\n')
    (folder / "pgbouncer.ini").write_text(
        CONFIGURATION.format(folder=folder, port=port)
    )
    user.chown_tree(folder)
    process = subprocess.Popen(
        [str(PGBOUNCER), "-q", folder / "pgbouncer.ini"], user=user.uid, group=user.gid
    )
    dsn = f"host=127.0.0.1 port={port} user=postgres dbname=pgbouncer"
    options = PgBouncerOptions(dsn, include, ("app",), resume_after=3600.0)
    found = Running(options, PgBouncerController(options), Console(dsn))
    try:
        wait_for("PgBouncer", lambda: is_reachable(found.console))
        yield found
    finally:
        found.controller.resume()
        found.controller.close()
        found.console.close()
        process.kill()
        process.wait()
        shutil.rmtree(folder)


def test_definition_that_pgbouncer_rejects_is_noticed(running: Running) -> None:
    assert not running.controller.set_targets([target("app", no_such_setting="1")])


def test_previous_settings_follow_the_leader_if_new_ones_are_rejected(
    running: Running,
) -> None:
    query = "SET application_name = 'a b'"
    assert running.controller.set_targets([target("app", connect_query=query)])
    moved = target("app", poolsize="30")
    assert running.controller.set_targets([moved, target("new", chek="replica")])
    assert (
        running.controller.target_problem
        == "PgBouncer rejects the settings of app, new"
    )
    rows = {row["name"]: row for row in running.console.show("SHOW DATABASES")}
    assert rows["app"]["port"] == str(moved.port)
    assert read_parameters(running.options.include)["app"] == {"connect_query": query}


def test_rejected_setting_of_the_wildcard_is_noticed(running: Running) -> None:
    assert running.controller.set_targets([target("*", pool_size="5")])
    assert running.controller.set_targets([target("*", poolsize="5")])
    assert running.controller.target_problem == "PgBouncer rejects the settings of *"
    assert read_parameters(running.options.include)["*"] == {"pool_size": "5"}


def test_unreadable_file_is_noticed_although_the_target_is_unchanged(
    running: Running,
) -> None:
    app = target("app")
    assert running.controller.set_targets([app])
    running.options.include.chmod(0)
    assert not running.controller.set_targets([app])
    running.options.include.chmod(0o600)
    assert running.controller.set_targets([app])


def test_clients_are_resumed_after_a_failed_reload_has_reset_admin_users(
    running: Running,
) -> None:
    running.controller.set_targets([target("app")])
    running.console.pause(["app"])
    file = running.options.include.with_name("pgbouncer.ini")
    file.write_text(file.read_text().replace("admin_users", "admin_user"))
    with suppress(ConsoleFailed):
        running.console.execute("RELOAD")
    # PgBouncer 1.18 does not report that RELOAD failed, so another command is rejected.
    with pytest.raises(ConsoleFailed):
        running.console.execute("RESUME no_such_database")
    running.console.resume(["app"])
    assert not running.paused()


def test_console_logs_in_again_after_its_user_has_become_an_admin(
    running: Running,
) -> None:
    running.console.execute("SET stats_users = postgres", "SET admin_users = operator")
    with closing(Console(running.options.console)) as console:
        with pytest.raises(ConsoleFailed, match="admin access"):
            console.execute("RELOAD")
        running.console.execute("RELOAD")
        console.execute("RELOAD")


def test_client_that_connects_after_the_reload_causes_no_failed_login(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The pause would interrupt the login, and PgBouncer would then reject idle clients."""
    controller, set_targets = running.controller, running.controller.set_targets
    controller.set_targets([target("app")])
    controller.pause(("app",), ServerAddress("127.0.0.1", 1), 0.0)
    dsn = running.options.console.replace("dbname=pgbouncer", "dbname=app")

    def connect_after_the_reload(databases) -> bool:
        is_loaded = set_targets(databases)
        command = [BIN_DIR / "psql", "-Xc", "SELECT", dsn]
        clients.append(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        wait_for("the client", lambda: "app" in waiting_databases())
        return is_loaded

    def waiting_databases() -> set[str | None]:
        rows = running.console.show("SHOW CLIENTS")
        return {row["database"] for row in rows if row["state"] == "waiting"}

    clients: list[subprocess.Popen[bytes]] = []
    monkeypatch.setattr(controller, "set_targets", connect_after_the_reload)
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(TIMEOUT)
        moved = replace(target("app"), port=server.getsockname()[1])
        try:
            assert controller.redirect_paused([moved])
            with server.accept()[0] as login:
                (row,) = running.console.show("SHOW SERVERS")
                assert int(row["local_port"]) == login.getpeername()[1]
        finally:
            for client in clients:
                client.kill()
                client.wait()
    assert not running.paused()


@pytest.mark.parametrize("was_paused", [False, True])
def test_failed_redirection_leaves_the_pauses_as_they_were(
    running: Running, was_paused: bool
) -> None:
    running.controller.set_targets([target("app")])
    running.controller.pause(("app",), ServerAddress("127.0.0.1", 1), 0.0)
    if was_paused:
        running.console.execute("PAUSE")
    running.options.include.chmod(0)
    assert not running.controller.redirect_paused([target("app")])
    assert running.paused() == {"app"}
    assert running.console.pause_all() != was_paused


def test_wildcard_is_loaded_paused_and_resumed(running: Running) -> None:
    wildcard = target("*")
    assert running.controller.set_targets([wildcard])
    server = ServerAddress("127.0.0.1", wildcard.port)
    for _ in range(2):
        assert running.controller.pause(("*",), server, 1.0) == ()
    with pytest.raises(ConsoleFailed, match="already"):
        running.console.execute("PAUSE")
    for _ in range(2):
        running.controller.pause(("*",), server, 1.0)
        assert running.controller.resume()
        with pytest.raises(ConsoleFailed, match="not paused"):
            running.console.execute("RESUME")


def test_min_pool_size_is_zero_during_a_pause(running: Running, monkeypatch) -> None:
    """PgBouncer would log in to the stopped primary, and disconnect clients after the pause."""
    monkeypatch.setattr(pgbouncer, "IMMEDIATE_RETRY_PERIOD", 0.0)

    def minimum():
        rows = running.console.show("SHOW DATABASES")
        return next(row["min_pool_size"] for row in rows if row["name"] == "app")

    controller = running.controller
    assert controller.set_targets([target("app", min_pool_size="3")])
    controller.pause(("app",), ServerAddress("127.0.0.1", 1), 0.0)
    assert minimum() == "0"
    assert controller.set_targets([target("app", min_pool_size="3")])
    controller.restore_settings()
    assert minimum() == "0"
    assert controller.resume()
    controller.restore_settings()
    assert minimum() == "3"


def test_restarted_agent_resumes_only_what_it_paused(running: Running) -> None:
    running.controller.set_targets(map(target, ("app", "reports", "archive")))
    running.console.execute("PAUSE archive")
    running.controller.pause(("app", "reports"), ServerAddress("127.0.0.1", 1), 1.0)
    restarted = PgBouncerController(running.options)
    assert restarted.resume()
    restarted.close()
    assert running.paused() == {"archive"}


def test_logins_are_retried_at_once_after_every_pause(
    running: Running, monkeypatch: pytest.MonkeyPatch
) -> None:
    """POOL-05: PgBouncer counts a login that `PAUSE` interrupts as failed."""
    monkeypatch.setattr(pgbouncer, "IMMEDIATE_RETRY_PERIOD", 0.0)
    running.controller.set_targets([target("app")])
    running.controller.restore_settings()
    assert running.login_retry() == "15"
    running.controller.pause(("app",), ServerAddress("127.0.0.1", 1), 1.0)
    running.controller.resume()
    assert running.login_retry() == "0"


KILLED_AGENT = """
import os, pathlib, signal, sys
from regnal.pooler.pgbouncer import PgBouncerController, PgBouncerOptions
options = PgBouncerOptions(sys.argv[1], pathlib.Path(sys.argv[2]), ("app",), 0.0)
controller = PgBouncerController(options)
controller.retry_logins()
os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.slow
def test_login_retry_is_restored_after_the_agent_is_killed(running: Running) -> None:
    """POOL-05: without a delay, PgBouncer would flood a failed server with logins."""
    running.console.execute("SET server_login_retry = 7")
    arguments = running.options.console, running.options.include
    agent = subprocess.run(
        [sys.executable, "-c", KILLED_AGENT, *arguments], check=False
    )
    assert agent.returncode == -signal.SIGKILL
    wait_for("the former delay", lambda: running.login_retry() == "7")


@pytest.fixture
def leader() -> Iterator[FakeMember]:
    with fake_members("pg1") as members:
        leader = members["pg1"]
        address = {"api_url": leader.url, "host": "127.0.0.1", "port": free_port()}
        cluster = {"members": [{"name": "pg1", **address}]}
        leader.responses = {
            "GET /cluster": (200, json.dumps(cluster)),
            "GET /primary": (200, "{}"),
            "POST /poolers": (401, "no auth header received"),
        }
        yield leader


def with_agent(
    running: Running, leader: FakeMember, steps: Callable[[], object], **changes: object
) -> None:
    """Run an agent until `steps` returns."""

    async def run() -> None:
        section = {
            "members": [leader.url.removesuffix("/patroni")],
            "console": running.options.console,
            "include": str(running.options.include),
            "databases": {"app": {}},
            **changes,
        }
        agent, _ = create_agent({"pooler": section}, asyncio.get_running_loop())
        stop = asyncio.Event()
        task = asyncio.create_task(agent.run(stop))
        try:
            await asyncio.to_thread(steps)
        finally:
            stop.set()
            await task

    asyncio.run(run())


def wait_for_log(caplog: pytest.LogCaptureFixture, text: str) -> None:
    wait_for(text, lambda: text in caplog.text)


def test_rejected_agent_logs_the_reason(
    running: Running, leader: FakeMember, caplog: pytest.LogCaptureFixture
) -> None:
    with_agent(running, leader, lambda: wait_for_log(caplog, "rejected"))
    assert "pg1 rejected this agent (HTTP 401: no auth header received)" in caplog.text
    assert "ctl.authentication" in caplog.text


def test_agent_logs_why_it_finds_no_target(
    running: Running, leader: FakeMember, caplog: pytest.LogCaptureFixture
) -> None:
    with_agent(
        running,
        leader,
        lambda: wait_for_log(caplog, "No member passes the health check /replcia"),
        databases={"reports": {"check": "replcia"}},
        members=[f"{leader.url}/wrong", leader.url.removesuffix("/patroni")],
    )
    assert f"Could not get the members from {leader.url}/wrong" in caplog.text


def test_leader_learns_that_pgbouncer_ignores_the_agent(
    running: Running, leader: FakeMember
) -> None:
    """POOL-03: after a switchover, its clients would remain on the former primary."""
    leader.responses["POST /poolers"] = (200, "{}")
    other = running.options.include.with_name("not-included.ini")

    def is_reported() -> bool:
        reports = [one.body for one in leader.requests if one.path == "/poolers"]
        return any(str(other) in one.get("error", "") for one in reports)

    with_agent(
        running, leader, lambda: wait_for("the error", is_reported), include=str(other)
    )


@pytest.mark.slow
def test_logins_are_retried_at_once_when_the_same_primary_returns(
    running: Running, leader: FakeMember, caplog: pytest.LogCaptureFixture
) -> None:
    """POOL-05: PostgreSQL keeps listening during crash recovery, so nothing is paused."""
    caplog.set_level("INFO")

    def crash_and_recover() -> None:
        wait_for_log(caplog, "app now points to")
        wait_for("the configured delay", lambda: running.login_retry() == "15")
        leader.responses["GET /primary"] = (503, "{}")
        wait_for_log(caplog, "No member passes")
        leader.responses["GET /primary"] = (200, "{}")
        wait_for("no delay", lambda: running.login_retry() == "0")

    (member,) = json.loads(leader.responses["GET /cluster"][1])["members"]
    with socket.create_server(("127.0.0.1", member["port"])):
        with_agent(running, leader, crash_and_recover)
    assert "Paused clients" not in caplog.text


def test_two_agents_share_one_pgbouncer(running: Running) -> None:
    second = running.options.include.with_name("second.ini")
    write_databases(second, [])
    with second.with_name("pgbouncer.ini").open("a") as file:
        file.write(f"%include {second}\n")
    options = replace(running.options, include=second)
    with closing(PgBouncerController(options)) as other:
        assert other.set_targets([target("second")])
        assert running.controller.set_targets([target("app")])


@pytest.mark.parametrize("mode", ["prefer", "verify-full"])
def test_list_of_hosts_is_used_only_where_it_works(running: Running, mode: str) -> None:
    (row,) = running.console.show("SHOW VERSION")
    is_recent = int(row["version"].split(".")[1]) >= 25
    main = running.options.include.with_name("pgbouncer.ini")
    main.write_text(
        main.read_text().replace(
            "[pgbouncer]", f"[pgbouncer]\nserver_tls_sslmode = {mode}"
        )
    )
    running.console.execute("RELOAD")
    readers = DatabaseDefinition("readers", ("127.0.0.2", "127.0.0.3"), 5432, {})
    assert running.controller.set_targets([readers])
    has_list = "127.0.0.2,127.0.0.3" in running.options.include.read_text()
    assert has_list == (mode == "prefer" or is_recent)


def test_include_file_is_written_while_pgbouncer_is_down(tmp_path: Path) -> None:
    """PgBouncer cannot start without that file."""
    console, include = f"host=127.0.0.1 port={free_port()}", tmp_path / "app.ini"
    readers = DatabaseDefinition("readers", ("127.0.0.2", "127.0.0.3"), 5432, {})
    with closing(
        PgBouncerController(PgBouncerOptions(console, include, (), 5.0))
    ) as controller:
        assert not controller.set_targets([readers])
    assert "127.0.0.2" in include.read_text()
