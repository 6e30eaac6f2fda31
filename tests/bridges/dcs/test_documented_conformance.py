"""Checks that the table in tests/reference/dcs.md matches the conformance tests."""

import re
from pathlib import Path

from tests.bridges.dcs import test_conformance

PAGE = Path(__file__).parents[3] / "tests" / "reference" / "dcs.md"


def test_the_table_names_every_test_of_the_contract() -> None:
    """`make conformance` generates the table."""
    _, _, table = PAGE.read_text().partition("| test |")
    rows = re.findall(r"^\| `(test_\w+)` \| [✓(]", table, re.MULTILINE)
    tests = [name for name in vars(test_conformance) if name.startswith("test_")]
    assert sorted(rows) == sorted(tests)
