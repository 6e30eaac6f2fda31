"""`history`: list the timeline changes in the cluster's `history` key.

By default, the output is the same as patronictl's. `--causes` adds details from the
incident that caused each change.
"""

from collections.abc import Sequence
from typing import Any

import click

from regnal.cli.ctl.incident_lists import (
    format_cause,
    format_outage,
    gather_incidents,
    incident_for_history_entry,
)
from regnal.cli.ctl.list import format_option
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import Format, column, print_table
from regnal.console.incident_lists import ServedIncident
from regnal.messages.cluster import ClusterView
from regnal.operations.member_client import CtlMemberClient

COLUMNS = (
    column("TL", align_right=True),
    column("LSN", align_right=True),
    column("Reason"),
    column("Timestamp"),
    column("New Leader"),
)
CAUSE_COLUMNS = (
    column("Cause"),
    column("By"),
    column("Outage", align_right=True),
)


@click.command("history")
@cluster_argument
@group_option
@click.option(
    "--causes",
    is_flag=True,
    help="Add the cause, the initiator and the write outage of each change",
)
@format_option
@pass_session
def history_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    causes: bool,
    output: Format,
) -> None:
    """Show the history of failovers/switchovers"""
    cluster = session.cluster(session.scope(cluster_name), group).read()
    rows = [
        {
            "TL": line.timeline,
            "LSN": line.lsn,
            "Reason": line.reason,
            "Timestamp": line.at or "",
            "New Leader": line.leader or "",
        }
        for line in cluster.history or ()
    ]
    if not causes:
        print_table(COLUMNS, rows, output)
        return
    incidents = _fetch_incidents(session, cluster)
    for row, line in zip(rows, cluster.history or (), strict=True):
        row |= _cause_cells(
            incident_for_history_entry(line, incidents), pretty=output == "pretty"
        )
    print_table((*COLUMNS, *CAUSE_COLUMNS), rows, output)


def _fetch_incidents(
    session: CtlSession, cluster: ClusterView
) -> Sequence[ServedIncident]:
    found = gather_incidents(CtlMemberClient(session), cluster)
    for error in found.errors:
        click.echo(f"Warning: could not get the incidents of {error}", err=True)
    return found.incidents


def _cause_cells(incident: ServedIncident | None, *, pretty: bool) -> dict[str, Any]:
    if incident is None:
        return {}
    return {
        "Cause": format_cause(incident) if pretty else incident.get("cause"),
        "By": incident.get("author"),
        "Outage": format_outage(incident) if pretty else incident.get("outage"),
    }
