"""Standbys whose disks cannot keep up with a bulk load."""

import contextlib
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from benchmarks.cluster import DEFAULT_TIMINGS
from tests.faults.lab import running_lab
from tests.faults.network import needs_namespaces
from tests.scenarios.test_takeover import let_standbys_take_over
from tests.servers.etcd import needs_etcd, needs_strace
from tests.servers.members import backends, synchronous_standbys
from tests.waiting import wait_for

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    needs_etcd,
    needs_strace,
]

BULK_LOAD = "CREATE TABLE big AS SELECT repeat('x', 900) FROM generate_series(1, 50000)"


@contextlib.contextmanager
def writing_slowly(standby):
    """Let the WAL receiver write about 4 MB per second."""
    (receiver,) = backends(standby, "walreceiver")
    command = ["strace", "-o", "/dev/null", "-p", str(receiver.pid)]
    command += ["-e", "trace=pwrite64", "-e", "inject=pwrite64:delay_exit=30000"]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as strace:
        assert b"attached" in strace.stderr.readline()
        try:
            yield
        finally:
            strace.terminate()


def test_standby_that_confirms_only_whole_segments_stays_synchronous():
    """A WAL receiver that always has more to write reports nothing until a segment is full."""
    cluster = running_lab(
        modify=let_standbys_take_over,
        synchronous=True,
        member_count=2,
        timings=DEFAULT_TIMINGS,
    )
    with cluster as lab, ThreadPoolExecutor() as pool:
        scenario = lab.scenario
        (standby,) = scenario.replicas()
        wait_for("a synchronous standby", lambda: synchronous_standbys(scenario))

        def has_ended():
            assert synchronous_standbys(scenario)
            return load.done()

        with writing_slowly(standby):
            load = pool.submit(scenario.sql, scenario.leader(), BULK_LOAD)
            wait_for("the bulk load", has_ended)
        load.result()
        assert synchronous_standbys(scenario)
