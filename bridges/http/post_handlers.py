"""Convert unsafe (state-changing) requests to messages (docs/wire-contract.md, sections 4.6
to 4.9).

Only the structure of a request is validated here. The `rest` actor interprets it and
decides whether to grant it. Start with ROUTES.
"""

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Literal, NamedTuple, get_args

from regnal.bridges.http.auth import Purpose
from regnal.bridges.http.bodies import (
    Document,
    InvalidBody,
    parse_object,
)
from regnal.bridges.http.endpoints import CITUS_ENDPOINTS
from regnal.bridges.http.get_handlers import split_target
from regnal.bridges.http.request import HttpRequest
from regnal.messages.base import Observation, RequestId
from regnal.messages.booleans import as_boolean
from regnal.messages.citus import CitusNotice, CitusNoticePosted, NoticeType
from regnal.messages.requests import (
    AcknowledgementRequested,
    Caller,
    ConfigPatchRequested,
    ConfigReplaceRequested,
    FailsafePosted,
    ReinitializeRequested,
    ReloadRequested,
    RestartCancelRequested,
    RestartRequested,
    SwitchoverCancelRequested,
    SwitchoverRequested,
)

MAXIMUM_TEXT = 1000
"""Maximum length of a name, address or time in a request, in characters."""

MAXIMUM_LSN = (1 << 63) - 1


class InvalidRequest(Exception):
    """The request is malformed. The exception carries the response's status and text."""

    def __init__(self, status: int, why: str) -> None:
        super().__init__(why)
        self.status = status
        self.why = why


class RequestInput(NamedTuple):
    """The input of the functions below that build messages."""

    request: RequestId
    caller: Caller
    document: Document


def patch_config(source: RequestInput) -> Observation:
    return ConfigPatchRequested(
        request=source.request,
        caller=source.caller,
        document=json.dumps(source.document),
    )


def replace_config(source: RequestInput) -> Observation:
    return ConfigReplaceRequested(
        request=source.request,
        caller=source.caller,
        document=json.dumps(source.document),
    )


def reload(source: RequestInput) -> Observation:
    return ReloadRequested(request=source.request, caller=source.caller)


def switchover(source: RequestInput) -> Observation:
    return _change_of_leader(source, "switchover")


def failover(source: RequestInput) -> Observation:
    return _change_of_leader(source, "failover")


def _change_of_leader(
    source: RequestInput, action: Literal["switchover", "failover"]
) -> Observation:
    document = source.document
    candidate = _text(document, "candidate") or _text(document, "member")
    return SwitchoverRequested(
        request=source.request,
        caller=source.caller,
        action=action,
        leader=_text(document, "leader"),
        candidate=candidate,
        scheduled_at=_text(document, "scheduled_at"),
        site=_text(document, "site"),
        accept_collations=_flag(document, "accept_collations"),
    )


def cancel_switchover(source: RequestInput) -> Observation:
    return SwitchoverCancelRequested(request=source.request, caller=source.caller)


RESTART_FIELDS = ("schedule", "role", "postgres_version", "timeout", "restart_pending")


def restart(source: RequestInput) -> Observation:
    document = source.document
    unknown = [name for name in document if name not in RESTART_FIELDS]
    if document.get("restart_pending", False) in (None, ""):
        # False would remove the condition.
        raise InvalidRequest(400, "restart_pending must be true or false")
    return RestartRequested(
        request=source.request,
        caller=source.caller,
        schedule=_condition(document, "schedule"),
        role=_condition(document, "role"),
        postgres_version=_condition(document, "postgres_version"),
        timeout=_verbatim(document, "timeout"),
        restart_pending=_flag(document, "restart_pending"),
        unknown_filter=unknown[0][:MAXIMUM_TEXT] if unknown else None,
    )


def cancel_restart(source: RequestInput) -> Observation:
    return RestartCancelRequested(request=source.request, caller=source.caller)


def reinitialize(source: RequestInput) -> Observation:
    document = source.document
    return ReinitializeRequested(
        request=source.request,
        caller=source.caller,
        force=_flag(document, "force"),
        # Patroni's documentation uses a hyphen, but its code uses an underscore.
        from_leader=_flag(document, "from_leader") or _flag(document, "from-leader"),
    )


def failsafe(source: RequestInput) -> Observation:
    document = source.document
    slots = document.get("slots")
    if slots is None:
        slots = {}
    if not isinstance(slots, dict):
        raise InvalidRequest(400, "slots must be an object of integers")
    for name, lsn in slots.items():
        if type(lsn) is not int or not 0 <= lsn <= MAXIMUM_LSN:
            raise InvalidRequest(
                400, f"the position of slot {name[:100]!r} is not an LSN"
            )
    return FailsafePosted(
        request=source.request,
        caller=source.caller,
        name=_required(document, "name"),
        conn_url=_required(document, "conn_url"),
        api_url=_required(document, "api_url"),
        slots=tuple(sorted(slots.items())),
    )


PROMOTION_NOTICES = ("before_promote", "after_promote")

MAXIMUM_NOTICE_SECONDS = 86400
"""Maximum `timeout` and `cooldown` of a Citus notice."""


def citus_notice(source: RequestInput) -> Observation:
    """Build a notice of a Citus worker. A type that a later version may send is ignored."""
    document, notice = source.document, None
    if document.get("type") in get_args(NoticeType):
        group = document.get("group")
        if type(group) is not int or not 0 <= group < 1 << 31:
            raise InvalidRequest(400, "group must be the number of a Citus group")
        notice = CitusNotice(
            type=document["type"],
            group=group,
            leader=_required(document, "leader"),
            timeout=_seconds(document, "timeout"),
            cooldown=_seconds(document, "cooldown"),
        )
    return CitusNoticePosted(
        request=source.request, caller=source.caller, notice=notice
    )


def _seconds(document: Document, name: str) -> float:
    value = document.get(name)
    if (
        isinstance(value, bool)
        or not isinstance(value, int | float)
        or not 0 <= value <= MAXIMUM_NOTICE_SECONDS
    ):
        raise InvalidRequest(
            400,
            f"{name} must be a number of seconds from 0 to {MAXIMUM_NOTICE_SECONDS}",
        )
    return float(value)


MAXIMUM_ACKNOWLEDGED = 1000
"""Maximum number of incident names in one request. No member retains more incidents."""


def acknowledge(source: RequestInput) -> Observation:
    """Build an acknowledgment request. The `acknowledge` field is a list of names, one
    name, or `all`.
    """
    document = source.document
    names = document.get("acknowledge")
    if isinstance(names, str) and names:
        names = [names]
    if not isinstance(names, list) or not names:
        raise InvalidRequest(400, 'acknowledge must be a list of names, or "all"')
    if len(names) > MAXIMUM_ACKNOWLEDGED:
        raise InvalidRequest(
            400, f"acknowledge has more than {MAXIMUM_ACKNOWLEDGED} names"
        )
    for name in names:
        if not isinstance(name, str) or not 0 < len(name) <= MAXIMUM_TEXT:
            raise InvalidRequest(400, "acknowledge: each name must be a string")
    return AcknowledgementRequested(
        request=source.request,
        caller=source.caller,
        incidents=None if names == ["all"] else tuple(names),
        comment=_text(document, "comment"),
    )


class Route(NamedTuple):
    build: Callable[[RequestInput], Observation]
    body: Literal["none", "optional", "mandatory"]


ROUTES: Mapping[tuple[str, str], Route] = {
    ("PATCH", "config"): Route(patch_config, "mandatory"),
    ("PUT", "config"): Route(replace_config, "mandatory"),
    ("POST", "reload"): Route(reload, "none"),
    ("POST", "switchover"): Route(switchover, "mandatory"),
    ("POST", "failover"): Route(failover, "mandatory"),
    ("DELETE", "switchover"): Route(cancel_switchover, "none"),
    ("POST", "restart"): Route(restart, "optional"),
    ("DELETE", "restart"): Route(cancel_restart, "none"),
    ("POST", "reinitialize"): Route(reinitialize, "optional"),
    ("POST", "failsafe"): Route(failsafe, "mandatory"),
    ("POST", "incidents"): Route(acknowledge, "mandatory"),
    **{("POST", name): Route(citus_notice, "mandatory") for name in CITUS_ENDPOINTS},
}
"""The routes, keyed by method and first path segment."""


def route_of(request: HttpRequest) -> Route | None:
    """Return the request's route, or None if there is none."""
    return ROUTES.get((request.method, split_target(request.target)[0]))


def purpose_of(request: HttpRequest) -> Purpose:
    """Return the purpose of a protected request.

    The coordinator checks each Citus notice against the DCS. Only `before_demote` makes it
    stop clients, so that one needs a member's address.
    """
    route = route_of(request)
    if route is None or route.build not in (failsafe, citus_notice):
        return Purpose.ADMINISTRATION
    if route.build is failsafe:
        return Purpose.AVAILABILITY
    with suppress(InvalidBody):
        if parse_object(request.body).get("type") in PROMOTION_NOTICES:
            return Purpose.AVAILABILITY
    return Purpose.COORDINATION


def build_message(
    route: Route, request: HttpRequest, request_id: RequestId, caller: Caller
) -> Observation:
    """Convert a request to its message. Raise InvalidRequest if it is malformed."""
    document = _body(route, request)
    return route.build(RequestInput(request_id, caller, document))


def _body(route: Route, request: HttpRequest) -> Document:
    if route.body == "none":
        return {}
    if route.body == "mandatory" and "content-length" not in request.headers:
        raise InvalidRequest(411, "Content-Length is missing")
    if route.body == "optional" and not request.body.strip():
        return {}
    try:
        document = parse_object(request.body)
    except InvalidBody as error:
        raise InvalidRequest(400, f"Bad request: {error}") from error
    if route.body == "mandatory" and not document:
        raise InvalidRequest(400, "Bad request: the body is an empty object")
    return document


def _text(document: Document, name: str) -> str | None:
    """Return a string field, or None if it is null, missing or empty."""
    value = document.get(name)
    if value is None or value == "":
        return None
    if not isinstance(value, str):
        raise InvalidRequest(400, f"{name} must be text")
    if len(value) > MAXIMUM_TEXT:
        raise InvalidRequest(400, f"{name} is longer than {MAXIMUM_TEXT} characters")
    return value


def _required(document: Document, name: str) -> str:
    value = _text(document, name)
    if value is None:
        raise InvalidRequest(400, f"{name} is missing")
    return value


def _verbatim(document: Document, name: str) -> str | None:
    """Return a field as a string, serializing other types as JSON, so that the actor
    can validate it.
    """
    value = document.get(name)
    if value is None or isinstance(value, str):
        return value[:MAXIMUM_TEXT] if value is not None else None
    return json.dumps(value)[:MAXIMUM_TEXT]


def _condition(document: Document, name: str) -> str | None:
    """Return a field that restricts a restart, or None if it is missing.

    A null is passed on as an invalid value. If it counted as missing, a script with an
    unset variable would restart PostgreSQL immediately and in any role.
    """
    is_null = name in document and document[name] is None
    return "null" if is_null else _verbatim(document, name)


def _flag(document: Document, name: str) -> bool:
    """Return a Boolean field. Strings and numbers are accepted, because scripts send
    them.
    """
    value = document.get(name)
    flag = False if value in (None, "") else as_boolean(value)
    if flag is None:
        raise InvalidRequest(400, f"{name} must be true or false")
    return flag
