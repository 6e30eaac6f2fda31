"""On each path of the manual, no client hangs and no healthy session ends."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import psycopg2
import pytest
from psycopg2.extensions import make_dsn

from tests.applications.host import missing_programs
from tests.applications.paths import execute, running_applications
from tests.applications.virtual_ip import forget_address
from tests.faults.dcs_servers import EtcdOnHosts
from tests.faults.lab import hold_for
from tests.faults.network import needs_namespaces
from tests.waiting import TIMEOUT, wait_for

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    pytest.mark.skipif(
        bool(missing_programs()), reason=f"not installed: {missing_programs()}"
    ),
]

STALLING_TABLE = """
CREATE TABLE stalling (number int, filler text);
CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS
    'BEGIN IF NEW.number = 0 THEN PERFORM pg_sleep(8); END IF; RETURN NULL; END';
CREATE TRIGGER stall BEFORE INSERT ON stalling FOR EACH ROW EXECUTE FUNCTION stall();
"""


@pytest.fixture(scope="module")
def shared_applications():
    with running_applications(EtcdOnHosts) as running:
        yield running


@pytest.fixture
def applications(shared_applications):
    shared_applications.lab.heal()
    shared_applications.wait_for_early_takeover()
    return shared_applications


def ended_sessions(applications, since):
    """Wait until the clients commit again, and return their errors."""
    leader = applications.lab.scenario.leader()
    applications.wait_for_commits(leader, time.monotonic(), ("busy", "new"))
    errors = {
        (path, kind): clients.errors(kind, since)
        for path, clients in applications.clients.items()
        for kind in ("busy", "waiting")
    }
    return {client: found for client, found in errors.items() if found}


def test_no_client_hangs_after_a_silent_loss_of_the_leader(applications):
    lost, since = applications.lose_leader()
    successor = applications.lab.scenario.wait_for_another_leader(lost)
    applications.wait_for_commits(successor, since)


def test_no_client_hangs_if_the_pooler_agent_starts_after_the_failover(applications):
    applications.host.agent.kill()
    lost, since = applications.lose_leader()
    successor = applications.lab.scenario.wait_for_another_leader(lost)
    applications.host.start_agent()
    applications.wait_for_commits(successor, since)


def ask_for_the_member(session):
    """Return a future for the server's name. The transaction stays open."""

    def ask():
        with session.cursor() as cursor:
            cursor.execute("SHOW lab.member")
            return cursor.fetchone()[0]

    executor = ThreadPoolExecutor(1)
    try:
        return executor.submit(ask)
    finally:
        executor.shutdown(wait=False)


def test_pgbouncer_keeps_its_idle_and_waiting_clients(applications):
    """The pool's only connection is in a transaction on the lost host."""
    holding, waiting, idle = map(applications.host.connect_to_pgbouncer, ["single"] * 3)
    ask_for_the_member(holding).result(TIMEOUT)
    queued = ask_for_the_member(waiting)
    lost, _ = applications.lose_leader()
    with pytest.raises(psycopg2.OperationalError):
        ask_for_the_member(holding).result(TIMEOUT)
    successor = applications.lab.scenario.wait_for_another_leader(lost)
    assert queued.result(TIMEOUT) == successor.name
    waiting.close()
    assert ask_for_the_member(idle).result(TIMEOUT) == successor.name
    idle.close()


def test_pgbouncer_ends_the_readers_of_a_lost_standby(applications):
    lab, reader = applications.lab, applications.host.connect_to_pgbouncer("reports")
    standbys = {member.name: member for member in lab.scenario.replicas()}

    def is_on_a_standby():
        reader.rollback()
        return ask_for_the_member(reader).result(TIMEOUT) in standbys

    wait_for("a standby for the reader", is_on_a_standby)
    lab.lose_host(standbys[ask_for_the_member(reader).result(TIMEOUT)])
    with pytest.raises(psycopg2.OperationalError):
        ask_for_the_member(reader).result(TIMEOUT)


def test_long_queries_and_stalled_bulk_loads_continue(applications):
    execute(applications.lab, STALLING_TABLE)
    since = time.monotonic()
    loads = {
        path: applications.host.start_stalled_load(make_dsn(dsn, tcp_user_timeout=0))
        for path, dsn in applications.connection_strings.items()
    }
    assert [path for path, load in loads.items() if load.wait(TIMEOUT) != 0] == []
    assert ended_sessions(applications, since) == {}


def test_sessions_survive_a_stall_of_one_second(applications):
    lab, since = applications.lab, time.monotonic()
    lab.isolate(lab.scenario.leader())
    hold_for(0.95)  # healing takes the rest, and a longer stall may stop the primary
    lab.network.heal()
    hold_for(3)
    assert ended_sessions(applications, since) == {}


def test_sessions_survive_a_restart_of_the_leaders_daemon(applications):
    """New connections reach it too, and not its predecessor, although several checks have failed."""
    scenario = applications.lab.scenario
    leader, switched_at = scenario.replicas()[0], time.monotonic()
    scenario.ctl("switchover", "--candidate", leader.name, "--force")
    applications.wait_for_commits(leader, switched_at)
    since = time.monotonic()
    scenario.ctl("pause", "--wait")
    scenario.cluster.stop_daemon(leader)
    wait_for("four failed checks", lambda: applications.host.failed_checks(leader) >= 4)
    clients, failed_at = applications.clients["libpq through HAProxy"], time.monotonic()
    wait_for("a login", lambda: clients.first_commit("new", leader.name, failed_at))
    assert clients.errors("new", since) == []
    scenario.cluster.start(leader)
    assert scenario.leader() is leader
    scenario.ctl("resume", "--wait")
    assert ended_sessions(applications, since) == {}


def test_readers_survive_a_restart_of_the_standbys_daemons(applications):
    scenario, host = applications.lab.scenario, applications.host
    dsn = applications.connection_strings["libpq through HAProxy"]
    dsn = make_dsn(dsn, port=5001, target_session_attrs="standby")
    reader = host.start_query(dsn, "SELECT pg_sleep(3600)")
    query = "SELECT 1 FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(3600)'"

    def servers():
        return [one for one in scenario.replicas() if scenario.sql(one, query)]

    wait_for("the reader", servers)
    (standby,) = servers()
    scenario.ctl("pause", "--wait")
    scenario.cluster.stop_daemon(standby)
    hold_for(1)
    scenario.cluster.start(standby)
    scenario.wait_until_healthy()
    scenario.ctl("resume", "--wait")
    assert reader.poll() is None
    scenario.sql(standby, query.replace("1", "pg_terminate_backend(pid)", 1))


def test_proxies_end_the_sessions_of_a_frozen_host(applications):
    """Its kernel still acknowledges packets, so no timer of TCP expires."""
    lab, since = applications.lab, time.monotonic()
    frozen = lab.scenario.leader()
    lab.suspend_host(frozen)
    successor = lab.scenario.wait_for_another_leader(frozen)
    proxied = {
        path: one for path, one in applications.clients.items() if "through" in path
    }
    replace(applications, clients=proxied).wait_for_commits(successor, since)
    lab.lose_host(frozen)
    forget_address(frozen)


def test_sessions_survive_a_reload_of_haproxy(applications):
    """This comes last, because HAProxy no longer checks for those sessions afterward."""
    since = time.monotonic()
    applications.haproxy.send_signal(signal.SIGUSR2)
    hold_for(2)
    assert ended_sessions(applications, since) == {}
