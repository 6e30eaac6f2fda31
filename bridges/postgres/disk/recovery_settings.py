"""How a standby recovers: the signal file and the recovery parameters.

Up to 11 they are in recovery.conf, which makes the server a standby by being
there; from 12 on they are ordinary parameters beside an empty signal file
(PostgreSQL 12 release notes, E.1.3.2).
"""

from collections.abc import Mapping
from dataclasses import field, replace
from typing import Any, Literal

from regnal.bridges.postgres.disk.conninfo import upstream_conninfo
from regnal.bridges.postgres.guc.values import as_text, parse_boolean
from regnal.bridges.postgres.programs.options import PostgresOptions
from regnal.messages.frozen import frozen
from regnal.messages.postgres import Upstream

TARGETS = (
    "recovery_target",
    "recovery_target_lsn",
    "recovery_target_name",
    "recovery_target_time",
    "recovery_target_xid",
)
"""Where a point-in-time recovery ends; one left over would end a standby."""

OF_RECOVERY_CONF = frozenset(
    {
        *TARGETS,
        "restore_command",
        "archive_cleanup_command",
        "recovery_end_command",
        "recovery_min_apply_delay",
        "recovery_target_action",
        "recovery_target_inclusive",
        "recovery_target_timeline",
        "standby_mode",
        "primary_conninfo",
        "primary_slot_name",
        "trigger_file",
    }
)
"""What that file takes; anything else in it keeps the server from starting."""

ALL_NAMES = OF_RECOVERY_CONF | {"promote_trigger_file"}
OURS = frozenset({"standby_mode", "primary_conninfo", "primary_slot_name"})


@frozen
class Recovery:
    """What the server does with WAL that it did not write itself."""

    signal: Literal["standby", "recovery"] | None
    """Which signal file there is, or recovery.conf of that kind; None: neither."""

    settings: Mapping[str, str] = field(default_factory=dict)


def recovery_for(
    options: PostgresOptions,
    role: Literal["primary", "standby"],
    upstream: Upstream | None,
    server_version: int,
) -> Recovery:
    """The recovery of a member in this role.

    A primary keeps restore_command and the like on 12+: pg_rewind reads them from
    its configuration, and nothing has to be restarted when it is promoted.
    """
    if role == "primary" and server_version < 120000:
        return Recovery(None)
    given = {**options.recovery_conf, **_remote_settings(options, upstream)}
    if server_version < 120000 and options.restore_command:
        # Later ones find it in their other files.
        given.setdefault("restore_command", options.restore_command)
    settings = user_settings(given, server_version)
    for name in (*OURS, *TARGETS):
        settings.pop(name, None)
    if server_version >= 120000:
        settings |= dict.fromkeys(TARGETS, "")
    # A primary keeps it, since a start alone takes it out: every server that was ever
    # promoted would wait for a restart.
    settings.setdefault("recovery_target_timeline", "latest")
    if role == "primary":
        return Recovery(None, settings)
    if server_version < 120000:
        settings["standby_mode"] = "on"
    if upstream is not None:
        settings |= _streaming_settings(options, upstream, server_version)
    return Recovery("standby", settings)


def user_settings(given: Mapping[str, Any], server_version: int) -> dict[str, str]:
    """Recovery parameters as a person wrote them, in the terms of this version.

    Up to 11, what recovery.conf does not take is left out: the server would not
    start.
    """
    settings: dict[str, str] = {}
    for name, value in given.items():
        text = as_text(value)
        key = _translated(str(name).strip().lower(), server_version)
        if text is None or key is None:
            continue
        if server_version >= 120000 or key in OF_RECOVERY_CONF:
            settings[key] = text
    return settings


def without_archive(options: PostgresOptions) -> PostgresOptions:
    """For a server that shall replay no more than what is on its disk."""
    commands = dict.fromkeys(("restore_command", "recovery_end_command"), "")
    return replace(options, recovery_conf={**options.recovery_conf, **commands})


def bootstrap_recovery(given: Mapping[str, Any], server_version: int) -> Recovery:
    """The point-in-time recovery of a custom bootstrap method.

    Unless told otherwise it ends with a promotion, since a new cluster must become
    writable, and goes along the newest timeline.
    """
    settings = user_settings(given, server_version)
    standby_mode = given.get("standby_mode")
    settings.pop("standby_mode", None)
    settings.setdefault("recovery_target_timeline", "latest")
    settings.setdefault("recovery_target_action", "promote")
    if server_version >= 120000:
        # In this order: to PostgreSQL an empty target after one that is set is a second.
        unset = (name for name in TARGETS if name not in settings)
        settings = {**dict.fromkeys(unset, ""), **settings}
    elif standby_mode is not None:
        settings["standby_mode"] = as_text(standby_mode) or "off"
    is_standby = standby_mode is not None and parse_boolean(as_text(standby_mode) or "")
    return Recovery("standby" if is_standby else "recovery", settings)


def ends_in_promotion(recovery: Recovery) -> bool:
    """Whether the server becomes writable by itself when recovery has ended."""
    if recovery.signal != "recovery":
        return False
    action = recovery.settings.get("recovery_target_action", "promote")
    return action.strip().lower() == "promote"


def _streaming_settings(
    options: PostgresOptions, upstream: Upstream, server_version: int
) -> dict[str, str]:
    settings = {
        "primary_conninfo": upstream_conninfo(
            options, upstream, server_version=server_version
        )
    }
    if upstream.slot:
        settings["primary_slot_name"] = upstream.slot
    return settings


def _remote_settings(
    options: PostgresOptions, upstream: Upstream | None
) -> dict[str, str]:
    """What the standby_cluster section wants of all members; the delay is for the
    one that follows the remote cluster (the others would add theirs to it)."""
    remote = options.remote
    if remote is None:
        return {}
    follows_remote = upstream is None or upstream.member is None
    settings = {
        "restore_command": remote.restore_command,
        "archive_cleanup_command": remote.archive_cleanup_command,
        "recovery_min_apply_delay": remote.recovery_min_apply_delay
        if follows_remote
        else None,
    }
    return {name: value for name, value in settings.items() if value}


def _translated(name: str, server_version: int) -> str | None:
    """None: the parameter has no meaning in this version."""
    if name == "pause_at_recovery_target":  # gone since 9.5
        return None
    if name in ("trigger_file", "promote_trigger_file"):
        if server_version >= 160000:
            return None
        return "promote_trigger_file" if server_version >= 120000 else "trigger_file"
    if server_version >= 120000 and name == "standby_mode":
        return None
    return name
