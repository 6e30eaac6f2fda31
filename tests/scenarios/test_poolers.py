"""Clients of a PgBouncer notice nothing of planned work (POOL-01 to POOL-07)."""

import contextlib
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psycopg2
import pytest

from regnal.bridges.pgbouncer.include_file import pause_marker_path
from tests.servers.members import ScenarioCluster, journal_messages, last_record
from tests.servers.pgbouncer import (
    Clients,
    Pooler,
    needs_pgbouncer,
    pooler,
)

pytestmark = [pytest.mark.server, needs_pgbouncer]


@pytest.fixture(scope="module")
def dcs_name() -> str:
    return "etcd3"


@pytest.fixture(scope="module")
def shared_pooler(shared_cluster: ScenarioCluster) -> Iterator[Pooler]:
    replicas = {"dbname": "postgres", "check": "replica?lag=64MB"}
    folder = shared_cluster.members[0].directory.parent / "pooler"
    databases = {"app": {"dbname": "postgres"}, "reports": replicas}
    with pooler(folder, shared_cluster, databases=databases) as running:
        yield running


@pytest.fixture
def bouncer(cluster: ScenarioCluster, shared_pooler: Pooler) -> Pooler:
    """A pooler that is registered with the leader."""
    shared_pooler.restart_exited()
    cluster.wait("its registration", lambda: registered(cluster) != [])
    return shared_pooler


def registered(cluster: ScenarioCluster) -> list[dict[str, object]]:
    response = cluster.cluster.get(cluster.leader(), "poolers")
    found: list[dict[str, object]] = response.get("poolers", [])
    return found


def test_planned_steps_cost_clients_one_slow_query(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-02: a switchover, and a restart of the primary."""
    leader = cluster.leader()
    start_record = last_record(leader)
    with Clients(bouncer.dsn("app")) as clients:
        cluster.wait("transactions", lambda: len(clients.done) > 50)
        cluster.ctl("switchover", "--force", "--hold", "must")
        clients.wait_for_progress(cluster)
        cluster.wait("its registration", lambda: registered(cluster) != [])
        cluster.ctl("restart", "demo", cluster.leader().name, "--force")
        clients.wait_for_progress(cluster)
    assert clients.errors == []
    (held,) = journal_messages(leader, "poolers_held", start_record)
    assert held["data"]["poolers"] == [{"name": "pooler", "held": True, "blocking": []}]


@pytest.mark.slow
def test_blocking_transaction_is_reported_before_anything_stops(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-03: a long transaction does not block indefinitely; `--hold must` changes
    nothing.
    """
    leader = cluster.leader()
    with contextlib.closing(
        psycopg2.connect(bouncer.dsn("app"), application_name="report")
    ) as session:
        session.cursor().execute("SELECT 1")
        cluster.wait(
            "the blocking session to be reported",
            lambda: registered(cluster)[0]["blocking"] != [],
        )
        refused = cluster.cluster.ctl("switchover", "--force", "--hold", "must")
        assert refused.returncode == 1
        assert "(report), since" in refused.stdout
        assert cluster.leader() is leader
        with Clients(bouncer.dsn("app")) as clients:
            cluster.ctl("switchover", "--force")
            clients.wait_for_progress(cluster)
        assert clients.errors == []
        with pytest.raises(psycopg2.OperationalError):
            session.cursor().execute("SELECT 1")


@pytest.mark.slow
def test_paused_clients_resume_after_the_agent_is_killed(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-04: the service manager restarts the pooler agent. Until then, its resume
    timer process is responsible for the paused clients.
    """
    # On a busy machine, the restart can take longer than the default of `resume_after`.
    folder = bouncer.folder.with_name("restarted")
    with pooler(folder, cluster, resume_after=60) as second:
        cluster.wait("both registrations", lambda: len(registered(cluster)) == 2)
        with Clients(second.dsn("app")) as clients:
            clients.wait_for_progress(cluster)
            with second.killed_on_hold(cluster, restart=True):
                cluster.ctl("switchover", "--force")
            clients.wait_for_progress(cluster)
        assert clients.errors == []
        assert "accepts writes" in second.output()
        assert not pause_marker_path(second.include).exists()


@pytest.mark.slow
def test_paused_clients_resume_without_an_agent(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    with bouncer.killed_on_hold(cluster, restart=False):
        cluster.ctl("switchover", "--force")
    cluster.wait("the keeper", lambda: not bouncer.is_paused("app"))


@pytest.mark.slow
def test_clients_resume_after_a_failover(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-05: clients reach the new primary without waiting for PgBouncer's own retry
    after 15 s.
    """
    leader = cluster.leader()
    with Clients(bouncer.dsn("app")) as clients:
        cluster.wait("transactions", lambda: len(clients.done) > 50)
        cluster.cluster.kill(leader)
        cluster.wait_for_another_leader(leader)
        since = time.monotonic()
        clients.wait_for_progress(cluster)
        assert time.monotonic() - since < 10


@pytest.mark.slow
def test_reports_are_read_from_standbys(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    standbys = {str(member.postgres_port) for member in cluster.replicas()}
    cluster.wait("a standby", lambda: bouncer.backend_port("reports") in standbys)


@pytest.mark.slow
def test_all_members_are_restarted_and_no_client_notices(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    cluster.ctl("edit-config", "--force", "-p", "max_connections=60")
    cluster.wait(
        "the parameter", lambda: all(map(cluster.has_pending_restart, cluster.members))
    )
    with Clients(bouncer.dsn("app")) as clients:
        cluster.wait("transactions", lambda: len(clients.done) > 50)
        cluster.ctl("roll", "restart", "--pending", "--force")
        clients.wait_for_progress(cluster)
    assert clients.errors == []
    assert not any(map(cluster.has_pending_restart, cluster.members))
    assert "roll" not in cluster.dynamic()


@pytest.mark.slow
def test_hold_must_spares_a_transaction_that_keeps_sending_statements(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-03: the transaction has only just begun when the command starts."""
    leader = cluster.leader()
    session = psycopg2.connect(bouncer.dsn("app"), application_name="batch")
    with contextlib.closing(session), ThreadPoolExecutor() as pool:
        session.cursor().execute("SELECT 1")
        command = pool.submit(
            cluster.cluster.ctl, "switchover", "--force", "--hold", "must"
        )
        while not command.done():
            session.cursor().execute("SELECT pg_sleep(0.1)")
        session.commit()
    assert command.result().returncode == 1
    assert "(batch), since" in command.result().stdout
    assert cluster.leader() is leader


@pytest.mark.slow
def test_hold_must_spares_a_reader_that_remains_on_a_promoted_standby(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-03: the reader's database no longer points at that member."""
    standbys = {str(member.postgres_port): member for member in cluster.replicas()}
    cluster.wait("a standby", lambda: bouncer.backend_port("reports") in standbys)
    session = psycopg2.connect(bouncer.dsn("reports"), application_name="report")
    with contextlib.closing(session), session.cursor() as cursor:
        cursor.execute("SHOW port")
        ((port,),) = cursor.fetchall()
        cluster.ctl("switchover", "--force", "--candidate", standbys[port].name)
        cluster.wait(
            "another standby",
            lambda: bouncer.backend_port("reports") not in (port, None),
        )
        cluster.heal()
        cluster.wait(
            "the reader to be reported",
            lambda: any(one["blocking"] for one in registered(cluster)),
        )
        refused = cluster.cluster.ctl("switchover", "--force", "--hold", "must")
        assert "(report), since" in refused.stdout
        cursor.execute("SELECT 1")


@pytest.mark.slow
def test_roll_interrupts_no_reader(cluster: ScenarioCluster, bouncer: Pooler) -> None:
    """ROLL-05: the reader is always in a transaction."""
    standbys = {str(member.postgres_port) for member in cluster.replicas()}
    cluster.wait("a standby", lambda: bouncer.backend_port("reports") in standbys)
    session = psycopg2.connect(bouncer.dsn("reports"))
    with contextlib.closing(session), ThreadPoolExecutor() as pool:
        roll = pool.submit(cluster.cluster.ctl, "roll", "restart", "--force")
        while not roll.done():
            with session:
                session.cursor().execute("SELECT pg_sleep(1)")
    assert roll.result().returncode == 0, roll.result().stdout
    assert "has readers on" in roll.result().stdout


@pytest.mark.slow
def test_wildcard_and_second_agent_on_the_host_pause_their_clients(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-02: both agents have the same name."""
    folder = bouncer.folder.with_name("wildcard")
    databases = {"*": {"dbname": "postgres"}}
    with pooler(folder, cluster, name="pooler", databases=databases) as second:
        cluster.wait("both registrations", lambda: len(registered(cluster)) == 2)
        with Clients(second.dsn("any")) as clients:
            clients.wait_for_progress(cluster)
            cluster.ctl("switchover", "--force", "--hold", "must")
            clients.wait_for_progress(cluster)
        assert clients.errors == []
        assert "Paused clients" in second.output()
        assert "* now points to" in second.output()


@pytest.mark.slow
def test_hold_must_fails_if_pgbouncer_does_not_follow_the_switchover(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    """POOL-03: a mistake in pgbouncer.ini has no effect until the next reload."""
    file = bouncer.folder / "pgbouncer.ini"
    valid, leader = file.read_text(), cluster.leader()
    file.write_text(valid.replace("%include", "not a setting\n%include"))
    try:
        result = cluster.cluster.ctl("switchover", "--force", "--hold", "must")
        assert bouncer.backend_port() != str(cluster.leader().postgres_port)
    finally:
        file.write_text(valid)
    assert cluster.leader() is not leader
    assert result.returncode == 1, result.stdout
    assert "pooler pooler could not make PgBouncer load" in result.stdout
    port = str(cluster.leader().postgres_port)
    cluster.wait("the new primary", lambda: bouncer.backend_port() == port)


@pytest.mark.slow
def test_hold_must_changes_nothing_if_the_include_file_cannot_be_replaced(
    cluster: ScenarioCluster, bouncer: Pooler
) -> None:
    leader, mode = cluster.leader(), bouncer.folder.stat().st_mode
    bouncer.folder.chmod(0o555)
    try:
        cluster.wait(
            "the report", lambda: any("error" in one for one in registered(cluster))
        )
        refused = cluster.cluster.ctl("switchover", "--force", "--hold", "must")
    finally:
        bouncer.folder.chmod(mode)
    assert refused.returncode == 1
    assert f"cannot write to {bouncer.folder}" in refused.stdout
    assert cluster.leader() is leader
