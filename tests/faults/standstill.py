"""Faults in which somebody waits for what does not come, or knows less than it did.

A server that neither works nor ends, an archive without an answer, a query that holds up
replay, members that have just been started, a store that has forgotten.
"""

import contextlib
import os
import signal

import psutil
import psycopg2

from regnal.demo.cluster import Member
from tests.faults.arena import Arena
from tests.faults.lab import wait_a_little
from tests.servers.members import postmaster_pid

SLOW_WAY = 3.0
"""Seconds that each word to the store and each of its answers is late."""

HUNG = "archive-hangs"
"""While the directory of a member has this file, its archive does not answer."""

MUCH_WAL = """
    SELECT pg_logical_emit_message(true, 'x', repeat('x', 1000000))
    FROM generate_series(1, 60)
"""


def restore_command(member: Member) -> str:
    """An archive that has nothing, and sometimes does not even say so."""
    return f"while test -e {member.directory / HUNG}; do sleep 0.2; done; false"


def slow_way_of_leader(arena: Arena) -> None:
    """The others reach the store as ever."""
    host = arena.lab.hosts[arena.leader().name]
    arena.lab.etcd.delay(SLOW_WAY, host.address)


def freeze_postgres(arena: Arena) -> None:
    """Every process of the server stands still, and its daemon works."""
    postmaster = psutil.Process(postmaster_pid(arena.leader()))
    for process in (postmaster, *postmaster.children(recursive=True)):
        with contextlib.suppress(psutil.NoSuchProcess):
            process.suspend()


def hang_archive_and_kill_host(arena: Arena) -> None:
    leader = arena.leader()
    for standby in arena.replicas():
        file = standby.directory / HUNG
        file.touch()
        arena.endings.append(file.unlink)
    arena.lab.lose_host(leader)


def hold_up_replay_and_kill_host(arena: Arena) -> None:
    """Somebody reads what has been dropped, on each standby."""
    leader = arena.leader()
    sql = arena.lab.stage.sql
    sql(leader, "CREATE TABLE IF NOT EXISTS regnal_report (id int)")
    for standby in arena.replicas():
        connection = psycopg2.connect(arena.lab.cluster.connection_string_to(standby))
        arena.endings.append(connection.close)
        with connection.cursor() as cursor:
            cursor.execute("SELECT count(*) FROM regnal_report")
    sql(leader, "DROP TABLE regnal_report")
    wait_a_little(arena.chance.uniform(1, 4))
    arena.lab.lose_host(leader)


def restart_standbys_and_kill_host(arena: Arena) -> None:
    """They have everything on their disks, and have not read it yet."""
    leader = arena.leader()
    arena.lab.stage.sql(leader, MUCH_WAL)
    for standby in arena.replicas():
        os.kill(postmaster_pid(standby), signal.SIGKILL)
    wait_a_little(arena.chance.uniform(0, 3))
    arena.lab.lose_host(leader)


def empty_store(arena: Arena) -> None:
    arena.lab.etcd.lose_data()


def restore_store(arena: Arena) -> None:
    """As it was before the last switchover."""
    arena.lab.etcd.back_up()
    former = arena.leader()
    arena.switch_over()
    arena.lab.stage.wait_for_another_leader(former)
    arena.lab.stage.wait("a complete cluster", arena.lab.cluster.is_complete)
    wait_a_little(arena.chance.uniform(2, 6))
    arena.lab.etcd.put_back()
