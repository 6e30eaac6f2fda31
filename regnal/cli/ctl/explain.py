"""`explain`: explain an incident, using the journals of all members that are registered
in the DCS.
"""

from contextlib import AbstractContextManager
from typing import TextIO

import click

from regnal.cli.analysis.explain_options import (
    ReportFormat,
    ReportRequest,
    explain,
    report_options,
)
from regnal.cli.analysis.sources import (
    print_source_warnings,
    since_option,
    until_option,
)
from regnal.cli.ctl.incident_completion import complete_incidents
from regnal.cli.ctl.member_selection import group_option
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.progress import show_progress
from regnal.configuration.connect_addresses import api_url
from regnal.journal.progress import Progress
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.settings import COORDINATOR_GROUP
from regnal.operations.errors import CommandError
from regnal.operations.session import ClusterHandle
from regnal.replay.explain.investigation import LATEST
from regnal.replay.sources.journal_set import (
    JournalSet,
    open_journals,
    open_member_journals,
)

SOURCE_ADVICE = (
    "to include it, run `regnal explain` with its directory and a member's URL"
)


@click.command("explain")
@click.argument("incident", default=LATEST, shell_complete=complete_incidents)
@click.option(
    "--cluster",
    "cluster_name",
    help="Cluster name  [default: scope from the configuration]",
)
@group_option
@since_option
@until_option
@report_options
@pass_session
def explain_command(
    session: CtlSession,
    incident: str,
    cluster_name: str | None,
    group: int | None,
    since: str | None,
    until: str | None,
    form: ReportFormat,
    output: TextIO,
    is_list: bool,
    is_full: bool,
) -> None:
    """Explain an incident, using the members' journals

    INCIDENT is latest (the default), latest~1 (the previous one), or a name or number
    from --list.
    """
    cluster = session.cluster(session.scope(cluster_name), group)
    if incident == cluster.scope and not incident.isdecimal():
        incident = LATEST  # other commands take the cluster's name in this position
    with (
        show_progress() as progress,
        _open_journals(session, cluster, since, until, progress) as opened,
    ):
        case = _with_own_advice(opened)
        print_source_warnings(case)
        if not case.journals:
            raise click.ClickException("could not retrieve a journal from any member")
        command = click.get_current_context().command_path
        request = ReportRequest(incident, form, output, is_list, is_full, command)
        explain(case, request, since, until)


def _with_own_advice(case: JournalSet) -> JournalSet:
    """Refer to `regnal explain` for other sources, since this command accepts none."""
    problems = tuple(
        replace(one, source_advice=SOURCE_ADVICE) if one.source_advice else one
        for one in case.problems
    )
    return replace(case, problems=problems)


def _open_journals(
    session: CtlSession,
    cluster: ClusterHandle,
    since: str | None,
    until: str | None,
    progress: Progress,
) -> AbstractContextManager[JournalSet]:
    """Open the journals of the members that are registered in the DCS, and for a Citus
    worker also those of the coordinator.

    The incident might be a DCS outage. If the DCS is unreachable, discover the members
    through the REST API that the local configuration specifies.
    """
    try:
        view = cluster.read()
        is_worker = cluster.group not in (None, COORDINATOR_GROUP)
        groups = cluster.dcs.read_groups() if is_worker else {}
    except CommandError as error:
        section = session.document.get("restapi") or {}
        if not section.get("listen"):
            raise  # no local member to fall back on
        local_url = api_url(section)
        click.echo(
            f"Warning: {error}\nDiscovering the members through {local_url}",
            err=True,
        )
        return open_journals(
            [local_url.removesuffix("/patroni")],
            since=since,
            until=until,
            client=session.client,
            progress=progress,
            group=cluster.group,
        )
    return open_member_journals(
        _list_addresses(view),
        since=since,
        until=until,
        client=session.client,
        progress=progress,
        group=cluster.group,
        coordinators=_list_addresses(groups.get(COORDINATOR_GROUP)),
    )


def _list_addresses(view: ClusterView | None) -> list[tuple[MemberName, str]]:
    return [(one.name, one.api_url or "") for one in view.members] if view else []
