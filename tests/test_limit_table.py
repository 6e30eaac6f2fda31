"""Tests for the manual's table of limits."""

import runpy
from pathlib import Path

ROOT = Path(__file__).parent.parent


def test_manual_states_the_limits_that_the_program_enforces() -> None:
    table = runpy.run_path(str(ROOT / "tools" / "limit_table.py"))["limit_table"]()
    page = (ROOT / "docs" / "limits.md").read_text(encoding="utf-8")
    assert table in page, "run `make lists`"
