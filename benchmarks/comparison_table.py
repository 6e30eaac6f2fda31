"""Save the results of `compare_patroni`, and put them into the manual and the README."""

import json
import re
import statistics
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[1]
BEGIN, END = "<!-- begin: make bench -->", "<!-- end: make bench -->"
PRODUCTS = ("Regnal", "Release", "Patroni")
COLUMNS = (*PRODUCTS, "PostgreSQL alone")
HEADLINES = {
    "a switchover is requested": "switchover",
    "PostgreSQL is killed on the leader": "postmaster killed",
    "the leader's host is lost": "host lost",
}
"""The README's rows, and the figure that each one quotes."""


class Figure(NamedTuple):
    setup: str
    name: str
    unit: str = "s"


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
    figures = sorted(results, key=lambda one: (one.setup != "sample", one))
    rows = [
        [one.setup, one.name, *(_format_cell(results, one, name) for name in COLUMNS)]
        for one in figures
    ]
    return _markdown(["Setup", "Figure", *COLUMNS], rows)


def _format_headlines(results: Results) -> str:
    columns = {
        f"{product}, {load}": (setup, product)
        for setup, load in (("sample", "light load"), ("busy", "busy"))
        for product in ("Regnal", "Patroni")
    }
    rows = [
        [
            event,
            *(
                _format_cell(results, Figure(setup, name), product)
                for setup, product in columns.values()
            ),
        ]
        for event, name in HEADLINES.items()
    ]
    return _markdown(["Event", *columns], rows)


def _format_cell(results: Results, figure: Figure, product: str) -> str:
    values = results.get(figure, {}).get(product)
    if not values:
        return "\N{EN DASH}"
    value = statistics.median(values)
    digits = 0 if figure.unit != "s" else 2 if value < 5 else 1
    return f"{value:.{digits}f} {figure.unit}".rstrip()


def _markdown(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    lines = (header, ["---"] * len(header), *rows)
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def write_documents(results: Results, root: Path = ROOT) -> None:
    _replace(root / "docs/compare.md", format_table(results))
    _replace(root / "README.md", _format_headlines(results))


def _replace(file: Path, table: str) -> None:
    marked = f"{BEGIN}\n\n{table}\n\n{END}"
    content, count = re.subn(
        f"{BEGIN}.*?{END}", lambda _: marked, file.read_text(), flags=re.S
    )
    if count != 1:
        raise SystemExit(f"{file} must have one table between {BEGIN} and {END}")
    file.write_text(content)
