"""`list` and `topology`: show the cluster's members with their roles and states."""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from datetime import datetime
from importlib import import_module
from typing import Any

import click

from regnal.actors.shared.upgrade import describe_upgrade
from regnal.cli.ctl.invocation import is_patronictl
from regnal.cli.ctl.member_rows import (
    AGE_COLUMN,
    CLUSTER_COLUMN,
    GROUP_COLUMN,
    StatusAge,
    absent_rows,
    as_tree,
    cluster_title,
    columns_for,
    member_rows,
    shorten_for_display,
    with_age_text,
    without_default_tags,
)
from regnal.cli.ctl.member_selection import group_option
from regnal.cli.ctl.session import CtlSession, GroupsHandle, pass_session
from regnal.cli.ctl.verdict_lines import (
    describe_problems,
    describe_sites,
    describe_takeover,
    describe_verdict,
    judge,
)
from regnal.cli.table import FORMATS, Format, print_table
from regnal.cli.terminal import CLEAR_SCREEN
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.operations.dcs_client import is_dcs_outage
from regnal.operations.errors import CommandError
from regnal.operations.groups import Groups
from regnal.operations.settings import ClusterSettings

DEFAULT_REFRESH: Seconds = 2.0

format_option = click.option(
    "--format",
    "-f",
    "output",
    type=click.Choice(FORMATS),
    default="pretty",
    help="Output format",
)

age_option = click.option(
    "--age/--no-age",
    default=None,
    help="Ask each member whether its status is current, and show the age of the "
    "status (default: only in the table on a terminal)",
)


def watch_options[F: Callable[..., Any]](function: F) -> F:
    interval_option = click.option(
        "-w", "--watch", type=float, help="Auto update the screen every X seconds"
    )
    default_interval_option = click.option(
        "-W", "often", is_flag=True, help="Auto update the screen every 2 seconds"
    )
    return default_interval_option(interval_option(function))


def watch_interval(use_default_interval: bool, watch: Seconds | None) -> Seconds | None:
    """Return the interval that the watch options ask for, or None for a single run."""
    if watch is None:
        return DEFAULT_REFRESH if use_default_interval else None
    return watch if watch > 0 else None


def repeat(show: Callable[[], None], interval: Seconds | None) -> None:
    """Call `show` once or, with an interval, repeatedly until the user interrupts it."""
    if interval is None:
        show()
        return
    sleeper = threading.Event()
    while True:
        if sys.stdout.isatty():
            click.echo(CLEAR_SCREEN, nl=False)
        show()
        sleeper.wait(interval)


@click.command("list")
@click.argument("cluster_names", nargs=-1)
@group_option
@click.option("--extended", "-e", is_flag=True, help="Show some extra information")
@click.option("--timestamp", "-t", is_flag=True, help="Print timestamp")
@format_option
@age_option
@watch_options
@pass_session
def list_command(
    session: CtlSession,
    cluster_names: tuple[str, ...],
    group: int | None,
    extended: bool,
    timestamp: bool,
    output: Format,
    age: bool | None,
    often: bool,
    watch: float | None,
) -> None:
    """List the members of the cluster"""
    clusters = _clusters(session, cluster_names, group)

    def show() -> None:
        if timestamp:
            click.echo(datetime.now().astimezone().strftime("%Y-%m-%d %H:%M:%S"))
        for cluster in clusters:
            groups = _read(session, cluster)
            is_table = output == "pretty"
            print_members(
                groups,
                output,
                extended=extended,
                ages=_ask_ages(session, groups, output, age),
                write_blocker=cluster.find_write_blocker() if is_table else None,
                last_changes=_ask_last_changes(session, groups) if is_table else None,
                with_verdict=not is_patronictl(),
            )

    if clusters:
        repeat(show, watch_interval(often, watch))


@click.command("topology")
@click.argument("cluster_names", nargs=-1)
@group_option
@age_option
@watch_options
@pass_session
def topology_command(
    session: CtlSession,
    cluster_names: tuple[str, ...],
    group: int | None,
    age: bool | None,
    often: bool,
    watch: float | None,
) -> None:
    """Print the replication topology of the cluster"""
    clusters = _clusters(session, cluster_names, group)

    def show() -> None:
        for cluster in clusters:
            groups = _read(session, cluster)
            ages = _ask_ages(session, groups, "pretty", age)
            blocker = cluster.find_write_blocker()
            print_members(groups, tree=True, ages=ages, write_blocker=blocker)

    if clusters:
        repeat(show, watch_interval(often, watch))


def _clusters(
    session: CtlSession, names: tuple[str, ...], group: int | None
) -> list[GroupsHandle]:
    if not names and not session.document.get("scope"):
        click.echo("Warning: Listing members: No cluster names were provided", err=True)
        return []
    scopes = names or (session.scope(None),)
    return [session.groups(name, group) for name in scopes]


def _read(session: CtlSession, handle: GroupsHandle) -> Groups:
    """Read the cluster. If the DCS does not respond, add to the error whether writes continue."""
    try:
        return handle.read()
    except CommandError as error:
        if not is_dcs_outage(error) or is_patronictl():
            raise
        module = import_module("regnal.cli.ctl.dcs_outage")  # lazily, as in `_ask_ages`
        cluster = handle.cluster
        lines = module.ask_local_daemon(session, cluster.scope, cluster.group)
        raise CommandError("\n".join([str(error), *lines])) from error


def _ask_ages(
    session: CtlSession, groups: Groups, output: Format, option: bool | None
) -> Mapping[int | None, Mapping[MemberName, StatusAge]]:
    """Return the age of each member's status by group, or nothing if it is not to be shown."""
    is_interactive = output == "pretty" and sys.stdout.isatty()
    if not (is_interactive if option is None else option):
        return {}
    # Import lazily, so that scripts which call `list` do not load the REST client.
    module = import_module("regnal.cli.ctl.status_age")
    return {
        group: module.status_ages(session, view)
        for group, view in groups.views.items()
        if view.members
    }


def _ask_last_changes(
    session: CtlSession, groups: Groups
) -> Mapping[int | None, str | None]:
    """Return the summary of each group's last change of leader, on a terminal only."""
    if not sys.stdout.isatty():
        return {}
    module = import_module("regnal.cli.ctl.last_change")  # lazily, as in `_ask_ages`
    return {
        group: module.ask_last_change(session, view)
        for group, view in groups.views.items()
    }


def print_members(
    groups: Groups,
    output: Format = "pretty",
    *,
    extended: bool = False,
    tree: bool = False,
    ages: Mapping[int | None, Mapping[MemberName, StatusAge]] | None = None,
    write_blocker: str | None = None,
    last_changes: Mapping[int | None, str | None] | None = None,
    with_verdict: bool = False,
) -> None:
    """Print the member table. In the `pretty` format, each group's warnings and status
    follow it. `write_blocker` is the reason why the DCS rejects writes, if one is known.
    `with_verdict` adds the absent members, the sites and the verdict to that format. A
    pipe gets the verdict only if the cluster is not safe.
    """
    ages = ages or {}
    rows: list[dict[str, Any]] = []
    verdicts = {group: judge(groups, group, write_blocker) for group in groups.views}
    for group, view in groups.views.items():
        own = member_rows(groups, group, verdicts[group])
        if ages:
            own = [row | ages[group][row["Member"]].cells() for row in own]
        if with_verdict and output == "pretty":
            own = [
                *map(without_default_tags, own),
                *absent_rows(verdicts[group], group),
            ]
        rows += as_tree(view, own) if tree else own
    columns = columns_for(rows, extended=extended) + ((AGE_COLUMN,) if ages else ())
    if groups.spans_all or (output != "pretty" and None not in groups.views):
        columns = (GROUP_COLUMN, *columns)
    if output != "pretty":
        print_table((CLUSTER_COLUMN, *columns), rows, output)
        return
    if ages:
        rows = [with_age_text(row) for row in rows]
    rows = [shorten_for_display(row) for row in rows]
    print_table(columns, rows, "pretty", title=cluster_title(groups))
    if write_blocker is not None:
        click.echo(
            f" DCS: {write_blocker}. Until then, no member can be promoted, and this "
            "table may be out of date."
        )
    for group, view in groups.views.items():
        verdict, may_promote = verdicts[group], write_blocker is None
        lines = [
            *_describe_ages(ages.get(group, {})),
            *describe_problems(verdict),
            *(describe_takeover(verdict) if may_promote else ()),
            *_describe_status(view),
        ]
        if with_verdict and may_promote:
            lines += describe_sites(groups, group, verdict)
        lines += filter(None, [(last_changes or {}).get(group)])
        if with_verdict and (verdict.level != "safe" or sys.stdout.isatty()):
            lines += describe_verdict(verdict)
        if lines and groups.spans_all:
            click.echo(f"Citus group: {group}")
        for line in lines:
            click.echo(f" {line}")


def _describe_ages(ages: Mapping[MemberName, StatusAge]) -> Iterator[str]:
    for name, age in ages.items():
        if age.error is not None:
            yield f"{name}: could not confirm its status: {age.error}"
        if age.progress is not None:
            yield f"{name}: {age.progress}"


def _describe_status(cluster: ClusterView) -> Iterator[str]:
    if (upgrade := describe_upgrade(cluster)) is not None:
        yield f"Upgrade: {upgrade}"
    if ClusterSettings.of(cluster).paused:
        yield "Maintenance mode: on"
    planned = cluster.failover
    if planned is not None and planned.scheduled_at:
        yield f"Switchover scheduled at: {planned.scheduled_at}"
        if planned.leader:
            yield f"                   from: {planned.leader}"
        if planned.candidate:
            yield f"                     to: {planned.candidate}"
