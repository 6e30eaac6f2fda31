"""An installed minor release is a reason for a restart, and finding it is cheap."""

import dataclasses
from pathlib import Path

import pytest

from regnal.bridges.postgres.server.minor_update import (
    RETRY_INTERVAL,
    MinorUpdateDetector,
)
from tests.bridges.postgres.servers import options_for

RUNNING = 150018
UPDATE = {"server_version": {"old_value": "15.18", "new_value": "15.19"}}


class Installation:
    """A server binary that counts its runs, and that fails without its library."""

    def __init__(self, directory: Path, version: str) -> None:
        self.options = dataclasses.replace(options_for(directory), bin_dir=directory)
        self.runs, self.library = directory / "runs", directory / "library"
        self.library.touch()
        self.server = directory / "postgres"
        self.server.write_text(
            f"#!/bin/sh\necho >> {self.runs}\n"
            f"test -e {self.library} && echo 'postgres (PostgreSQL) {version}'\n"
        )
        self.server.chmod(0o755)
        self.detector = MinorUpdateDetector()

    def pending(self, now: float = 0.0) -> object:
        return self.detector.pending_change(self.options, RUNNING, now)


@pytest.mark.parametrize(
    ("version", "expected"), [("15.19", UPDATE), ("15.18", {}), ("16.4", {}), ("", {})]
)
def test_only_another_minor_release_is_pending(tmp_path, version, expected):
    installed = Installation(tmp_path, version)
    assert [installed.pending() for _ in range(3)] == [expected] * 3
    assert installed.runs.read_text() == "\n"


def test_binary_that_fails_is_run_again_after_an_interval(tmp_path):
    installed = Installation(tmp_path, "15.19")
    installed.library.unlink()
    assert installed.pending() == installed.pending(RETRY_INTERVAL / 2) == {}
    assert installed.runs.read_text() == "\n"
    installed.library.touch()
    assert installed.pending(RETRY_INTERVAL) == UPDATE


def test_update_stays_pending_while_the_binary_is_missing(tmp_path):
    installed = Installation(tmp_path, "15.19")
    installed.pending()
    installed.server.unlink()
    assert installed.pending() == UPDATE
