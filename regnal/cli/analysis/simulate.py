"""`regnal simulate`: estimate the frequency and duration of write outages for a
configuration.
"""

import json
import os
import shlex
import shutil
import tempfile
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click

from regnal.cli.analysis.explain_options import STYLES
from regnal.cli.analysis.simulated_cluster import build_simulated_cluster
from regnal.cli.progress import show_progress
from regnal.cli.terminal import styled
from regnal.replay.explain.investigation import Investigation
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation.campaign import (
    CampaignEpisode,
    draw_schedule,
    run_campaign,
    split_into_runs,
)
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.faults import (
    KINDS,
    ROLE_TARGETS,
    TRIGGERS,
    Fault,
    InvalidFault,
    parse_fault,
    sort_faults,
)
from regnal.replay.simulation.minimize import minimize
from regnal.replay.simulation.network import DCS_ENDPOINT
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.report import CampaignReport, format_campaign_report
from regnal.replay.simulation.run import RunSpec, simulate

HELP = """\
Simulate many hours of cluster operation with faults, and report how often and for how long
writes would be unavailable.

The simulation runs the daemon's unmodified decision logic in virtual time, with the
settings of FILE. The DCS, the network, PostgreSQL, the hosts and the clients are modeled;
docs/architecture.md lists the assumptions. The same seed produces the same run. The report
includes an explanation of the longest outage.

The exit status is 1 if a safety invariant was violated or a cluster did not recover. In that
case, a minimal set of faults is printed with the command that reproduces the failure.

\b
Examples:
  regnal simulate --config regnal.yml --hours 1000 --faults az-loss
  regnal simulate -c regnal.yml --faults partitions --members 5 --json
  regnal simulate --list-faults
  regnal simulate -c regnal.yml --seed 7 --fault "40 kill_host @primary 60" \\
      --journals story && regnal explain story
  regnal simulate --fault "40 kill_host @primary 60" \\
      --fault "40:promote_postgres freeze_daemon @sender 25"
"""

MAXIMUM_MEMBERS = 9

MAXIMUM_FAULTS = 100_000
"""The maximum number of faults in one invocation. More would take about a day and use
excessive memory.
"""


@dataclass(frozen=True)
class SimulateOptions:
    """The user's options, from which the command that reproduces a run is built."""

    config: Path | None
    members: int

    def command(self, run: RunSpec) -> str:
        arguments = ["regnal", "simulate"]
        if self.config is not None:
            arguments += ["--config", str(self.config)]
        arguments += ["--members", str(self.members), "--seed", str(run.seed)]
        for fault in run.schedule:
            arguments += ["--fault", str(fault)]
        return shlex.join(arguments)


def _list_faults(
    context: click.Context, parameter: click.Parameter, is_set: bool
) -> None:
    """Handle `--list-faults`: print the fault profiles, kinds and trigger points, and
    exit.
    """
    if not is_set or context.resilient_parsing:
        return
    if context.params.get("as_json"):
        profiles = {
            name: {"what": profile.description, "per_hour": profile.per_hour}
            for name, profile in PROFILES.items()
        }
        kinds = {name: kind._asdict() for name, kind in KINDS.items()}
        listed = {"profiles": profiles, "kinds": kinds, "moments": TRIGGERS}
        click.echo(json.dumps(listed, indent=2))
    else:
        click.echo("Profiles (--faults), with their faults per cluster-hour:")
        for name, profile in PROFILES.items():
            click.echo(f"  {name:12}  {profile.per_hour:6g}  {profile.description}")
        click.echo("\nKinds (--fault 'SECOND KIND [MEMBER] [DURATION] [AMOUNT]'):")
        for name, kind in KINDS.items():
            amount = f" (amount: {kind.amount})" if kind.amount else ""
            click.echo(f"  {name:17}  {kind.about}: {kind.what}{amount}")
        click.echo(
            "\nMoments (--fault 'SECOND:MOMENT KIND ...', of the member @sender):"
        )
        for name, description in TRIGGERS.items():
            click.echo(f"  {name:24}  {description}")
    context.exit()


def _parse_faults(
    context: click.Context, parameter: click.Parameter, texts: tuple[str, ...]
) -> tuple[Fault, ...]:
    try:
        return sort_faults(map(parse_fault, texts))
    except InvalidFault as error:
        raise click.BadParameter(str(error)) from error


@click.command("simulate", help=HELP)
@click.option(
    "-c",
    "--config",
    type=click.Path(exists=True, path_type=Path),
    metavar="FILE",
    help="The daemon's configuration. Without it, a new cluster's defaults are used.",
)
@click.option(
    "--hours",
    type=click.FloatRange(0, 1_000_000, min_open=True),
    default=100.0,
    show_default=True,
    help="Simulated operating time of the cluster.",
)
@click.option(
    "--faults",
    "profile",
    type=click.Choice(list(PROFILES)),
    default="everything",
    show_default=True,
    help="Fault profile, which sets the kinds and rate of faults; see --list-faults.",
)
@click.option(
    "--members",
    type=click.IntRange(1, MAXIMUM_MEMBERS),
    default=3,
    show_default=True,
)
@click.option("--seed", type=click.IntRange(min=0), default=1, show_default=True)
@click.option(
    "--fault",
    "faults",
    multiple=True,
    callback=_parse_faults,
    metavar="FAULT",
    help="Simulate a single run with exactly these faults (repeatable).",
)
@click.option(
    "--journals",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Write the journals of the explained run to DIR.",
)
@click.option(
    "-j",
    "--jobs",
    type=click.IntRange(min=1),
    default=os.cpu_count() or 1,
    show_default="one for each CPU",
    help="Number of worker processes.",
)
@click.option("--json", "as_json", is_flag=True, is_eager=True, help="Print JSON.")
@click.option(
    "--list-faults",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_list_faults,
    help="List the fault profiles and kinds, and exit.",
)
@click.pass_context
def simulate_command(
    context: click.Context,
    config: Path | None,
    hours: float,
    profile: str,
    members: int,
    seed: int,
    faults: tuple[Fault, ...],
    journals: Path | None,
    jobs: int,
    *,
    as_json: bool,
) -> None:
    cluster, warnings = build_simulated_cluster(config, members)
    for warning in warnings:
        click.echo(f"Warning: {warning}", err=True)
    _require_empty_directory(journals)
    if faults:
        runs = [_single_run(cluster, faults, seed)]
        hours = 0.0
    else:
        _check_fault_count(hours, profile)
        schedule = draw_schedule(PROFILES[profile], hours, cluster.names, seed)
        runs = list(split_into_runs(cluster, schedule, seed))
    with show_progress(format_count=str) as progress:
        report = CampaignReport(hours, tuple(run_campaign(runs, jobs, progress)))
    if as_json:
        document = report.as_json()
        document["worst_story"] = _explain_longest_outage(
            report, journals, as_json=True
        )
        click.echo(json.dumps(document, indent=2))
    else:
        click.echo(format_campaign_report(report, _style))
        _print_longest_outage(report, journals)
        _print_failures(report, SimulateOptions(config, members), journals)
    context.exit(1 if report.failed else 0)


def _single_run(cluster: ClusterSpec, faults: tuple[Fault, ...], seed: int) -> RunSpec:
    """Return a single run with exactly these faults. Raise ClickException if a fault
    targets an unknown member.
    """
    known = {*cluster.names, DCS_ENDPOINT, *ROLE_TARGETS}
    for fault in faults:
        for target in fault.targets:
            if target not in known:
                raise click.ClickException(
                    f"{fault}: there is no member {target!r}; there are "
                    f"{', '.join(cluster.names)} (--members), {', '.join(ROLE_TARGETS)}"
                )
    return cluster.run(seed, faults)


def _require_empty_directory(journals: Path | None) -> None:
    if journals is not None and journals.exists() and any(journals.iterdir()):
        raise click.ClickException(
            f"--journals {journals}: is not empty; specify a new directory"
        )


def _check_fault_count(hours: float, profile: str) -> None:
    per_hour = PROFILES[profile].per_hour
    if hours * per_hour > MAXIMUM_FAULTS:
        raise click.ClickException(
            f"--hours {hours:g}: with {profile} that is more than {MAXIMUM_FAULTS} faults; "
            f"specify at most {MAXIMUM_FAULTS / per_hour:g} hours"
        )


def _print_longest_outage(report: CampaignReport, journals: Path | None) -> None:
    worst = report.worst
    if worst is None or report.failed:
        return
    outcome, outage = worst
    click.echo()
    heading = f"The longest outage, {outage.duration:.1f} s (seed {outcome.spec.seed}):"
    click.echo(_style(heading, "heading"))
    for fault in outcome.spec.schedule:
        click.echo(f"  {fault}")
    explanation = _explain_longest_outage(report, journals, as_json=False)
    if explanation is not None:
        click.echo(f"\n{explanation}")


def _explain_longest_outage(
    report: CampaignReport, journals: Path | None, *, as_json: bool
) -> Any:
    """Return the `regnal explain` report of the longest outage. Return None if there is
    no outage or incident, or if a run failed.
    """
    if report.worst is None or report.failed:
        return None
    run = report.worst[0].spec
    with ExitStack() as stack:
        directory = journals or Path(stack.enter_context(tempfile.TemporaryDirectory()))
        simulate(run, directory)
        investigation = Investigation(_directories(directory, run))
        listed = investigation.list_incidents()
        if not listed:
            return None
        longest = max(listed, key=lambda one: one.outage or 0.0)
        explanation = investigation.build_report(investigation.find(longest.name))
    if as_json:
        return explanation.model_dump(mode="json")
    width = shutil.get_terminal_size((100, 24)).columns
    return render_text(explanation, width=width, style=_style, is_full=False)


def _directories(directory: Path, run: RunSpec) -> Mapping[str, Path]:
    return {name: directory / name for name in run.names}


def _print_failures(
    report: CampaignReport, options: SimulateOptions, journals: Path | None
) -> None:
    """Report each failed run with the command that reproduces it. For the first one,
    also minimize the faults and write its journals.
    """
    for number, outcome in enumerate(report.failed):
        click.echo()
        description = f"{outcome.result.failure} (seed {outcome.spec.seed})"
        click.echo(_style(f"Broken: {description}", "bad"))
        if number > 0:
            click.echo(_last_line(outcome))
            click.echo(f"  {options.command(outcome.spec)}")
            continue
        run, result = minimize(outcome.spec, outcome.result)
        click.echo(result.reason.rstrip())
        click.echo("\nMinimal set of faults that reproduces the failure:")
        for fault in run.schedule:
            click.echo(f"  {fault}")
        click.echo(f"\nTo repeat it:\n  {options.command(run)}")
        directory = journals or Path(tempfile.mkdtemp(prefix="regnal-simulated-"))
        simulate(run, directory)
        command = shlex.join(["regnal", "explain", str(directory)])
        click.echo(f"\nIts journals are in {directory}:\n  {command}")


def _last_line(outcome: CampaignEpisode) -> str:
    return outcome.result.reason.strip().splitlines()[-1]


def _style(text: str, kind: str) -> str:
    """Apply the terminal style for `kind`. `click.echo` removes it if the output is not
    a terminal.
    """
    return styled(text, **STYLES[kind])
