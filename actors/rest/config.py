"""Handle requests to change the dynamic configuration or to reload (docs/wire-contract.md
4.6).
"""

import json
from typing import Any

from regnal.actors.rest.responses import (
    ReceiveTime,
    add_pending,
    finish_pending,
    json_response,
    remove_pending,
    replace_pending,
    respond,
    text_response,
)
from regnal.actors.rest.state import ConfigWrite, RestState
from regnal.actors.rest.status import parse_object
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.config_changes import with_author, without_author
from regnal.actors.shared.saved_configuration import (
    with_current_records,
    without_outdated_records,
)
from regnal.actors.shared.upgrade import (
    stops_the_leader,
    upgrade_in,
)
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.cluster import KeyRefused, KeyUnconfirmed, KeyWritten, Revision
from regnal.messages.dcs_commands import ReadCluster, WriteConfig
from regnal.messages.frozen import replace
from regnal.messages.requests import (
    Caller,
    ConfigPatchRequested,
    ConfigReplaceRequested,
    ReloadRequested,
)
from regnal.messages.settings import ReloadConfiguration

DEFAULT_WRITE_TIMEOUT = 10.0
"""Timeout in seconds for a DCS write before the settings are known."""

MAX_PATCH_RETRIES = 5
"""Number of times that a patch is retried after a concurrent write."""

PAUSE_DURING_UPGRADE = (
    "An upgrade or its undo is stopping the primary, and a pause would leave it stopped. Wait, or "
    "cancel the upgrade with `regnalctl upgrade --undo`, or the undo with `--finish`"
)


def patch_the_configuration(
    rest: RestState, request_message: ConfigPatchRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `PATCH /config` by merging the patch into the existing configuration.

    The request fails if the `config` key is missing. Otherwise a cluster whose keys
    were wiped would get a configuration that consists only of the patch (REST-16,
    DCS-12).
    """
    view = rest.cluster
    if view is None or view.config is None:
        return respond(
            rest, request_message.request, 503, "There is no config key to change"
        )
    write = ConfigWrite(
        request_message.request,
        "{}",
        "PATCH",
        patch=request_message.document,
        by=_name_of(request_message.caller),
    )
    return _merge(add_pending(rest, write), write, received_at)


def _merge(
    rest: RestState, write: ConfigWrite, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Merge the patch into the known configuration and write the result.

    If the patch changes nothing, confirm that with a fresh DCS read before responding.
    """
    view = rest.cluster
    if view is None or view.config is None:
        return finish_pending(
            rest, write.request, 503, "There is no config key to change"
        )
    current = without_author(parse_object(view.config))
    patch = without_author(json.loads(write.patch))
    desired = merge(current, without_outdated_records(current, patch))
    merged = replace(write, document=json.dumps(desired), is_reading=False)
    if _canonical_json(desired) != _canonical_json(current):
        return _write(
            replace_pending(rest, merged), merged, view.config_revision, received_at.now
        )
    if not write.is_reading:
        return _read(rest, merged, received_at.now)
    return RuleResult(
        remove_pending(rest, write.request),
        (json_response(write.request, merged.document),),
    )


def _read(rest: RestState, write: ConfigWrite, now: Instant) -> RuleResult[RestState]:
    """Read the DCS before merging, because another member may have just written the
    key.
    """
    return RuleResult(
        replace_pending(rest, replace(write, is_reading=True)),
        (ReadCluster(deadline=now + _dcs_timeout(rest)),),
    )


def merge_into_what_was_read(
    rest: RestState, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Continue the patches that were waiting for a DCS read (REST-16)."""
    emitted: list[Message] = []
    for pending in rest.pending:
        if isinstance(pending, ConfigWrite) and pending.is_reading:
            merged = _merge(rest, pending, received_at)
            rest = merged.state
            emitted += merged.emitted
    return RuleResult(rest, tuple(emitted))


def give_up_what_cannot_be_read(rest: RestState) -> RuleResult[RestState]:
    """Fail the patches that were waiting for a read, because the DCS is unreachable."""
    emitted: list[Message] = []
    for pending in rest.pending:
        if isinstance(pending, ConfigWrite) and pending.is_reading:
            rest = remove_pending(rest, pending.request)
            emitted.append(
                text_response(pending.request, 503, "The DCS is not responding")
            )
    return RuleResult(rest, tuple(emitted))


def replace_the_configuration(
    rest: RestState, request_message: ConfigReplaceRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `PUT /config` by replacing the configuration unconditionally (REST-16).

    The record of a point-in-time recovery is kept, because without it a member with
    obsolete data could become the leader (BACK-13).
    """
    config = rest.cluster.config if rest.cluster is not None else None
    given = json.loads(request_message.document)
    stored = without_author(parse_object(config or "{}"))
    desired = with_current_records(stored, without_author(given))
    if config is not None and _canonical_json(stored) == _canonical_json(desired):
        return RuleResult(
            rest, (json_response(request_message.request, request_message.document),)
        )
    document = request_message.document if desired == given else json.dumps(desired)
    write = ConfigWrite(
        request_message.request, document, "PUT", by=_name_of(request_message.caller)
    )
    return _write(add_pending(rest, write), write, None, received_at.now)


def _write(
    rest: RestState, write: ConfigWrite, if_revision: Revision | None, now: Instant
) -> RuleResult[RestState]:
    if _pauses_an_upgrade(rest, write):
        return finish_pending(rest, write.request, 409, PAUSE_DURING_UPGRADE)
    document, view = json.loads(write.document), rest.cluster
    if view is not None and view.config is not None:
        stored = parse_object(view.config)
        document = with_author(stored, document, view.config_revision, write.by)
    command = WriteConfig(
        document=_compact(document),
        if_revision=if_revision,
        deadline=now + _dcs_timeout(rest),
        request=write.request,
    )
    return RuleResult(rest, (command,), {"if_revision": if_revision})


def _name_of(caller: Caller) -> str:
    return "@".join(filter(None, (caller.username, caller.address)))


def _pauses_an_upgrade(rest: RestState, write: ConfigWrite) -> bool:
    stored = parse_object((rest.cluster.config if rest.cluster else None) or "{}")
    is_new = parse_object(write.document).get("pause") and not stored.get("pause")
    return bool(is_new) and stops_the_leader(upgrade_in(stored))


def _dcs_timeout(rest: RestState) -> Seconds:
    return (
        rest.settings.retry_timeout
        if rest.settings is not None
        else DEFAULT_WRITE_TIMEOUT
    )


def handle_config_write_result(
    rest: RestState,
    write: ConfigWrite,
    outcome: KeyWritten | KeyRefused | KeyUnconfirmed,
    received_at: ReceiveTime,
) -> RuleResult[RestState]:
    match outcome:
        case KeyWritten():
            return RuleResult(
                remove_pending(rest, write.request),
                (json_response(write.request, write.document),),
            )
        case KeyRefused() if (
            write.method == "PATCH" and write.refused < MAX_PATCH_RETRIES
        ):
            again = replace(write, refused=write.refused + 1)
            return _read(rest, again, received_at.now)
        case KeyRefused() if write.method == "PATCH":
            return finish_pending(
                rest, write.request, 409, "The configuration was changed concurrently"
            )
        case KeyRefused():
            return finish_pending(
                rest, write.request, 502, "The configuration was not written"
            )
        case KeyUnconfirmed(error=error):
            status = 503 if write.method == "PATCH" else 502
            return finish_pending(
                rest,
                write.request,
                status,
                f"The configuration may not have been written: {error}",
            )


def reload_the_configuration(
    rest: RestState, request_message: ReloadRequested, received_at: ReceiveTime
) -> RuleResult[RestState]:
    """Handle `POST /reload`, which has the same effect as SIGHUP (REST-17)."""
    return RuleResult(
        rest,
        (
            text_response(request_message.request, 202, "reload scheduled"),
            ReloadConfiguration(),
        ),
    )


def merge(current: dict[str, Any], patch: dict[str, Any]) -> dict[str, Any]:
    """Apply a patch: objects are merged, null removes a key, and other values replace
    it.

    A new subtree is inserted unchanged, because in `slots` a null denotes a physical
    slot.
    """
    merged = dict(current)
    for name, value in patch.items():
        existing = merged.get(name)
        if value is None:
            merged.pop(name, None)
        elif isinstance(value, dict) and isinstance(existing, dict):
            merged[name] = merge(existing, value)
        else:
            merged[name] = value
    return merged


def _canonical_json(document: dict[str, Any]) -> str:
    """Return canonical JSON for comparison. Unlike JSON, Python treats 1 and True as
    equal.
    """
    return json.dumps(document, sort_keys=True)


def _compact(document: dict[str, Any]) -> str:
    """Return JSON without whitespace, the format of all DCS keys."""
    return json.dumps(document, separators=(",", ":"))
