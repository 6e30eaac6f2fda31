"""The saved results of a comparison with Patroni, and their table in docs/compare.md."""

import itertools
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median

from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.faults.rounds import FaultRound

PRODUCTS = ("regnal", "patroni")
MEMBER_COUNTS = (2, 3)

TOLERANCE = 1.0
"""Seconds that a fault may cost Regnal more than it costs Patroni."""


@dataclass(frozen=True)
class Tuning:
    """The settings in which a run may differ from the sample."""

    failsafe: bool = RECOMMENDED_SETTINGS["failsafe_mode"]
    takeover_after: float = RECOMMENDED_SETTINGS["takeover_after"]


@dataclass(frozen=True)
class Cell:
    """One product in one configuration."""

    product: str
    member_count: int
    tuning: Tuning

    @property
    def name(self) -> str:
        failsafe = "on" if self.tuning.failsafe else "off"
        after = self.tuning.takeover_after
        return f"{self.product}-{self.member_count}-failsafe-{failsafe}-after-{after:g}"


@dataclass(frozen=True)
class Measurement:
    """What one round cost the application."""

    outage: float
    """Seconds without a commit, in all."""

    round: FaultRound


@dataclass(frozen=True)
class Results:
    """A directory with one JSON file for each cell, fault and seed."""

    directory: Path

    def has(self, cell: Cell, fault: str, seed: int) -> bool:
        return self._file(cell, fault, seed).exists()

    def save(self, cell: Cell, seed: int, one: Measurement) -> None:
        file = self._file(cell, one.round.fault, seed)
        file.parent.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(one), indent=1))
        partial.replace(file)

    def rounds(self, cell: Cell, fault: str) -> list[Measurement]:
        pattern = self._file(cell, fault, "*")
        files = sorted(pattern.parent.glob(pattern.name))
        documents = [json.loads(file.read_text()) for file in files]
        return [
            Measurement(one["outage"], FaultRound(**one["round"])) for one in documents
        ]

    def _file(self, cell: Cell, fault: str, seed: int | str) -> Path:
        name = "-".join(fault.replace(",", "").replace("'", "").split())
        return self.directory / cell.name / f"{name}.{seed}.json"


def format_table(results: Results, faults: Mapping[str, str], tuning: Tuning) -> str:
    """Return the table, and a line on the load. `faults` maps names to descriptions."""
    rows = [["Fault", *(f"{count} members" for count in MEMBER_COUNTS)]]
    rows.append(["---"] * len(rows[0]))
    loads: list[float] = []
    for fault, description in faults.items():
        pairs = [
            [results.rounds(Cell(one, count, tuning), fault) for one in PRODUCTS]
            for count in MEMBER_COUNTS
        ]
        rows.append([description, *itertools.starmap(_format_pair, pairs)])
        loads += [one.round.load for pair in pairs for some in pair for one in some]
    lines = [f"| {' | '.join(row)} |" for row in rows]
    if loads:
        lines.append(
            f"\n{len(loads)} rounds; load average {min(loads):.1f} to {max(loads):.1f}, "
            f"median {median(loads):.1f}"
        )
    return "\n".join(lines)


def _format_pair(regnal: Sequence[Measurement], patroni: Sequence[Measurement]) -> str:
    """Return both products' figures, in bold if Regnal exceeds the tolerance."""
    text = f"{_format_rounds(regnal)} / {_format_rounds(patroni)}"
    is_worse = regnal and patroni and _cost(regnal) > _cost(patroni) + TOLERANCE
    return f"**{text}**" if is_worse else text


def _cost(rounds: Sequence[Measurement]) -> float:
    return median(one.outage for one in rounds)


def _format_rounds(rounds: Sequence[Measurement]) -> str:
    if not rounds:
        return "\N{EN DASH}"
    outages = sorted(one.outage for one in rounds)
    ends = dict.fromkeys(f"{seconds:.1f}" for seconds in (outages[0], outages[-1]))
    return " ".join([" to ".join(ends), *_marks([one.round for one in rounds])])


def _marks(rounds: Sequence[FaultRound]) -> Iterator[str]:
    if any(one.recovered is None for one in rounds):
        yield "(no recovery)"
    if any(one.recovered is not None and one.problems for one in rounds):
        yield "(unsafe)"
