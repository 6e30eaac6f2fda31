"""`verdict`: print whether clusters are safe, with the exit status of a monitoring plugin."""

import json
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import click

from regnal.cli.ctl.cluster_verdicts import (
    ClusterVerdict,
    judge_namespace,
    judge_scopes,
)
from regnal.cli.ctl.completion import complete_scope
from regnal.cli.ctl.member_selection import group_option
from regnal.cli.ctl.modes import reject_unused
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.console.verdict_outputs import verdict_document
from regnal.messages.identity import cluster_name
from regnal.operations.errors import CommandError

_STATUSES = {"down": 2, "unknown": 3, "at_risk": 1, "safe": 0}
"""The exit status of a Nagios plugin for each level, the most urgent first. A cluster in an
unknown state may be down.
"""


class _PluginCommand(click.Command):
    """A command whose errors exit as `unknown`, because 1 and 2 describe a cluster."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        with _failing_as_unknown():
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with _failing_as_unknown():
            return super().invoke(ctx)


@click.command("verdict", cls=_PluginCommand)
@click.argument("cluster_names", nargs=-1, shell_complete=complete_scope)
@click.option(
    "--all", "is_all", is_flag=True, help="Judge all clusters in the namespace"
)
@group_option
@click.option(
    "--format",
    "-f",
    "output",
    type=click.Choice(("pretty", "json")),
    default="pretty",
    help="Output format",
)
@pass_session
def verdict_command(
    session: CtlSession,
    cluster_names: tuple[str, ...],
    is_all: bool,
    group: int | None,
    output: str,
) -> None:
    """Report whether clusters are safe, for monitoring

    The exit status is 0 if all are safe, 1 if one is at risk, 2 if one is down, and 3
    if that is unknown, as when the DCS is unreachable or an argument is invalid.
    The clusters can run Regnal or Patroni.
    """
    if is_all:
        unused = {"CLUSTER_NAMES": cluster_names, "--group": group is not None}
        reject_unused("--all", unused)
        results = judge_namespace(session)
    else:
        results = judge_scopes(session, cluster_names or (session.scope(None),), group)
    results.sort(key=lambda one: list(_STATUSES).index(one.level))
    if output == "json":
        click.echo(json.dumps([_document(one) for one in results]))
    else:
        for line in _describe(results):
            click.echo(line)
    click.get_current_context().exit(_STATUSES[results[0].level])


def _document(result: ClusterVerdict) -> dict[str, Any]:
    empty: dict[str, Any] = {"leader_loss": None, "findings": []}
    return {
        "cluster": result.scope,
        "group": result.group,
        **(empty if result.verdict is None else verdict_document(result.verdict)),
        "level": result.level,
        "error": result.error,
    }


def _describe(results: Sequence[ClusterVerdict]) -> Iterator[str]:
    """The first line stands alone, because a monitoring system may show no other."""
    if len(results) > 1:
        counts = Counter(one.level for one in results)
        levels = (f"{counts[one]} {_in_words(one)}" for one in _STATUSES if counts[one])
        yield f"{len(results)} clusters: {', '.join(levels)}"
    for result in results:
        yield from _describe_cluster(result)


def _describe_cluster(result: ClusterVerdict) -> Iterator[str]:
    title = _in_words(result.level)
    if result.scope is not None:
        title = f"{cluster_name(result.scope, result.group)}: {title}"
    verdict = result.verdict
    if verdict is None:
        yield f"{title}: {result.error}"
        return
    findings = [one for one in verdict.findings if one.severity != "note"]
    codes = ", ".join(dict.fromkeys(one.code for one in findings))
    yield f"{title} ({codes})" if codes else title
    for one in findings:
        yield f" - {one}"
        yield f"   Remedy: {one.remedy}"
    if verdict.leader_loss is not None:
        yield f" If the leader's host is lost: {verdict.leader_loss}"


def _in_words(level: str) -> str:
    return level.replace("_", " ")


@contextmanager
def _failing_as_unknown() -> Iterator[None]:
    try:
        try:
            yield
        except CommandError as error:
            raise click.ClickException(str(error)) from error
    except click.ClickException as error:
        error.show()
        raise click.exceptions.Exit(_STATUSES["unknown"]) from error
