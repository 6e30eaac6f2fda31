"""Log lines carry their priority only if journald reads standard error."""

import os
import subprocess
import sys

import pytest

PROGRAM = """
import logging
from regnal.configuration.journald import print_error
from regnal.configuration.log_format import LogFormatOptions
from regnal.configuration.log_setup import LogOptions, LogSystem
logs = LogSystem()
logs.install()
logs.configure(LogOptions(logging.DEBUG, LogFormatOptions(format="%(message)s")))
for level in ("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"):
    logging.log(getattr(logging, level), level)
logs.close()
print_error("first\\nsecond")
"""
LINES = [
    "<7>DEBUG",
    "<6>INFO",
    "<4>WARNING",
    "<3>ERROR",
    "<2>CRITICAL",
    "<3>first",
    "<3>second",
]


@pytest.mark.heavy
@pytest.mark.parametrize("is_journal", [True, False])
def test_each_line_has_its_priority_unless_stderr_was_redirected(tmp_path, is_journal):
    log = tmp_path / "log"
    with log.open("w") as stream:
        named = (log if is_journal else tmp_path).stat()
        environment = {**os.environ, "JOURNAL_STREAM": f"{named.st_dev}:{named.st_ino}"}
        subprocess.run(
            [sys.executable, "-c", PROGRAM], stderr=stream, env=environment, check=True
        )
    assert log.read_text().splitlines() == [
        line if is_journal else line[3:] for line in LINES
    ]
