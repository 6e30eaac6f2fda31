"""With `--no-unexpected-skips`, a test fails if it is skipped for a reason that is not listed.

CI and the release suite install everything that the tests need, so any other skip means that a
test has silently stopped running.
"""

from collections.abc import Generator

import pytest

EXPECTED = (
    "the Citus extension is not installed",
    # The case does not apply to this DCS, user or command.
    "this DCS ",
    "no pod can have this name",
    "the member key exists as long as its pod",
    "root bypasses permission checks",
    "intentional difference, covered by another test",
    # The release suite runs these cases on versions 18 and 12.
    "applies from PostgreSQL ",
    "applies up to PostgreSQL ",
    "a prerelease of PostgreSQL ",
    # Debian's build has it, but most of conda-forge's do not.
    "this build of PostgreSQL has no ICU",
)
"""The beginnings of the accepted reasons."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--no-unexpected-skips",
        action="store_true",
        help="fail a test that is skipped for a reason not listed in tests/skips.py",
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("no_unexpected_skips"):
        config.pluginmanager.register(SkipCheck())


class SkipCheck:
    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, object]:
        return _fail_if_unexpected((yield))

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(
        self,
    ) -> Generator[None, pytest.CollectReport, object]:
        return _fail_if_unexpected((yield))


def _fail_if_unexpected(report: pytest.TestReport | pytest.CollectReport) -> object:
    if report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2].removeprefix("Skipped: ")
        if not reason.startswith(EXPECTED):
            report.outcome = "failed"
            report.longrepr = (
                f"Unexpected skip: {reason}\nInstall what the test needs in "
                "tools/setup-test-servers, or add the reason to tests/skips.py."
            )
    return report
