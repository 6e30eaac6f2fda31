"""Save the results of `compare_patroni`, and put them into the manual and the README."""

import json
import re
import statistics
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from tests.applications.clients import KINDS

ROOT = Path(__file__).parents[1]
BEGIN, END = "<!-- begin: make bench -->", "<!-- end: make bench -->"
PRODUCTS = ("Regnal", "Patroni")
COLUMNS = (*PRODUCTS, "PostgreSQL alone")
APPLICATIONS = "applications"


class Figure(NamedTuple):
    setup: str
    name: str
    unit: str = "s"


def path_figure(path: str, kind: str) -> Figure:
    return Figure(APPLICATIONS, f"{path}, {kind}")


DATABASE = Figure(APPLICATIONS, "the database itself")

HEADLINES = {
    "the leader's host loses power; clients use HAProxy": [
        path_figure("libpq through HAProxy", kind) for kind in KINDS
    ],
    "the same with PgBouncer": [
        path_figure("libpq through PgBouncer", kind) for kind in KINDS
    ],
    "the same without a proxy, with libpq": [
        path_figure("libpq with all hosts", kind) for kind in KINDS
    ],
    "a switchover is requested; clients use libpq": [Figure("sample", "switchover")],
    "PostgreSQL is killed on the leader; clients use libpq": [
        Figure("sample", "postmaster killed")
    ],
}
"""The README's rows. Each quotes the largest of its figures."""

Results = dict[Figure, dict[str, list[float]]]
"""The values of each figure by product."""


class SavedResults:
    """A file with a line for each measurement. A later run supersedes an earlier one."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self._run = uuid.uuid4().hex
        file.touch()

    def add(self, figure: Figure, product: str, value: float) -> None:
        with self._file.open("a") as lines:
            lines.write(json.dumps([self._run, figure, product, value]) + "\n")

    def read(self) -> Results:
        results: Results = {}
        runs: dict[tuple[str, ...], list[float]] = {}
        for line in self._file.read_text().splitlines():
            run, figure, product, value = json.loads(line)
            values = runs.setdefault((run, product, *figure), [])
            values.append(value)
            results.setdefault(Figure(*figure), {})[product] = values
        return results


def format_table(results: Results) -> str:
    """Return a Markdown table of medians."""
    figures = sorted(
        (one for one in results if one.setup != APPLICATIONS),
        key=lambda one: (one.setup != "sample", one),
    )
    rows = [
        [one.setup, one.name, *(_format_cell(results, name, one) for name in COLUMNS)]
        for one in figures
    ]
    return _markdown(["Setup", "Figure", *COLUMNS], rows)


def format_paths(results: Results) -> str:
    """Return a table with a row for each path. Patroni's column has its slowest client."""
    paths = dict.fromkeys(
        one.name.rpartition(", ")[0]
        for one in results
        if one.setup == APPLICATIONS and one != DATABASE
    )
    figures = {DATABASE.name: [DATABASE] * len(KINDS)} | {
        path: [path_figure(path, kind) for kind in KINDS] for path in paths
    }
    rows = [
        [
            path,
            *(_format_cell(results, "Regnal", one) for one in clients),
            _format_cell(results, "Patroni", *clients),
        ]
        for path, clients in figures.items()
    ]
    return _markdown(["Path", *map(str.title, KINDS), "Patroni, slowest client"], rows)


def _format_headlines(results: Results) -> str:
    rows = [
        [event, *(_format_cell(results, product, *figures) for product in PRODUCTS)]
        for event, figures in HEADLINES.items()
    ]
    return _markdown(["Event", *PRODUCTS], rows)


def _format_cell(results: Results, product: str, *figures: Figure) -> str:
    """Return the largest of the figures' medians."""
    measured = [results.get(figure, {}).get(product, []) for figure in figures]
    if not all(measured):
        return "\N{EN DASH}"
    value, unit = max(map(statistics.median, measured)), figures[0].unit
    is_precise = value < 5 and figures[0].setup != APPLICATIONS
    digits = 0 if unit != "s" else 2 if is_precise else 1
    return f"{value:.{digits}f} {unit}".rstrip()


def _markdown(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = (header, ["---"] * len(header), *rows)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def write_documents(results: Results, root: Path = ROOT) -> None:
    _replace(root / "docs/compare.md", format_table(results))
    _replace(root / "docs/applications.md", format_paths(results))
    _replace(root / "README.md", _format_headlines(results))


def _replace(file: Path, table: str) -> None:
    marked = f"{BEGIN}\n\n{table}\n\n{END}"
    content, count = re.subn(
        f"{BEGIN}.*?{END}", lambda _: marked, file.read_text(), flags=re.S
    )
    if count != 1:
        raise SystemExit(f"{file} must have one table between {BEGIN} and {END}")
    file.write_text(content)
