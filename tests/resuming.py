"""Resume an interrupted or failed test run.

With `--resume FILE`, each test file whose selected tests have all passed is recorded in
FILE, and a later run skips it. The unit is the file, because the tests of a file may
share servers and depend on their order. Each failure is appended to FILE.failures at once,
because pytest prints it only at the end of a run that can take hours.
"""

import os
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--resume",
        type=Path,
        metavar="FILE",
        help="skip the test files listed in FILE, and add those that pass",
    )


def pytest_configure(config: pytest.Config) -> None:
    record = config.getoption("resume")
    if record is not None:
        config.pluginmanager.register(Resumption(record, config))


def _file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


class Resumption:
    def __init__(self, record: Path, config: pytest.Config) -> None:
        self._record = record
        self._is_worker = hasattr(config, "workerinput")
        # `make test-pg-versions` runs the same files on each PostgreSQL version.
        self._suffix = f" {os.environ.get('POSTGRES_BIN_DIR', '')}".rstrip()
        self._passed = set(record.read_text().splitlines() if record.exists() else ())
        self._remaining: Counter[str] = Counter()
        self._failed: set[str] = set()

    def pytest_collection_modifyitems(
        self, config: pytest.Config, items: list[pytest.Item]
    ) -> None:
        config.hook.pytest_deselected(items=list(filter(self._has_passed, items)))
        items[:] = [item for item in items if not self._has_passed(item)]

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._expect(item.nodeid for item in session.items)

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids: list[str]) -> None:
        self._expect(ids)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        file = _file_of(report.nodeid)
        if report.failed:
            self._failed.add(file)
        if report.failed and not self._is_worker:
            with Path(f"{self._record}.failures").open("a") as failures:
                failures.write(f"FAILED {report.nodeid}\n{report.longreprtext}\n\n")
        if report.when != "teardown" or self._is_worker:
            return
        self._remaining[file] -= 1
        if self._remaining[file] == 0 and file not in self._failed:
            with self._record.open("a") as record:
                record.write(f"{file}{self._suffix}\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        is_empty = session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED
        if is_empty and self._passed:
            session.exitstatus = pytest.ExitCode.OK

    def _has_passed(self, item: pytest.Item) -> bool:
        return _file_of(item.nodeid) + self._suffix in self._passed

    def _expect(self, node_ids: Iterable[str]) -> None:
        self._remaining = Counter(map(_file_of, node_ids))
