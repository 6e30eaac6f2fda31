"""Every row of tests/requirements/irreversible-actions.md names a test that exists."""

import re

from tests.pages import ROOT

PAGE = ROOT / "tests" / "requirements" / "irreversible-actions.md"
LINK = re.compile(r"\[(test_\w+)\]\(([^)]+)\)")


def rows():
    lines = PAGE.read_text(encoding="utf-8").splitlines()
    cells = [line.strip("| ").split(" | ") for line in lines if line.startswith("| ")]
    return [row for row in cells if row[0] not in ("Action", "---")]


def test_every_action_states_its_evidence_and_names_a_test():
    assert len(rows()) > 50
    incomplete = [row[0] for row in rows() if len(row) != 6 or not LINK.search(row[-1])]
    assert incomplete == []


def test_every_named_test_exists_in_the_linked_file():
    missing = [
        f"{file}::{name}"
        for row in rows()
        for name, file in LINK.findall(row[-1])
        if f"def {name}(" not in (PAGE.parent / file).read_text(encoding="utf-8")
    ]
    assert missing == []
