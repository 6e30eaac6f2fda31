"""Check the reports of COUNT simulated runs, beginning with the seed FIRST.

A run that fails is printed as a line for `failed.txt`.
"""

from concurrent.futures import ProcessPoolExecutor

import click

from tests.oracle.checks import check_run
from tests.oracle.runs import draw_run, format_run


@click.command(help=__doc__)
@click.argument("first", type=int)
@click.argument("count", type=click.IntRange(1), default=1)
@click.option(
    "--faults",
    type=click.IntRange(1, 3),
    default=3,
    show_default=True,
    help="The most faults in a run.",
)
def main(first, count, faults):
    runs, failed = [draw_run(seed, faults) for seed in range(first, first + count)], 0
    with ProcessPoolExecutor() as pool:
        for run, findings in zip(runs, pool.map(check_run, runs), strict=True):
            if findings:
                failed += 1
                click.echo("\n  ".join([format_run(run), *map(str, findings)]))
    click.echo(f"{count - failed} passed, {failed} failed")
    raise SystemExit(bool(failed))


if __name__ == "__main__":
    main()
