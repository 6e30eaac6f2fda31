"""`incidents` and `ack`: list the cluster's incidents, and mark them as reviewed."""

from collections.abc import Sequence
from datetime import datetime, timedelta

import click

from regnal.cli.ctl.incident_completion import complete_incidents
from regnal.cli.ctl.incident_lists import (
    ServedIncident,
    format_cause,
    format_outage,
    gather_incidents,
    open_incidents,
    parse_timestamp,
)
from regnal.cli.ctl.list import format_option
from regnal.cli.ctl.member_selection import cluster_argument, group_option
from regnal.cli.ctl.rest import CtlMemberClient, report_rejection
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.table import Format, Row, column, print_table
from regnal.messages.cluster import ClusterView

COLUMNS = (
    column("Name"),
    column("When"),
    column("What"),
    column("Cause"),
    column("Leader"),
    column("No Writes", align_right=True),
    column("State"),
)

INCIDENT_DESCRIPTIONS = {
    "primary_interrupted": "PostgreSQL of {member} exited while primary",
    "primary_stopped": "PostgreSQL of {member} was shut down",
    "backend_crashed": "a PostgreSQL process on {member} crashed",
    "primary_unresponsive": "PostgreSQL of {member} did not respond",
    "fenced": "the guard fenced {member}",
    "store_outage": "{member} could not reach the DCS",
    "stall": "the daemon of {member} stalled",
    "actor_failed": "an actor of {member} failed",
    "second_primary": "{member} ran a second primary",
    "commits_blocked": "{member} had no standby to confirm commits",
}
LEADER_CHANGE_DESCRIPTIONS = {
    "planned": "planned change of leader",
    "manual": "manual failover",
    "automatic": "failover",
    "none": "the leader key was lost",
    None: "no leader",
}

START_TOLERANCE = timedelta(milliseconds=100)
"""Time by which two diagnoses of one outage can differ, because each aligns the clocks again."""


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
    for name in _find_absent_members(shown, cluster):
        text = f"{name} is not in the cluster, so incidents that only it recorded are missing"
        click.echo(f"Warning: {text}", err=True)
    if output == "pretty":
        shown = _fold_outages(shown)
    rows = [_row(incident, pretty=output == "pretty") for incident in shown]
    title = scope if handle.group is None else f"{scope} (group: {handle.group})"
    print_table(COLUMNS, rows, output, title=f"Incidents: {title}")


def _find_absent_members(
    incidents: Sequence[ServedIncident], cluster: ClusterView
) -> list[str]:
    """Return the members that the incidents concern and that have no key in the DCS."""
    names = {str(one["member"]) for one in incidents if one.get("member")}
    return sorted(names - {member.name for member in cluster.members})


def _fold_outages(incidents: Sequence[ServedIncident]) -> list[ServedIncident]:
    """Combine the records of one outage: those that several members keep of a DCS outage, and
    those of terms that ended before writes resumed. The result has all their names, because
    each is acknowledged separately.
    """
    folded: list[ServedIncident] = []
    for incident in incidents:  # newest first
        if folded and _is_same_dcs_outage(incident, folded[-1]):
            member = f"{incident.get('member')}, {folded[-1].get('member')}"
        elif folded and _is_same_write_outage(incident, folded[-1]):
            member = str(incident.get("member"))
        else:
            folded.append(incident)
            continue
        later = folded.pop()
        folded.append(
            {
                **(later if later.get("cause") else incident),
                "name": f"{incident['name']} {later['name']}",
                "member": member,
                "began": incident.get("began"),
            }
        )
    return folded


def _is_same_write_outage(earlier: ServedIncident, later: ServedIncident) -> bool:
    """Return True if both diagnoses found the same outage, and both are in the same state."""
    began, other = (
        parse_timestamp(one.get("outage_began")) for one in (earlier, later)
    )
    if began is None or other is None:
        return False
    is_same_state = _state_cell(earlier) == _state_cell(later)
    return is_same_state and abs(began - other) <= START_TOLERANCE


def _is_same_dcs_outage(earlier: ServedIncident, later: ServedIncident) -> bool:
    """Return True if both are DCS outages that overlap and are in the same state."""
    if {earlier.get("what"), later.get("what")} != {"store_outage"}:
        return False
    ended, began = (
        parse_timestamp(earlier.get("settled")),
        parse_timestamp(later.get("began")),
    )
    overlaps = ended is None or (began is not None and began <= ended)
    return overlaps and _state_cell(earlier) == _state_cell(later)


def _row(incident: ServedIncident, *, pretty: bool) -> Row:
    # A member whose host was lost dates the incident at its last journal record, which
    # can be long before the failure. The diagnosis has the time from all journals.
    started = str(incident.get("outage_began") or incident.get("began"))
    return {
        "Name": incident["name"],
        "When": local_time(started) if pretty else started,
        "What": _describe(incident),
        "Cause": format_cause(incident) if pretty else incident.get("cause"),
        "Leader": _leader_cell(incident),
        "No Writes": format_outage(incident) if pretty else incident.get("outage"),
        "State": _state_cell(incident),
    }


def _describe(incident: ServedIncident) -> str:
    if incident.get("what") == "reign_ended":
        return LEADER_CHANGE_DESCRIPTIONS.get(
            incident.get("change"), "change of leader"
        )
    text = INCIDENT_DESCRIPTIONS.get(
        str(incident.get("what")), str(incident.get("what"))
    )
    return text.format(member=incident.get("member"))


def _leader_cell(incident: ServedIncident) -> str:
    """Return the Leader column: `old → new` for the end of a term, and otherwise the
    leader's name.
    """
    before, after = incident.get("member"), incident.get("leader")
    if incident.get("what") != "reign_ended":
        return str(after or "")
    return f"{before} → {after or 'no leader'}"


def _state_cell(incident: ServedIncident) -> str:
    parts: list[str] = []
    by = incident.get("acknowledged_by")
    if incident["open"] and by is not None:
        parts.append(f"open on {', '.join(incident['open_on'])}")
    elif incident["open"]:
        parts.append("open")
    if by is not None:
        parts.append(f"acknowledged by {by}")
    if incident.get("settled") is None:
        parts.insert(0, "going on")
    elif not parts:
        parts.append("settled")
    parts += [f"{name} must not lead" for name in incident["bars"]]
    return ", ".join(parts)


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
