"""Ends of PostgreSQL that nobody had ordered: what each is called."""

from collections.abc import Mapping
from typing import Any

from regnal.replay.evidence.evidence import Happening
from regnal.replay.evidence.standbys import was_shut_down

SIGKILL = 9
BY_HAND = (2, 3, 15)
"""SIGINT, SIGQUIT, SIGTERM: how people and service managers stop a postmaster."""


def code_of_end(ended: Happening) -> str:
    """Of `causes.CAUSES`, by how the postmaster ended, or that it restarted itself."""
    if ended.what == "backend_crashed":
        is_for_memory = bool(ended.data.get("oom_killed"))
        return "backend_oom_killed" if is_for_memory else "backend_crashed"
    is_told = (ended.data.get("signal"), ended.data.get("exit_status")) != (None, None)
    if not is_told and was_shut_down(ended):
        return "postgres_stopped_by_hand"  # another daemon had started it
    return code_of_exit({**ended.data, "status": ended.data.get("exit_status")})


def code_of_exit(told: Mapping[str, Any]) -> str:
    """The same of the postmaster, by its `signal`, `status` and whether it was
    `oom_killed`."""
    if told.get("signal") == SIGKILL:
        return "postgres_oom_killed" if told.get("oom_killed") else "postgres_killed"
    if told.get("signal") in BY_HAND or told.get("status") == 0:
        return "postgres_stopped_by_hand"
    return "postgres_crashed"
