"""Check the reports of COUNT simulated runs, beginning with the seed FIRST."""

from concurrent.futures import ProcessPoolExecutor

import click

from tests.oracle.checks import check_run
from tests.oracle.runs import draw_run


@click.command(help=__doc__)
@click.argument("first", type=int)
@click.argument("count", type=click.IntRange(1), default=1)
def main(first, count):
    runs, failed = [draw_run(seed) for seed in range(first, first + count)], 0
    with ProcessPoolExecutor() as pool:
        for run, findings in zip(runs, pool.map(check_run, runs), strict=True):
            if findings:
                failed += 1
                faults = "; ".join(map(str, run.schedule))
                click.echo(
                    "\n  ".join(
                        [f"Seed {run.seed}, {run.settings}: {faults}", *findings]
                    )
                )
    click.echo(f"{count - failed} passed, {failed} failed")
    raise SystemExit(bool(failed))


if __name__ == "__main__":
    main()
