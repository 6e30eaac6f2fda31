"""Format the results of `compare_patroni`, and put them into the manual and the README."""

import datetime
import os
import platform
import re
import statistics
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).parents[1]
TABLE = re.compile(r"^\| Setup \| Figure \|.*?\n\nMeasured on .*?\n", re.M | re.S)
HEADLINES = {
    "a switchover is requested": "switchover",
    "PostgreSQL is killed on the leader": "postmaster killed",
}
"""The README's rows, and the figure of the default setup that each one quotes."""


class Figure(NamedTuple):
    setup: str
    name: str
    unit: str


Results = dict[Figure, dict[str, list[float]]]
"""The values of each figure by product. The first product is the one being compared."""


def format_table(results: Results) -> str:
    """Return a Markdown table of medians, with the first product's ratio to the others that
    the first figure has.
    """
    own, *others = next(iter(results.values()))
    products = list(
        dict.fromkeys(name for values in results.values() for name in values)
    )
    rows = [["Setup", "Figure", *products, *(f"Ratio to {name}" for name in others)]]
    rows.append(["---"] * len(rows[0]))
    for figure, values in results.items():
        medians = {name: statistics.median(one) for name, one in values.items()}
        cells = [
            _format_value(medians[name], figure.unit) if name in medians else ""
            for name in products
        ]
        ratios = [
            f"{medians[own] / medians[name]:.2f}" if medians[name] else "unknown"
            for name in others
        ]
        rows.append([figure.setup, figure.name, *cells, *ratios])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def _format_value(value: float, unit: str) -> str:
    digits = 0 if unit == "MiB" else 2 if value < 5 else 1
    return f"{value:.{digits}f} {unit}"


def write_documents(results: Results, root: Path = ROOT) -> None:
    today = datetime.datetime.now(datetime.UTC)
    rounds = max(len(one) for values in results.values() for one in values.values())
    origin = (
        f"Measured on {today:%B} {today.day}, {today.year}, on {os.cpu_count()} cores "
        f"({_processor()}), with {rounds} rounds."
    )
    _replace(root / "docs/compare.md", TABLE, f"{format_table(results)}\n\n{origin}\n")
    for event, name in HEADLINES.items():
        values = results[Figure("default", name, "s")]
        cells = " | ".join(
            f"no writes for {_format_value(statistics.median(one), 's')}"
            for one in (values["Regnal"], values["Patroni"])
        )
        row = re.compile(rf"^\| {event} \|.*$", re.M)
        _replace(root / "README.md", row, f"| {event} | {cells} |")


def _processor() -> str:
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.M)
    return model[1].replace("(R)", "") if model else platform.machine()


def _replace(file: Path, pattern: re.Pattern[str], text: str) -> None:
    content, count = pattern.subn(lambda _: text, file.read_text())
    if count != 1:
        raise SystemExit(f"{file} must have exactly one match of {pattern.pattern}")
    file.write_text(content)
