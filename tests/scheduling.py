"""Distribute the tests to the workers so that all cores stay busy until the end.

Tests on real servers spend much of their time waiting, and the others only compute. The queue
has the first kind at its front and the second at its back. One worker takes files from the back
and all others from the front, so both kinds run together, and the short files come last. With
three workers, two clusters thus run at a time.
"""

import contextlib
import importlib

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadFileScheduling
from xdist.workermanage import WorkerController

CLUSTER_TESTS = (
    "tests/scenarios/test_",
    "tests/faults/",
    "tests/contract/",
    "tests/applications/",
)
"""Path prefixes of the tests that run whole clusters. They start first."""

CONTRACT_TESTS = ("tests/contract/",)
"""Tests that share two small clusters."""

DCS_TESTS = tuple(
    f"tests/bridges/dcs/test_{name}.py"
    for name in ("bridge", "conformance", "groups", "readers")
)
"""Tests that share the servers of every DCS. Kubernetes is slow to start."""

GROUPS = (CONTRACT_TESTS, DCS_TESTS)
"""Files that one worker runs in sequence."""

INDEPENDENT_TESTS = (
    "tests/mutations/test_mutants.py",
    "tests/oracle/test_reports.py",
    "tests/model_checker/test_scenarios.py",
    "tests/scenarios/test_upgrade_checks.py",
    "tests/scenarios/test_upgrade_failures.py",
)
"""Long files whose tests share nothing, so that any worker can run each of them."""


def work_unit_of(node_id: str) -> str:
    """Return the test's group, or else its file, so that a module's servers start once."""
    if node_id.startswith(INDEPENDENT_TESTS):
        return node_id
    group = next((one for one in GROUPS if node_id.startswith(one)), None)
    return group[0] if group else node_id.partition("::")[0]


class TwoEndedScheduling(LoadFileScheduling):
    def _split_scope(self, nodeid: str) -> str:
        return work_unit_of(nodeid)

    def _assign_work_unit(self, node: WorkerController) -> None:
        if node is self.nodes[-1]:
            self.workqueue.move_to_end(next(reversed(self.workqueue)), last=False)
        super()._assign_work_unit(node)


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(
    config: pytest.Config, log: Producer
) -> TwoEndedScheduling:
    config.option.loadscopereorder = False
    return TwoEndedScheduling(config, log)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Sort the clusters first, then the other files with servers, and the heavy files last."""
    with_servers, heavy = (
        {work_unit_of(one.nodeid) for one in items if one.get_closest_marker(marker)}
        for marker in ("server", "heavy")
    )

    def rank(item: pytest.Item) -> tuple[int, int]:
        unit = work_unit_of(item.nodeid)
        if unit in with_servers:
            return 0, not unit.startswith((*CLUSTER_TESTS, *DCS_TESTS))
        return 1, unit in heavy

    items.sort(key=rank)


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session: pytest.Session) -> None:
    """Import this worker's share of the test modules first.

    In a new checkout, the other workers then find their bytecode, instead of compiling the
    same modules at the same time.
    """
    config = session.config
    if not hasattr(config, "workerinput") or config.args != config.getini("testpaths"):
        return
    files = sorted((config.rootpath / "tests").rglob("test_*.py"))
    worker, count = config.workerinput["workerid"], config.workerinput["workercount"]
    for file in files[int(worker.removeprefix("gw")) % count :: count]:
        name = ".".join(file.relative_to(config.rootpath).with_suffix("").parts)
        # The collection imports the module again, and reports the error.
        with contextlib.suppress(Exception, pytest.skip.Exception):
            importlib.import_module(name)
