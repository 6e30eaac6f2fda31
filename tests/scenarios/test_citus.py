"""A coordinator and two workers on real Citus, under clients that check their transactions."""

import concurrent.futures
import contextlib
import os
import random
import shutil
import signal
import threading
import time

import psycopg2
import pytest
import yaml

from tests.contract.product import find_patroni
from tests.scenarios.journals import Replays
from tests.servers.citus import PASSWORD, Bank, CitusCluster, needs_citus, running_citus
from tests.servers.etcd import needs_etcd
from tests.servers.members import TIMEOUT, journal_messages, remove_from_dcs

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_citus, needs_etcd]

MOVE_SHARD = """
    SELECT citus_move_shard_placement(min(shardid), s.nodeid, t.nodeid, 'force_logical')
      FROM pg_dist_placement p JOIN pg_dist_node s USING (groupid), pg_dist_node t
     WHERE (s.groupid, s.noderole, t.groupid, t.noderole) = (1, 'primary', 2, 'primary')
     GROUP BY s.nodeid, t.nodeid"""

needs_patroni = pytest.mark.skipif(
    find_patroni() is None, reason="no Patroni is installed"
)

regnal_only = pytest.mark.parametrize(
    "patroni_groups", [()], ids=["regnal"], indirect=True
)


@pytest.fixture(
    scope="module",
    params=[
        pytest.param((), id="regnal"),
        pytest.param((0,), id="patroni-coordinator", marks=needs_patroni),
        pytest.param((1, 2), id="patroni-workers", marks=needs_patroni),
    ],
)
def patroni_groups(request):
    return request.param


@pytest.fixture(scope="module")
def shared(patroni_groups, request):
    failed_before = request.session.testsfailed
    with running_citus(patroni_groups=patroni_groups) as cluster, Bank(cluster) as bank:
        yield cluster, bank
        cluster.keep_files = request.session.testsfailed > failed_before
        members = [
            member
            for number, group in cluster.groups.items()
            if number not in patroni_groups
            for member in group.members
        ]
        Replays(members).assert_same()
        for member in members:
            assert PASSWORD[5:] not in member.log.read_text()


@pytest.fixture
def bank(shared):
    return shared[1]


@pytest.fixture
def cluster(shared):
    """The cluster. After the test it must recover with every transaction intact."""
    cluster, bank = shared
    yield cluster
    cluster.wait_until_healthy()
    bank.wait_for_commits()
    bank.check()


@pytest.mark.parametrize("action", ["switch_over", "restart"])
def test_planned_stop_of_a_worker_causes_no_write_error(cluster, bank, action):
    since = time.monotonic()
    getattr(cluster.groups[1], action)()
    bank.wait_for_commits()
    assert bank.errors_since(since) == []


@regnal_only
def test_hold_does_not_deadlock_with_transactions_on_many_shards(cluster):
    coordinator, stopping = cluster.coordinator, threading.Event()
    coordinator.sql("CREATE TABLE scattered (id int)")
    coordinator.sql(
        "SELECT create_distributed_table('scattered', 'id', shard_count => 32)"
    )

    def write(seed):
        generator = random.Random(seed)
        with contextlib.closing(coordinator.connect()) as connection:
            while not stopping.is_set():
                with connection, connection.cursor() as cursor:
                    for key in generator.sample(range(1000), 6):
                        cursor.execute("INSERT INTO scattered VALUES (%s)", [key])

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writers = [pool.submit(write, seed) for seed in range(3)]
        try:
            for _ in range(3):
                cluster.groups[1].restart()
                cluster.wait_until_healthy()
        finally:
            stopping.set()
    assert [writer.exception() for writer in writers] == [None] * 3
    cluster.wait("current metadata", cluster.is_synchronized)
    coordinator.sql("DROP TABLE scattered")


@pytest.mark.parametrize("action", ["switch_over", "restart"])
def test_planned_stop_of_the_coordinator_loses_nothing(cluster, bank, action):
    getattr(cluster.coordinator, action)()
    bank.wait_for_commits()


@regnal_only
@pytest.mark.parametrize("number", [0, 1])
def test_restart_does_not_complete_a_commit_that_no_standby_has_confirmed(
    cluster, number
):
    origin, other = cluster.groups[number], cluster.groups[2]
    cluster.coordinator.sql("CREATE TABLE rate AS SELECT 0 AS value")
    cluster.coordinator.sql("SELECT create_reference_table('rate')")
    ((receiver,),) = origin.sql(
        "SELECT pid FROM pg_stat_wal_receiver", member=origin.standby()
    )
    read = "SELECT value FROM rate"
    with (
        contextlib.closing(origin.connect()) as connection,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        connection.cursor().execute("UPDATE rate SET value = 1")
        backend = connection.info.backend_pid
        waiting = (
            "SELECT 1 FROM pg_stat_activity WHERE pid = %s AND wait_event = 'SyncRep'"
        )
        os.kill(receiver, signal.SIGSTOP)
        try:
            commit = pool.submit(connection.commit)
            cluster.wait("a waiting commit", lambda: origin.sql(waiting, backend))
            # The suspended WAL receiver delays the rest of the shutdown.
            restart = threading.Thread(target=origin.restart)
            restart.start()
            assert commit.exception(timeout=TIMEOUT)
            seen = other.sql(read)
        finally:
            os.kill(receiver, signal.SIGCONT)
    restart.join()
    cluster.wait(
        "the recovery",
        lambda: all(g.sql(read) == [(1,)] for g in cluster.groups.values()),
    )
    cluster.wait_until_healthy()
    cluster.coordinator.sql("DROP TABLE rate")
    assert seen == [(0,)]


@pytest.mark.parametrize("number", [2, 0])
def test_writes_resume_while_a_primarys_host_is_lost(
    cluster, bank, patroni_groups, number
):
    """P-CITUS-04: A Patroni coordinator would wait for hanging connections."""
    with cluster.groups[number].losing_primary(hangs=0 not in patroni_groups):
        bank.wait_for_commits(100)
        bank.check()


def test_shard_move_during_a_failover_loses_nothing(cluster, bank, patroni_groups):
    sql = cluster.coordinator.sql
    source, target = cluster.groups[1], cluster.groups[2]
    slots = "SELECT 1 FROM pg_replication_slots WHERE slot_name ~ '^citus_shard_move'"
    # The move cannot finish creating its slot while an older transaction is open.
    with (
        contextlib.closing(source.connect()) as blocker,
        concurrent.futures.ThreadPoolExecutor() as pool,
    ):
        blocker.cursor().execute("SELECT pg_current_xact_id()")
        moving = pool.submit(sql, MOVE_SHARD)
        cluster.wait("the slot of the move", lambda: source.sql(slots))
        with source.losing_primary(hangs=0 not in patroni_groups):
            assert isinstance(moving.exception(), psycopg2.Error)
            bank.wait_for_commits()
    cluster.wait_until_healthy()
    bank.check()
    count = "SELECT count(*) FROM pg_dist_placement WHERE groupid = 2"
    ((before,),) = sql(count)
    sql(MOVE_SHARD)
    assert sql(count) == [(before + 1,)]
    assert target.sql("SELECT 1 FROM pg_subscription") == []


@regnal_only
def test_move_that_subscribes_to_a_former_primary_is_canceled(cluster, bank):
    """A disabled subscription keeps the move in the phase in which it polls only its target."""
    source, target = cluster.groups[1], cluster.groups[2]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        moving = pool.submit(cluster.coordinator.sql, MOVE_SHARD)
        enabled = "SELECT subname FROM pg_subscription WHERE subenabled"
        while not (found := target.sql(enabled)):
            assert not moving.done()
        target.sql(f"ALTER SUBSCRIPTION {found[0][0]} DISABLE")
        source.switch_over()
        assert "canceling statement" in str(moving.exception(timeout=TIMEOUT))


@regnal_only
def test_row_locks_of_a_lost_coordinator_are_released(cluster, bank):
    """P-CITUS-04: The workers cannot tell that their client is gone."""
    with contextlib.closing(cluster.coordinator.connect()) as connection:
        connection.cursor().execute("UPDATE account SET balance = balance + 1")
        with cluster.coordinator.losing_primary():
            bank.wait_for_commits(100)


@regnal_only
def test_lost_coordinator_leaves_no_lock_on_a_reference_table(cluster):
    """P-CITUS-04: The second writer waits before it has a transaction ID."""
    coordinator, update = cluster.coordinator, "UPDATE rate SET value = 1 WHERE id = %s"
    coordinator.sql(
        "CREATE TABLE rate AS SELECT n AS id, 0 AS value FROM generate_series(1, 2) n"
    )
    coordinator.sql("SELECT create_reference_table('rate')")
    waiting = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
    with (
        contextlib.closing(coordinator.connect()) as first,
        contextlib.closing(coordinator.connect()) as second,
        concurrent.futures.ThreadPoolExecutor(1) as pool,
    ):
        first.cursor().execute(update, [1])
        pool.submit(second.cursor().execute, update, [2])
        cluster.wait(
            "a waiting writer",
            lambda: any(g.sql(waiting) for g in cluster.groups.values()),
        )
        with coordinator.losing_primary():
            cluster.wait(
                "an update",
                lambda: coordinator.sql(
                    f"SET statement_timeout = '2s'; {update} RETURNING id", 1
                ),
            )
    cluster.wait_until_healthy()
    coordinator.sql("DROP TABLE rate")


@regnal_only
def test_worker_stops_while_another_group_hangs(cluster):
    worker, hung = cluster.groups[1], cluster.groups[2]
    primary, is_waiting = worker.primary(), "wait_event_type = 'Extension'"
    try:
        for member in hung.members:
            hung.freeze(member)
        # The deadlock detection of the maintenance daemon queries every node.
        cluster.wait(
            "a maintenance daemon that waits for the group",
            lambda: worker.sql(
                f"SELECT 1 FROM pg_stat_activity WHERE {is_waiting} AND application_name ="
                " 'Citus Maintenance Daemon' AND xact_start < now() - interval '3 s'"
            ),
        )
        logged = len(primary.log.read_text())
        worker.restart()
        assert "to other servers before the stop" in primary.log.read_text()[logged:]
    finally:
        for member in hung.members:
            hung.kill(member)
        for member in hung.members:
            hung.start(member)


def test_idle_writer_is_terminated_without_a_free_background_worker():
    def limit_workers(_, document):
        parameters = document["bootstrap"]["dcs"]["postgresql"]["parameters"]
        parameters["max_worker_processes"] = (
            2  # the launcher and the maintenance daemon
        )

    with running_citus(groups=(0, 1), amend=limit_workers) as cluster:
        sql = cluster.coordinator.sql
        sql("CREATE TABLE item (id int)")
        sql("SELECT create_distributed_table('item', 'id')")
        worker = cluster.groups[1]
        address = (1, "primary", worker.standby().host, worker.standby().postgres_port)
        with contextlib.closing(cluster.coordinator.connect()) as connection:
            connection.cursor().execute("INSERT INTO item VALUES (1)")
            with worker.losing_primary(hangs=False):
                cluster.wait("the new address", lambda: address in cluster.rows())
        log = cluster.coordinator.primary().log.read_text()
        assert "could not start background worker" in log


@regnal_only
def test_row_locks_of_a_lost_worker_on_the_coordinator_are_released(cluster):
    sql, update = cluster.coordinator.sql, "UPDATE rate SET value = value + 1"
    sql("CREATE TABLE rate AS SELECT 0 AS value")
    sql("SELECT create_reference_table('rate')")
    worker = cluster.groups[1]
    address = (1, "primary", worker.standby().host, worker.standby().postgres_port)
    with contextlib.closing(worker.connect()) as connection:
        connection.cursor().execute(update)
        with worker.losing_primary():
            # An earlier write would wait for the lost host, and be terminated for the change.
            cluster.wait("the new address", lambda: address in cluster.rows())
            sql(f"SET statement_timeout = '30s'; {update}")
    assert sql("SELECT value FROM rate") == [(1,)]
    cluster.wait_until_healthy()
    sql("DROP TABLE rate")


@regnal_only
def test_switchover_works_with_nontransactional_metadata_sync(cluster):
    sql = cluster.coordinator.sql
    sql("ALTER SYSTEM SET citus.metadata_sync_mode = nontransactional")
    try:
        sql("SELECT pg_reload_conf()")
        cluster.groups[1].switch_over()
        cluster.wait_until_healthy()
    finally:
        sql("ALTER SYSTEM RESET citus.metadata_sync_mode")
        sql("SELECT pg_reload_conf()")


@regnal_only
def test_commit_record_is_kept_while_a_standby_has_the_address_of_a_primary(cluster):
    """P-CITUS-06: The standby does not list the prepared transaction."""
    coordinator, worker = cluster.coordinator, cluster.groups[2]
    assert coordinator.sql("SHOW citus.recover_2pc_interval") == [("-1",)]
    gid = "citus_0_1_0_0"
    recorded = f"SELECT groupid FROM pg_dist_transaction WHERE gid = '{gid}'"
    coordinator.sql("INSERT INTO pg_dist_transaction VALUES (1, %s), (2, %s)", gid, gid)
    with recovered_with_wrong_address(cluster, 2, worker.standby()):
        assert coordinator.sql(recorded) == [(2,)]
        assert coordinator.sql("SELECT poolinfo FROM pg_dist_poolinfo") == [
            (f"port={worker.standby().postgres_port}",)
        ]
    cluster.wait("the deletion of the record", lambda: not coordinator.sql(recorded))


@regnal_only
def test_committed_transaction_survives_a_recovery_at_another_groups_address(cluster):
    """P-CITUS-06: Citus looks for the record under the row's group."""
    coordinator, worker, gid = cluster.coordinator, cluster.groups[2], "citus_0_2_0_0"
    coordinator.sql("INSERT INTO pg_dist_transaction VALUES (2, %s)", gid)
    worker.sql(f"BEGIN; CREATE TABLE committed (); PREPARE TRANSACTION '{gid}'")
    with recovered_with_wrong_address(cluster, 1, worker.primary()):
        assert worker.sql("SELECT to_regclass('committed') IS NOT NULL") == [(True,)]
    worker.sql("DROP TABLE committed")


@regnal_only
def test_commit_record_is_kept_while_a_worker_lacks_the_shards_of_its_group(cluster):
    """P-CITUS-06: A group that was bootstrapped again has no shards."""
    coordinator, worker = cluster.coordinator, cluster.groups[2]
    coordinator.sql("CREATE TABLE sharded (id int)")
    coordinator.sql(
        "SELECT create_distributed_table('sharded', 'id', shard_count => 2)"
    )
    ((shard,),) = coordinator.sql(
        "SELECT shard_name(logicalrelid, shardid) FROM pg_dist_placement"
        " JOIN pg_dist_shard USING (shardid) WHERE groupid = 2 ORDER BY placementid LIMIT 1"
    )
    rename = (
        "SET citus.enable_manual_changes_to_shards = on; ALTER TABLE {} RENAME TO {}"
    )
    recorded = "SELECT 1 FROM pg_dist_transaction WHERE gid = 'citus_0_3_0_0'"
    worker.sql(rename.format(shard, "hidden"))
    try:
        coordinator.sql("INSERT INTO pg_dist_transaction VALUES (2, 'citus_0_3_0_0')")
        request_recovery(cluster)
        cluster.wait("the report", lambda: "lacks shard" in str(coordinator.problems()))
        assert coordinator.sql(recorded)
    finally:
        worker.sql(rename.format("hidden", shard))
    request_recovery(cluster)
    cluster.wait("the deletion of the record", lambda: not coordinator.sql(recorded))
    coordinator.sql("DROP TABLE sharded")


@regnal_only
def test_recovery_by_citus_itself_is_reported(cluster):
    worker, name = cluster.groups[1], "citus.recover_2pc_interval"
    for change, is_reported in ((f"SET {name} = '1h'", True), (f"RESET {name}", False)):
        worker.sql(f"ALTER SYSTEM {change}")
        worker.sql("SELECT pg_reload_conf()")
        cluster.wait(
            "the report",
            lambda wanted=is_reported: (name in str(worker.problems())) == wanted,
        )


def request_recovery(cluster):
    notice = {
        "type": "after_promote",
        "group": 1,
        "leader": cluster.groups[1].primary().name,
        "timeout": 1,
        "cooldown": 1,
    }
    cluster.coordinator.post(cluster.coordinator.primary(), "citus", notice)


@contextlib.contextmanager
def recovered_with_wrong_address(cluster, group, member):
    """Run the coordinator's recovery while the row of a group leads to `member`, and again
    after the block, when it no longer does.
    """
    coordinator = cluster.coordinator
    # Unlike a change of pg_dist_node, this redirection is not corrected by the daemon.
    coordinator.sql(
        "INSERT INTO pg_dist_poolinfo SELECT nodeid, %s FROM pg_dist_node"
        " WHERE groupid = %s AND noderole = 'primary'",
        f"port={member.postgres_port}",
        group,
    )
    leader = coordinator.primary()

    def recoveries():
        return str(journal_messages(leader, "run_citus_statements")).count("'recover'")

    try:
        before = recoveries()
        request_recovery(cluster)
        cluster.wait("a completed recovery", lambda: recoveries() >= before + 2)
        yield
    finally:
        coordinator.sql("DELETE FROM pg_dist_poolinfo")
    request_recovery(cluster)


@regnal_only
def test_prepared_transactions_of_a_worker_and_of_another_database_are_resolved(
    cluster,
):
    """P-CITUS-06: Citus's own recovery, which would do this, is off."""
    worker = cluster.groups[1]
    worker.sql("BEGIN; PREPARE TRANSACTION 'citus_1_1_0_0'")
    worker.sql("CREATE DATABASE other")
    dsn = worker.connection_string_to(worker.primary()).replace(
        f"password={PASSWORD}", ""
    )
    with contextlib.closing(
        psycopg2.connect(dsn, dbname="other", password=PASSWORD)
    ) as other:
        other.autocommit = True
        other.cursor().execute("CREATE EXTENSION citus")
        member = worker.primary()
        other.cursor().execute(
            "SELECT citus_set_coordinator_host(%s, %s)",
            [member.host, member.postgres_port],
        )
        other.cursor().execute("BEGIN; PREPARE TRANSACTION 'citus_0_1_0_1'")
    left = "SELECT gid FROM pg_prepared_xacts WHERE gid ~ '_1_0_[01]$'"
    cluster.wait("the routine recovery", lambda: not worker.sql(left))
    worker.sql("DROP DATABASE other WITH (FORCE)")


@regnal_only
def test_open_transaction_is_terminated_after_the_cooldown(cluster):
    with contextlib.closing(cluster.coordinator.connect()) as idle:
        idle.cursor().execute(
            "INSERT INTO ledger SELECT 'open' || n FROM generate_series(1, 50) n"
        )
        cluster.groups[2].switch_over()
        with pytest.raises(psycopg2.OperationalError):
            idle.commit()


@regnal_only
def test_transaction_on_another_worker_survives_a_change_of_primary(cluster):
    """Only the transactions of a former coordinator are orphans."""
    leader = cluster.coordinator.primary()
    ((key,),) = cluster.coordinator.sql(
        "SELECT min(key) FROM generate_series(1, 99) AS n, concat('kept', n) AS key"
        " JOIN pg_dist_placement ON shardid = get_shard_id_for_distribution_column('ledger', key)"
        " WHERE groupid = 2"
    )

    def recoveries():
        return str(journal_messages(leader, "run_citus_statements")).count("recover")

    with contextlib.closing(cluster.coordinator.connect()) as connection:
        connection.cursor().execute("INSERT INTO ledger VALUES (%s)", [key])
        before = recoveries()
        cluster.groups[1].switch_over()
        cluster.wait("a completed recovery", lambda: recoveries() >= before + 2)
        connection.commit()


@regnal_only
@pytest.mark.parametrize("daemon_hangs", [False, True])
def test_hold_ends_at_its_deadline_if_no_other_notice_follows(
    cluster, bank, daemon_hangs
):
    coordinator, leader = cluster.coordinator, cluster.coordinator.primary()
    holds = len(journal_messages(leader, "citus_hold_ended"))
    sender = cluster.groups[1].primary().name
    notice = {
        "type": "before_demote",
        "group": 1,
        "leader": sender,
        "timeout": 2,
        "cooldown": 1,
    }
    assert coordinator.post(leader, "mpp", notice) == "OK"
    waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'advisory'"
    with contextlib.ExitStack() as cleanup:
        if daemon_hangs:
            coordinator.signal_daemon(leader, signal.SIGSTOP)
            cleanup.callback(coordinator.signal_daemon, leader, signal.SIGCONT)
        cluster.wait("held writes", lambda: coordinator.sql(waiting))
        bank.wait_for_commits()
    cluster.wait(
        "the end of the hold",
        lambda: len(journal_messages(leader, "citus_hold_ended")) > holds,
    )


@regnal_only
def test_changed_password_reaches_pg_dist_authinfo_in_every_group(cluster, bank):

    def configure(password):
        for group in cluster.groups.values():
            for member in group.members:
                document = yaml.safe_load(member.configuration.read_text())
                document["postgresql"]["authentication"]["superuser"]["password"] = (
                    password
                )
                group.configure(member, document)
                group.signal_daemon(member, signal.SIGHUP)

    def stored():
        query = "SELECT authinfo FROM pg_dist_authinfo"
        return {
            text for group in cluster.groups.values() for (text,) in group.sql(query)
        }

    before = stored()
    configure("second")
    for group in cluster.groups.values():
        cluster.wait(
            "a report", lambda group=group: "another password" in str(group.problems())
        )
    assert stored() == before
    for password, expected in (("second", {"password=second"}), (PASSWORD, before)):
        cluster.coordinator.sql("ALTER ROLE postgres PASSWORD %s", password)
        configure(password)
        cluster.set_password(password)
        cluster.wait("the new password", lambda expected=expected: stored() == expected)
        bank.wait_for_commits()
    cluster.wait(
        "no problems",
        lambda: not any(group.problems() for group in cluster.groups.values()),
    )


@needs_patroni
@regnal_only
@pytest.mark.parametrize("number", [1, 0])
def test_group_migrates_to_patroni_and_back(cluster, bank, number):
    group = cluster.groups[number]
    for _ in range(4):
        group.change_product(group.standby())
        cluster.wait_until_healthy()
        since = time.monotonic()
        group.switch_over()
        bank.wait_for_commits()
        assert number == 0 or bank.errors_since(since) == []
        cluster.wait_until_healthy()


@regnal_only
def test_copy_of_the_coordinator_leaves_the_workers_alone(cluster):
    source = cluster.coordinator.primary()

    def copy_coordinator(_, document):
        document["namespace"] = "/copy/"
        document["bootstrap"]["dcs"]["standby_cluster"] = {
            "host": source.host,
            "port": source.postgres_port,
        }

    other = CitusCluster(cluster.directory / "copy", cluster.etcd)
    copy = other.add_group(0, size=1, amend=copy_coordinator)
    (member,) = copy.members
    try:
        other.wait("the copy", lambda: copy.status(member, "standby-leader") == 200)
        copy.ctl("promote-cluster", "--group", "0", "--force").check_returncode()
        other.wait(
            "the rejection",
            lambda: any("data are a copy" in one for one in copy.problems()),
        )
        rows = other.rows()
        assert rows == cluster.rows()
        with cluster.coordinator.losing_primary(hangs=False):
            pass
        cluster.wait_until_healthy()
        assert other.rows() == rows
    finally:
        copy.kill(member)


@pytest.mark.parametrize("number", [0, 1])
def test_former_primary_in_another_scope_leaves_the_cluster_alone(number):
    with running_citus(groups=(0, 1)) as cluster:
        group, other = cluster.groups[number], cluster.groups[1 - number]
        member, remaining = group.primary(), group.standby()
        assert group.stop_daemon(member) == 0
        group.lost = member
        cluster.wait("a primary", lambda: group.status(remaining, "primary") == 200)
        cluster.wait(
            "the removal of the member",
            lambda: len(cluster.rows()) == 3 and cluster.is_synchronized(),
        )
        # Without its daemon, the group does not resolve the transaction itself.
        group.ctl("pause", "--wait", "--group", str(number)).check_returncode()
        assert group.stop_daemon(remaining) == 0
        gid, nodes = f"citus_{number}_1_0_0", "SELECT * FROM pg_dist_node ORDER BY 1"
        other.sql(f"BEGIN; PREPARE TRANSACTION '{gid}'")
        rows = other.sql(nodes)
        document = yaml.safe_load(member.configuration.read_text())
        group.configure(member, document | {"scope": "mistyped"})
        group.start(member)
        cluster.wait(
            "the rejection", lambda: "data are a copy" in member.log.read_text()
        )
        assert other.sql("SELECT gid FROM pg_prepared_xacts") == [(gid,)]
        assert other.sql(nodes) == rows


def test_empty_coordinator_does_not_add_a_worker_with_shards():
    with running_citus(groups=(0, 1)) as cluster:
        coordinator, worker = cluster.coordinator, cluster.groups[1]
        coordinator.sql("CREATE SCHEMA tenant; CREATE TABLE tenant.item (id int)")
        coordinator.sql("SELECT citus_schema_distribute('tenant')")
        for member in (coordinator.standby(), coordinator.primary()):
            assert coordinator.stop_daemon(member) == 0
            shutil.rmtree(member.data)
        remove_from_dcs(member, "--group", "0")
        coordinator.start(member)
        cluster.wait(
            "the rejection",
            lambda: any("does not know" in one for one in coordinator.problems()),
        )
        coordinator.sql("CREATE TABLE country (id int)")
        coordinator.sql("SELECT create_reference_table('country')")
        attempts = len(journal_messages(member, "citus_failed"))
        cluster.wait(
            "another attempt",
            lambda: len(journal_messages(member, "citus_failed")) > attempts + 1,
        )
        assert worker.sql("SELECT logicalrelid::text FROM pg_dist_partition") == [
            ("tenant.item",)
        ]


def make_strict(_, document):
    document["bootstrap"]["dcs"]["synchronous_mode_strict"] = True


def test_failover_is_followed_while_another_worker_cannot_commit():
    """The first change starts a synchronization of the metadata, which waits for that worker."""
    with running_citus(amend=make_strict) as cluster:
        blocked, worker = cluster.groups[1], cluster.groups[2]

        def is_followed():
            primary = worker.primary()
            return (2, "primary", primary.host, primary.postgres_port) in cluster.rows()

        blocked.kill(blocked.standby())
        worker.switch_over()
        cluster.wait("the first change", lambda: is_followed() and worker.is_complete())
        waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        cluster.wait("the synchronization", lambda: blocked.sql(waiting))
        with worker.losing_primary(hangs=False):
            cluster.wait("the second change", is_followed)


def test_worker_is_added_once_it_can_commit_and_after_a_canceled_attempt():
    with running_citus(groups=(0,)) as cluster:
        coordinator = cluster.coordinator
        coordinator.sql("CREATE TABLE country (id int)")
        coordinator.sql("SELECT create_reference_table('country')")
        daemon = coordinator.primary()
        coordinator.ctl("pause", "--group", "0", "--wait").check_returncode()
        assert coordinator.stop_daemon(daemon) == 0
        worker = cluster.add_group(1, amend=make_strict)
        cluster.wait("the group", worker.is_complete)
        worker.sql(
            "BEGIN; UPDATE pg_dist_local_group SET groupid = 1;"
            " PREPARE TRANSACTION 'citus_0_77_77_0'"
        )
        worker.sql(
            "CREATE TABLE country (id int); CREATE TABLE child () INHERITS (country);"
            " INSERT INTO child VALUES (1)"
        )
        # A coordinator that is lost during the addition leaves its transaction open.
        orphan = worker.connect()
        orphan.cursor().execute(
            "SET application_name = 'citus_internal gpid=10000000077';"
            " LOCK pg_dist_node IN ROW EXCLUSIVE MODE; LOCK pg_dist_object IN SHARE MODE"
        )
        standby = worker.standby()
        assert worker.stop_daemon(standby) == 0
        coordinator.start(daemon)
        coordinator.ctl("resume", "--group", "0", "--wait").check_returncode()
        cluster.wait(
            "the rejection",
            lambda: any(
                "its own tables public.country" in one for one in coordinator.problems()
            ),
        )
        worker.sql("SET synchronous_commit = local; ALTER TABLE country RENAME TO kept")
        cluster.wait(
            "the reason",
            lambda: any(
                "wait for a synchronous" in one for one in coordinator.problems()
            ),
        )
        coordinator.sql("SET lock_timeout = '5s'; INSERT INTO country VALUES (1)")
        worker.start(standby)
        cluster.wait_until_healthy()
        assert cluster.prepared_transactions() == []


@regnal_only
def test_worker_with_a_wrong_group_number_changes_no_row(cluster):
    """The group has no members left in the DCS that would claim the address."""
    group = cluster.groups[2]
    primary, standby = group.primary(), group.standby()

    def start_in_group(number):
        document = yaml.safe_load(primary.configuration.read_text())
        document["citus"]["group"] = number
        group.configure(primary, document)
        group.start(primary)

    assert group.stop_daemon(standby) == 0
    cluster.wait("the removal of the secondary", lambda: len(cluster.rows()) == 5)
    rows = cluster.rows()
    assert group.stop_daemon(primary) == 0
    start_in_group(9)
    cluster.wait(
        "the rejection",
        lambda: any(
            "belong to group 2; correct its citus.group" in problem
            for problem in cluster.coordinator.problems()
        ),
    )
    assert cluster.rows() == rows
    assert group.stop_daemon(primary) == 0
    start_in_group(2)
    group.start(standby)


def test_new_worker_is_added_and_takes_shards(cluster, bank, patroni_groups):
    """P-CITUS-02: This is the last test, because the group stays."""
    cluster.add_group(3, size=1)
    cluster.wait_until_healthy()
    cluster.coordinator.sql(
        "SELECT rebalance_table_shards(shard_transfer_mode => 'block_writes')"
    )
    assert cluster.coordinator.sql("SELECT 1 FROM pg_dist_placement WHERE groupid = 3")
    if 0 not in patroni_groups:
        assert cluster.coordinator.sql("SELECT nextval('pg_dist_groupid_seq')") == [
            (4,)
        ]
