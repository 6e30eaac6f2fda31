"""Logs of real failovers made by `tests/faults/patroni_logs.py`, with client measurements."""

import json
from pathlib import Path
from typing import Any

from regnal.replay.log_analysis.investigation import LogInvestigation
from regnal.replay.logs.log_events import Log
from regnal.replay.sources.journal_set import open_journals

REAL = Path(__file__).parents[2] / "data" / "patroni_logs"


def logs_at(*paths: Path | str) -> tuple[Log, ...]:
    with open_journals([str(path) for path in paths]) as case:
        return case.logs


def investigate(*paths: Path | str) -> LogInvestigation:
    return LogInvestigation(logs_at(*paths), since=0.0, until=float("inf"))


def measured(fault: str) -> dict[str, Any]:
    """Return what the client measured during that failover."""
    measurements: dict[str, Any] = json.loads(
        (REAL / fault / "measured.json").read_text()
    )
    return measurements
