"""Early takeover on real servers when the leader loses the DCS or a standby."""

import contextlib
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psycopg2
import pytest

from regnal.cli.sample import sample
from regnal.demo.cluster import DemoMember, Document
from regnal.messages.cluster import LeaderStatus
from tests.bridges.dcs.members import deadline_in
from tests.scenarios.test_takeover import (
    let_standbys_take_over,
    open_etcd,
)
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.servers.members import (
    ExternalDCS,
    ScenarioCluster,
    journal_messages,
    last_record,
    postmaster_pid,
    running_cluster,
    stop_sending,
    synchronous_standbys,
    wait_until_takeover_is_possible,
)
from tests.servers.tcp_proxy import TcpProxy

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_etcd]


@pytest.fixture
def proxies() -> dict[str, TcpProxy]:
    """Each member's own connection to etcd."""
    return {}


@pytest.fixture
def proxied(
    proxies: dict[str, TcpProxy], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ScenarioCluster]:
    with contextlib.ExitStack() as stack:
        etcd = stack.enter_context(EtcdCluster(tmp_path_factory.mktemp("etcd"), size=1))
        port = int(etcd.hosts[0].rpartition(":")[2])

        def section(name: str) -> Document:
            proxies[name] = stack.enter_context(TcpProxy(port))
            return {"hosts": [proxies[name].host], "use_proxies": True}

        def modify(member: DemoMember, document: Document) -> None:
            let_standbys_take_over(member, document)
            document["bootstrap"]["dcs"]["failsafe_mode"] = True

        dcs = ExternalDCS("etcd3", section, etcd.servers)
        with running_cluster(dcs, modify, synchronous=True) as cluster:
            cluster.wait("two voters", lambda: len(synchronous_standbys(cluster)) == 2)
            wait_until_takeover_is_possible(cluster, cluster.leader())
            yield cluster
            # After a failure, the writer may still wait for a suspended WAL sender.
            cluster.resume_all()


def test_primary_in_failsafe_mode_outlives_its_leader_key(
    proxied: ScenarioCluster, proxies: dict[str, TcpProxy]
) -> None:
    """TAKE-18"""
    leader, standby = proxied.leader(), proxied.replicas()[0]
    postmaster = postmaster_pid(leader)
    proxies[leader.name].pause()

    def has_expired() -> bool:
        members = proxied.cluster.get(standby, "cluster").get("members", ())
        return bool(members) and all(one["role"] != "leader" for one in members)

    proxied.wait("the expiry of the leader key", has_expired)
    expired_at = last_record(leader)
    proxied.wait(
        "two more extensions",
        lambda: len(journal_messages(leader, "failsafe_answered", expired_at)) >= 2,
    )
    proxies[leader.name].resume()
    proxied.wait_until_healthy()
    assert (proxied.leader(), postmaster_pid(leader)) == (leader, postmaster)
    assert proxied.writer.missing_rows() == []


def pass_through_failsafe_mode(
    cluster: ScenarioCluster, leader_proxy: TcpProxy
) -> None:
    """Cut the leader off from the DCS until the members have allowed it to continue."""
    leader = cluster.leader()
    before = last_record(leader)
    leader_proxy.pause()
    cluster.wait(
        "failsafe mode",
        lambda: bool(journal_messages(leader, "failsafe_answered", before)),
    )
    leader_proxy.resume()
    cluster.wait(
        "a renewal",
        lambda: (
            not cluster.cluster.get(leader, "patroni").get("failsafe_mode_is_active")
        ),
    )


def test_standbys_take_over_soon_after_failsafe_mode(
    proxied: ScenarioCluster, proxies: dict[str, TcpProxy]
) -> None:
    """TAKE-22"""
    leader = proxied.leader()
    before = {member: last_record(member) for member in proxied.members}
    pass_through_failsafe_mode(proxied, proxies[leader.name])
    proxied.cluster.kill(leader)

    successor = proxied.wait_for_another_leader(leader)
    proxied.wait_for_commits()
    assert journal_messages(successor, "take_over_leader", before[successor])
    assert not journal_messages(successor, "release_leader", before[successor])
    assert proxied.writer.missing_rows() == []


def test_successor_keeps_a_lease_although_the_response_to_its_takeover_is_lost(
    proxied: ScenarioCluster, proxies: dict[str, TcpProxy]
) -> None:
    """TAKE-22"""
    leader, standbys = proxied.leader(), proxied.replicas()
    pass_through_failsafe_mode(proxied, proxies[leader.name])
    before = {member: last_record(member) for member in standbys}

    def is_recorded(kind: str) -> list[DemoMember]:
        return [m for m in standbys if journal_messages(m, kind, before[m])]

    for member in standbys:
        proxies[member.name].muted = "/kv/txn"
    proxied.cluster.kill(leader)
    proxied.wait("a lost response", lambda: bool(is_recorded("lease_unconfirmed")))
    for member in standbys:
        proxies[member.name].muted = None

    successor = proxied.wait_for_another_leader(leader)
    proxied.wait_for_commits()
    assert successor in is_recorded("take_over_leader")
    assert not is_recorded("release_leader")
    assert proxied.writer.missing_rows() == []


def test_successor_keeps_a_lease_that_is_handed_over_soon_after_failsafe_mode(
    proxied: ScenarioCluster, proxies: dict[str, TcpProxy]
) -> None:
    """P-FSAFE-14"""
    leader = proxied.leader()
    before = {member: last_record(member) for member in proxied.members}
    pass_through_failsafe_mode(proxied, proxies[leader.name])
    proxied.cluster.stop_daemon(leader)

    successor = proxied.wait_for_another_leader(leader)
    proxied.wait_for_commits()
    assert journal_messages(leader, "leader_handed_over", before[leader])
    assert not journal_messages(successor, "release_leader", before[successor])
    assert proxied.writer.missing_rows() == []


def test_list_reports_no_takeover_while_a_synchronous_standby_is_delayed(
    proxied: ScenarioCluster,
) -> None:
    standby = proxied.replicas()[0]

    def set_delay(delay: str) -> None:
        proxied.sql(standby, f"ALTER SYSTEM SET recovery_min_apply_delay = '{delay}'")
        proxied.sql(standby, "SELECT pg_reload_conf()")

    set_delay("1h")
    proxied.wait(
        "the reason in the list",
        lambda: (
            f"{standby.name} is not ready: recovery_min_apply_delay"
            in " ".join(proxied.ctl("list").split())
        ),
    )
    set_delay("0")
    wait_until_takeover_is_possible(proxied, proxied.leader())
    assert proxied.writer.missing_rows() == []


def test_list_names_the_query_that_prevents_a_takeover(proxied):
    leader, standby = proxied.leader(), proxied.replicas()[0]
    proxied.sql(standby, "ALTER SYSTEM SET max_standby_streaming_delay = -1")
    proxied.sql(standby, "SELECT pg_reload_conf()")
    proxied.sql(leader, "CREATE TABLE held ()")
    proxied.wait(
        "the table", lambda: proxied.sql(standby, "SELECT to_regclass('held')")[0][0]
    )
    reader = psycopg2.connect(proxied.cluster.connection_string_to(standby))
    with contextlib.closing(reader):
        reader.cursor().execute("TABLE held")
        proxied.sql(leader, "DROP TABLE held")
        proxied.sql(
            leader, "SELECT pg_logical_emit_message(true, '', repeat('x', 40 << 20))"
        )
        reason = f"is not ready: the query of process {reader.get_backend_pid()} blocks"
        proxied.wait(reason, lambda: reason in leader.log.read_text())
        proxied.wait(
            "the list", lambda: reason in " ".join(proxied.ctl("list").split())
        )
    wait_until_takeover_is_possible(proxied, leader)


def test_shorter_timeout_does_not_fence_a_healthy_primary(proxied):
    """TAKE-24: the last heartbeat can be older than the new timeout."""
    leader = proxied.leader()
    postmaster = postmaster_pid(leader)

    def change_timeout(seconds):
        before = last_record(leader)
        proxied.ctl(
            "edit-config", "--force", "-s", "ttl=240", "-s", f"takeover_after={seconds}"
        )

        def is_settled():
            assert not journal_messages(leader, "guard_fenced")
            judged = journal_messages(leader, "takeovers_judged", before)
            return bool(judged) and judged[-1]["data"].get("after") == seconds

        proxied.wait("the new timeout", is_settled)

    for _ in range(3):
        change_timeout(100)
        proxied.wait_for_commits(400)  # The first heartbeats follow each other quickly.
        change_timeout(2)
    assert postmaster_pid(leader) == postmaster
    assert proxied.writer.missing_rows() == []


INSERT_4_MB = "INSERT INTO bulk VALUES (repeat('x', 4 << 20))"


def last_view(member):
    return journal_messages(member, "cluster_observed", 0)[-1]["data"]["view"]


def leave_the_standbys_behind(cluster, proxies, statement):
    """Run `statement` without sending its WAL, and publish the leader's new position."""
    leader, standbys = cluster.leader(), cluster.replicas()
    cluster.sql(leader, "CREATE TABLE bulk (body text)")
    cluster.sql(leader, "ALTER TABLE bulk ALTER body SET STORAGE EXTERNAL")
    # Otherwise the leader may drop the standbys from `sync` before it publishes its position.
    proxies[leader.name].pause()
    stop_sending(leader)
    cluster.sql(leader, statement)
    [(lsn,)] = cluster.sql(leader, "SELECT (pg_current_wal_lsn() - '0/0')::bigint")
    with open_etcd(standbys[0]) as dcs:
        dcs.write_status(LeaderStatus(optime=lsn), False, deadline_in())
    cluster.wait(
        "that position in the status key",
        lambda: all(last_view(m)["status"]["optime"] >= lsn for m in standbys),
    )


def test_bulk_load_prevents_no_failover_in_the_sample_configuration(proxied, proxies):
    """TAKE-03"""
    leader = proxied.leader()
    limit = sample({})["bootstrap"]["dcs"]["maximum_lag_on_failover"]
    proxied.ctl("edit-config", "--force", "-s", f"maximum_lag_on_failover={limit}")
    proxied.wait(
        "that limit on every member",
        lambda: all(str(limit) in last_view(m)["config"] for m in proxied.members),
    )
    leave_the_standbys_behind(proxied, proxies, f"BEGIN; {INSERT_4_MB}; ROLLBACK")
    proxied.cluster.kill(leader)
    proxied.wait_for_another_leader(leader)

    proxies[leader.name].resume()
    proxied.heal()
    assert proxied.writer.missing_rows() == []


def test_standbys_beyond_maximum_lag_on_failover_wait_for_the_leader(proxied, proxies):
    """TAKE-03, TAKE-10"""
    leader, standbys = proxied.leader(), proxied.replicas()
    before = {member: last_record(member) for member in standbys}

    def is_recorded(kind):
        return any(journal_messages(m, kind, before[m]) for m in standbys)

    def output_of(program, command):
        file = standbys[0].configuration
        words = ["-c", file, command] if program == "regnalctl" else [command, file]
        path = Path(sys.executable).with_name(program)
        return subprocess.run(
            [path, *words], capture_output=True, text=True, check=False
        ).stdout

    leave_the_standbys_behind(
        proxied, proxies, f"SET synchronous_commit = local; {INSERT_4_MB}"
    )
    proxied.wait(
        "the lag in the member keys",
        lambda: (
            sum(bool(m.get("no_failover")) for m in last_view(standbys[0])["members"])
            == 2
        ),
    )
    listing = output_of("regnalctl", "list")
    assert "Takeover: not before the lease expires" in listing
    assert "its lag exceeds maximum_lag_on_failover" in listing
    assert "no replica is currently eligible" in output_of("regnal", "doctor")

    proxied.cluster.kill(leader)
    proxied.wait(
        "a takeover or the expiry of the lease",
        lambda: is_recorded("take_over_leader") or not last_view(standbys[0])["leader"],
    )
    assert is_recorded("takeover_declined")
    assert not is_recorded("take_over_leader")

    proxies[leader.name].resume()
    proxied.cluster.start(leader)
    proxied.wait_until_healthy()
    assert proxied.sql(proxied.leader(), "SELECT count(*) FROM bulk") == [(1,)]
    assert proxied.writer.missing_rows() == []
