"""Parse the recovery target that the user requests."""

import re
from contextlib import suppress
from datetime import UTC, datetime

import click

from regnal.bridges.backups.recovery_target import (
    LsnTarget,
    NamedTarget,
    RecoveryTarget,
    TimeTarget,
)
from regnal.bridges.postgres.pgdata.wal import parse_lsn
from regnal.cli.ctl.incident_lists import gather_incidents
from regnal.cli.ctl.session import CtlSession
from regnal.cli.ctl.times import NOW, read_time
from regnal.events.translator_state import configured_ttl
from regnal.operations.member_client import CtlMemberClient
from regnal.operations.restore.incident_start import find_time_before
from regnal.operations.timestamps import local_time

NAMED_TARGET = re.compile(r"(xid|name):(.+)", re.DOTALL)
LSN_PATTERN = re.compile(r"[0-9A-Fa-f]{1,8}/[0-9A-Fa-f]{1,8}")
DAY_AND_MONTH = re.compile(r"(0?[1-9]|[12]\d|3[01])/(0?[1-9]|[12]\d|3[01])")

BARE_NUMBER = re.compile(r"\d{1,11}")
"""A number that is too short for a date with a time, and may be meant as a transaction ID."""


def parse_recovery_target(text: str) -> tuple[RecoveryTarget, str]:
    """Parse `--to`, and return the target and its description. Raise
    click.ClickException if it is invalid.
    """
    if not text.strip():
        raise click.UsageError("--to is empty. Give a recovery target, or use --latest")
    named = NAMED_TARGET.fullmatch(text.strip())
    if named is not None:
        kind, value = named.groups()
        if kind == "xid" and not value.isdecimal():
            raise click.ClickException(
                f"{value!r} is not a valid transaction ID: it must be a number"
            )
        if kind == "xid":
            # PostgreSQL would read a leading zero as an octal prefix.
            return NamedTarget("xid", str(int(value))), text.strip()
        return NamedTarget("name", value), text.strip()
    if ambiguous := DAY_AND_MONTH.fullmatch(text.strip()):
        raise click.ClickException(
            f"{text!r} could be a date or an LSN. Give a time such as '2026-12-24 02:13', or "
            f"write the LSN as {ambiguous[1]}/{ambiguous[2]:0>8}"
        )
    if LSN_PATTERN.fullmatch(text.strip()):
        return LsnTarget(parse_lsn(text)), text.strip()
    if text.strip().lower() == NOW:
        return None, "the end of the archive"
    if not BARE_NUMBER.fullmatch(text.strip()):
        with suppress(ValueError):
            return _time_target(read_time(text))
    raise click.ClickException(
        f"{text!r} is not a complete recovery target. Give a time such as "
        "'2026-12-24 02:13', an LSN, xid:NUMBER or name:POINT"
    )


def target_before_incident(
    session: CtlSession, cluster_name: str | None, name: str
) -> tuple[RecoveryTarget, str]:
    """Return a target that precedes the named incident, and its description. Raise
    click.ClickException if no member has the incident, or if its start is unknown.
    """
    view = session.cluster(session.scope(cluster_name)).read()
    for incident in gather_incidents(CtlMemberClient(session), view).incidents:
        if incident["name"] == name:
            return _time_target(find_time_before(incident, configured_ttl(view.config)))
    raise click.ClickException(
        f"No member knows the incident {name}: `regnalctl incidents --all` lists them"
    )


def _time_target(timestamp: datetime) -> tuple[RecoveryTarget, str]:
    if timestamp > datetime.now(UTC):
        raise click.ClickException(f"{local_time(timestamp)} is in the future")
    local = timestamp.astimezone()
    return TimeTarget(timestamp), local.isoformat(sep=" ")
