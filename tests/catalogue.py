"""Map requirements to tests: `python -m tests.catalogue` writes tests/requirements/coverage.md.

A test covers the requirements in tests/requirements/requirements.md that its name, docstring, parameters
or comments cite. A requirement cited only outside a test is attributed to the file.
"""

import ast
import re
from collections import defaultdict
from pathlib import Path

TESTS = Path(__file__).parent
DOCS = TESTS / "requirements"
PAGE = DOCS / "coverage.md"
ROW = re.compile(
    r"^\| ((?:P-)?[A-Z0-9]+(?:-[A-Z0-9]+)?-\d{2}) \|.*?\*\*(.+?)\*\*", re.M
)
RANGE = re.compile(r"((?:P-)?[A-Z0-9]+(?:-[A-Z0-9]+)?)-(\d{2}) to (?:\1-)?(\d{2})\b")
HEAD = """\
# Test coverage of requirements

This page lists each requirement in [requirements.md](requirements.md), one test that cites it, and the
number of other tests that do. A test on real servers (●) is listed if there is one. To find all
tests of a requirement, run `git grep CFG-12 tests`, for example.

Tests cover {count} of {all} requirements. The others either state the reason in their row or have
no test yet. `make lists` generates this page.

| ID | requirement | test |
| --- | --- | --- |
"""


def read_requirements() -> dict[str, str]:
    return dict(ROW.findall((DOCS / "requirements.md").read_text(encoding="utf-8")))


def cited_requirements(text: str, known: dict[str, str]) -> set[str]:
    for area, first, last in RANGE.findall(text):
        text += "".join(f" {area}-{n:02}" for n in range(int(first), int(last) + 1))
    return {
        row
        for row in re.findall(r"(?<![A-Z-])(?:P-)?[A-Z0-9]+(?:-[A-Z0-9]+)?-\d{2}", text)
        if row in known
    }


def tests_by_requirement(path: Path, known: dict[str, str]) -> dict[str, list[str]]:
    """Return the file's test names by requirement. An empty name denotes the file."""
    text = path.read_text(encoding="utf-8")
    cited = cited_requirements(text, known)
    if not cited:
        return {}
    lines, found = text.splitlines(), defaultdict(list)
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.FunctionDef) and node.name.startswith("test_"):
            first = min([node.lineno, *(one.lineno for one in node.decorator_list)])
            source = "\n".join(lines[first - 1 : node.end_lineno])
            for row in cited_requirements(source, known):
                found[row].append(node.name)
    for row in cited - set(found):
        found[row].append("")
    return found


def page() -> str:
    known = read_requirements()
    real: dict[str, list[str]] = defaultdict(list)
    other: dict[str, list[str]] = defaultdict(list)
    for path in sorted(TESTS.rglob("test_*.py")):
        text = path.read_text(encoding="utf-8")
        group = real if re.search(r"pytest\.mark\.server\b", text) else other
        for row, names in tests_by_requirement(path, known).items():
            file = str(path.relative_to(TESTS))
            group[row] += [f"`{file}` {name}".rstrip() for name in sorted(names)]
    covered = [row for row in known if real[row] or other[row]]
    return HEAD.format(count=len(covered), all=len(known)) + "".join(
        f"| {row} | {title} | {format_tests(real[row], other[row])} |\n"
        for row, title in known.items()
    )


def format_tests(real: list[str], other: list[str]) -> str:
    tests = [*(f"● {test}" for test in real), *other]
    more = f", {len(tests) - 1} more" if len(tests) > 1 else ""
    return f"{tests[0]}{more}" if tests else ""


if __name__ == "__main__":
    PAGE.write_text(page(), encoding="utf-8")
