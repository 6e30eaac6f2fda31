"""`incidents` and `ack`: list the cluster's incidents, and mark them as reviewed."""

from collections.abc import Sequence
from datetime import datetime

import click

from regnal.actors.shared.slot_names import slot_name
from regnal.cli.ctl.incident_completion import complete_incidents
from regnal.cli.ctl.incident_lists import (
    format_cause,
    format_outage,
    gather_incidents,
    open_incidents,
)
from regnal.cli.ctl.list import format_option
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.rest import report_rejection
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.ctl.verdict_lines import judge
from regnal.cli.table import Format, Row, column, print_table
from regnal.console.incident_lists import (
    ServedIncident,
    describe_incident,
    describe_state,
    fold_outages,
)
from regnal.operations.groups import Groups
from regnal.operations.member_client import CtlMemberClient

COLUMNS = (
    column("Name"),
    column("When"),
    column("What"),
    column("Cause"),
    column("Leader"),
    column("No Writes", align_right=True),
    column("State"),
)


@click.command("incidents")
@cluster_argument
@group_option
@click.option("--all", "with_closed", is_flag=True, help="Include closed incidents")
@format_option
@pass_session
def incidents_command(
    session: CtlSession,
    cluster_name: str | None,
    group: int | None,
    with_closed: bool,
    output: Format,
) -> None:
    """List unacknowledged incidents"""
    scope = session.scope(cluster_name)
    handle = session.cluster(scope, group)
    cluster = handle.read()
    found = gather_incidents(CtlMemberClient(session), cluster)
    for error in found.errors:
        click.echo(f"Warning: could not get the incidents of {error}", err=True)
    if cluster.members and not found.responded:
        raise click.ClickException("could not get the incidents from any member")
    shown = found.incidents if with_closed else open_incidents(found.incidents)
    for name in _find_absent_members(shown, handle.as_groups(cluster)):
        text = f"{name} is not in the cluster, so incidents that only it recorded are missing"
        click.echo(f"Warning: {text}", err=True)
    if output == "pretty":
        # An outage can begin with an incident that is not open, such as a failed handover.
        folded = fold_outages(found.incidents)
        shown = folded if with_closed else open_incidents(folded)
    rows = [_row(incident, pretty=output == "pretty") for incident in shown]
    title = scope if handle.group is None else f"{scope} (group: {handle.group})"
    print_table(COLUMNS, rows, output, title=f"Incidents: {title}")


def _find_absent_members(
    incidents: Sequence[ServedIncident], groups: Groups
) -> list[str]:
    """Return the members that the incidents concern and that the cluster still expects back."""
    (group,) = groups.views
    # Under a leader that runs Patroni, an absent member is known only by its slot.
    absent = {slot_name(one.name) for one in judge(groups, group, None).absent}
    names = {str(one["member"]) for one in incidents if one.get("member")}
    return sorted(name for name in names if slot_name(name) in absent)


def _row(incident: ServedIncident, *, pretty: bool) -> Row:
    # A member whose host was lost dates the incident at its last journal record, which
    # can be long before the failure. The diagnosis has the time from all journals.
    started = str(incident.get("outage_began") or incident.get("began"))
    return {
        "Name": incident["name"],
        "When": local_time(started) if pretty else started,
        "What": describe_incident(incident),
        "Cause": format_cause(incident) if pretty else incident.get("cause"),
        "Leader": _leader_cell(incident),
        "No Writes": format_outage(incident) if pretty else incident.get("outage"),
        "State": describe_state(incident),
    }


def _leader_cell(incident: ServedIncident) -> str:
    """Return the Leader column: `old → new` for a change of leader, and otherwise the
    leader's name.
    """
    before, after = incident.get("member"), incident.get("leader")
    if incident.get("what") != "reign_ended" or before == after:
        return str(after or "")
    return f"{before} → {after or 'no leader'}"


def local_time(text: str) -> str:
    """Format a timestamp in local time, to the second. An invalid timestamp is returned
    unchanged.
    """
    try:
        timestamp = datetime.fromisoformat(text)
    except ValueError:
        return text
    return timestamp.astimezone().strftime("%Y-%m-%d %H:%M:%S")


@click.command("ack")
@click.argument("names", nargs=-1, shell_complete=complete_incidents)
@click.option("--all", "is_all", is_flag=True, help="Acknowledge all open incidents")
@click.option(
    "--comment", "-m", help="A note to store, such as your findings or actions"
)
@click.option(
    "--cluster",
    "cluster_name",
    help="Cluster name  [default: scope from the configuration]",
)
@group_option
@pass_session
def ack_command(
    session: CtlSession,
    names: tuple[str, ...],
    is_all: bool,
    comment: str | None,
    cluster_name: str | None,
    group: int | None,
) -> None:
    """Acknowledge incidents, marking them as reviewed

    NAMES are incident names, as listed by `regnalctl incidents`.
    """
    if bool(names) == is_all:
        raise click.UsageError("Specify either incident names or --all")
    cluster = session.cluster(session.scope(cluster_name), group).read()
    client = CtlMemberClient(session)
    body: dict[str, object] = {"acknowledge": "all" if is_all else list(names)}
    if comment:
        body["comment"] = comment
    acknowledged_on: dict[str, list[str]] = {}
    unknown: dict[str, int] = {}
    responded = 0
    for member in cluster.members:
        response = client.request_or_report(
            member, "POST", "incidents", body, "acknowledge"
        )
        if response is None:
            continue
        found = response.document()
        if response.status not in (200, 404) or "acknowledged" not in found:
            report_rejection(
                f"Failed: acknowledge for member {member.name}, "
                f"status code={response.status}, ({response.text})"
            )
            continue
        responded += 1
        for name in found["acknowledged"]:
            acknowledged_on.setdefault(name, []).append(member.name)
        for name in found.get("unknown", ()):
            unknown[name] = unknown.get(name, 0) + 1
    _report(
        acknowledged_on, [name for name, count in unknown.items() if count == responded]
    )
    client.finish()


def _report(acknowledged_on: dict[str, list[str]], unknown: Sequence[str]) -> None:
    for name, members in acknowledged_on.items():
        click.echo(f"Success: {name} is acknowledged on {', '.join(members)}")
    for name in unknown:
        report_rejection(f"Failed: no member knows an incident {name}")
    if not acknowledged_on and not unknown:
        click.echo("Nothing to acknowledge")
