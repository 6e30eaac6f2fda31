"""Steps that the benchmarks of a lost host share. They work with Regnal and Patroni."""

import contextlib
import time

import psycopg2

from benchmarks.cluster import wait_for, wait_for_cycle
from regnal.demo.cluster import DemoMember
from tests.faults.lab import Lab
from tests.servers.members import synchronous_standbys


def make_primary(lab: Lab, target: DemoMember) -> None:
    """Switch over if necessary, and return when both standbys are synchronous."""
    scenario = lab.scenario

    def has_settled() -> bool:
        return lab.cluster.is_complete() and len(synchronous_standbys(scenario)) == 2

    scenario.wait("two synchronous standbys", has_settled)
    if (primary := scenario.leader()) is not target:
        scenario.ctl(
            "switchover",
            "--leader",
            primary.name,
            "--candidate",
            target.name,
            "--force",
        )
        scenario.wait("two synchronous standbys", has_settled)
    wait_for_cycle(target.log)


def lose_primary(lab: Lab, primary: DemoMember) -> tuple[float, float]:
    """Cut the host's power. Return that time, and the seconds until a standby commits.

    The sessions on the standbys are open beforehand, so no client's timeout is included.
    """
    with contextlib.ExitStack() as cleanup:
        cursors = []
        for standby in lab.scenario.replicas():
            session = psycopg2.connect(lab.cluster.connection_string_to(standby))
            cleanup.callback(session.close)
            session.autocommit = True
            cursors.append(session.cursor())
        wait_for_cycle(primary.log)
        lost_at = time.monotonic()
        lab.lose_host(primary)
        wait_for("a commit", 120, lambda: any(map(_commit, cursors)), pause=0.02)
        return lost_at, time.monotonic() - lost_at


def _commit(cursor: psycopg2.extensions.cursor) -> bool:
    """Commit a transaction that writes WAL, or return False if the server is a standby."""
    cursor.execute("SELECT pg_is_in_recovery()")
    if cursor.fetchall() == [(True,)]:
        return False
    cursor.execute("CREATE TABLE probe (); DROP TABLE probe")
    return True
