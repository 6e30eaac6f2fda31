"""Run the most severe faults in both modes. `python -m tests.faults.rounds` runs all."""

from pathlib import Path

import pytest

from tests.faults.fault_catalog import FAULTS, fault_by_name
from tests.faults.network import needs_namespaces
from tests.faults.rounds import FaultRun, format_round, running, schedule
from tests.servers.etcd import needs_etcd

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    needs_etcd,
]

SPLIT_BRAIN = (
    "daemon frozen",
    "host killed",
    "leader reached by clients only",
    "replies of DCS are lost",
)
"""Faults after which a second primary is most likely."""

ROWS_AT_RISK = {
    "partition": ("leader reached by clients only", "switchover, host killed"),
    "leader": ("daemon frozen", "host killed", "promotion, large checkpoint"),
    "dcs": ("replies of DCS are lost", "two DCS nodes stopped"),
    "standbys": ("sync standby stopped", "replicas restarted, host killed"),
}
"""Faults that can lose acknowledged rows or block all writes. Each group shares a cluster."""


PROCESSES_RUN = (
    "too many connections",
    "data directory given away",
    "replication dropped",
    "standby's link cut",
    "standby promoted by hand",
    "journals full, host killed",
)
"""Faults that only the record of the service, or its absence, reveals."""


def run_rounds(run: FaultRun, names: tuple[str, ...]) -> None:
    for name in names:
        done = run.run_round(fault_by_name(name))
        assert done.passed, format_round(done)


@pytest.mark.parametrize("group", ROWS_AT_RISK)
def test_nothing_acknowledged_is_lost_in_synchronous_mode(
    tmp_path: Path, group: str
) -> None:
    with running("sync", 1, tmp_path) as run:
        run_rounds(run, ROWS_AT_RISK[group])
        assert sum(one.lost for one in run.rounds) == 0


def test_no_split_brain_in_asynchronous_mode(tmp_path: Path) -> None:
    with running("async", 1, tmp_path) as run:
        run_rounds(run, SPLIT_BRAIN)


def test_regnal_reports_what_its_clients_experience(tmp_path: Path) -> None:
    with running("sync", 1, tmp_path) as run:
        run_rounds(run, PROCESSES_RUN)


def test_a_seed_gives_the_same_faults_each_time() -> None:
    first, second = schedule(7, FAULTS), schedule(7, FAULTS)
    names = [next(first).name for _ in range(3 * len(FAULTS))]
    assert names == [next(second).name for _ in names]
    assert sorted(names[: len(FAULTS)]) == sorted(fault.name for fault in FAULTS)
