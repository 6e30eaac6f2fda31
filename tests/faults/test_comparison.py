"""The saved results of the comparison with Patroni, and their table."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.faults import comparison
from tests.faults.comparison_table import (
    Cell,
    Measurement,
    Results,
    Tuning,
    format_table,
)
from tests.faults.fault_catalog import FAULTS
from tests.faults.rounds import FaultRound

REGNAL, PATRONI = Cell("regnal", 2, Tuning()), Cell("patroni", 2, Tuning())
ROUND = FaultRound(1, "UDP blocked", "sync", "pg1", recovered=1.0)
MEASURED = Measurement(2.0, ROUND)


def first_figures(results: Results) -> str:
    row = format_table(results, {ROUND.fault: "description"}, Tuning()).splitlines()[2]
    return row.split(" | ")[1]


@pytest.mark.parametrize(
    ("outages", "expected"),
    [
        ((3.0,), "3.0 / 2.0"),
        ((3.1,), "**3.1 / 2.0**"),
        ((9.0, 1.0, 2.0), "1.0 to 9.0 / 2.0"),
        ((), "\N{EN DASH} / 2.0"),
    ],
)
def test_a_median_of_more_than_a_second_above_patroni_is_highlighted(
    tmp_path: Path, outages: tuple[float, ...], expected: str
) -> None:
    results = Results(tmp_path)
    results.save(PATRONI, 1, MEASURED)
    for seed, outage in enumerate(outages):
        results.save(REGNAL, seed, Measurement(outage, ROUND))
    assert first_figures(results) == expected


def test_failed_rounds_are_marked(tmp_path: Path) -> None:
    results = Results(tmp_path)
    unrecovered = replace(ROUND, recovered=None, problems=["timed out"])
    unsafe = replace(ROUND, problems=["two primaries"])
    results.save(REGNAL, 1, Measurement(2.0, unrecovered))
    results.save(PATRONI, 1, Measurement(2.0, unsafe))
    assert first_figures(results) == "2.0 (no recovery) / 2.0 (unsafe)"


def test_a_round_with_a_result_is_not_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def running(*arguments: object, **options: object) -> None:
        raise RuntimeError("a cluster was started")

    monkeypatch.setattr(comparison, "running", running)
    results = Results(tmp_path)
    results.save(REGNAL, 1, MEASURED)
    comparison.run_cell(REGNAL, [ROUND.fault], 1, results, Path("patroni"))
    with pytest.raises(RuntimeError, match="a cluster was started"):
        comparison.run_cell(REGNAL, [ROUND.fault], 2, results, Path("patroni"))


def test_every_compared_fault_is_in_the_catalog() -> None:
    assert set(comparison.FAULTS) <= {fault.name for fault in FAULTS}
