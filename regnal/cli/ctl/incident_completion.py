"""Shell completion of incident names, which needs the members' REST API."""

from collections.abc import Iterable

import click

from regnal.cli.ctl.completion import completer, open_session, read_cluster
lazy from regnal.cli.ctl.incident_lists import gather_incidents
lazy from regnal.operations.member_client import CtlMemberClient


@completer
def complete_incidents(context: click.Context) -> Iterable[str]:
    session = open_session(context)
    found = gather_incidents(CtlMemberClient(session), read_cluster(session, context))
    return (str(incident.get("name")) for incident in found.incidents)
