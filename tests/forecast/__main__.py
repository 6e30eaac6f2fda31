"""Check the forecasts of COUNT simulated runs, beginning with the seed FIRST."""

from collections import Counter
from concurrent.futures import ProcessPoolExecutor

import click

from tests.forecast.check import check
from tests.forecast.trial import draw_trial


@click.command(help=__doc__)
@click.argument("first", type=int)
@click.argument("count", type=click.IntRange(1), default=1)
def main(first: int, count: int) -> None:
    trials = [draw_trial(seed) for seed in range(first, first + count)]
    counts, failed = Counter[str](), 0
    with ProcessPoolExecutor() as pool:
        for trial, outcome in zip(trials, pool.map(check, trials), strict=True):
            counts += outcome.counts
            if outcome.broken:
                failed += 1
                lines = (f"Seed {trial.run.seed}, {trial}", *outcome.broken)
                click.echo("\n  ".join(lines))
    for name, number in sorted(counts.items()):
        click.echo(f"{number:6} {name}")
    click.echo(f"{count - failed} passed, {failed} failed")
    raise SystemExit(bool(failed))


if __name__ == "__main__":
    main()
