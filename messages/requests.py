"""Messages for REST API requests and their responses.

The HTTP bridge checks a request's authorization and format, emits one of these
messages, and waits for the `RequestAnswered` that has the same `request` ID.
"""

from typing import ClassVar, Literal

from regnal.messages.base import (
    LSN,
    Command,
    Decision,
    JsonText,
    MemberName,
    Observation,
    RequestId,
    Seconds,
    Value,
)

REINITIALIZE_WITHIN: Seconds = 60.0
"""Time within which a requested reinitialization must start.

PostgreSQL may have to be stopped first, or another intent canceled.
"""


class Caller(Value):
    """The client that sent a request."""

    address: str
    username: str | None
    """The user name from HTTP basic authentication, if any."""

    user_agent: str | None


class SwitchoverRequested(Observation):
    """A `POST /switchover` or `POST /failover` request. Only the types of its fields
    have been validated.
    """

    kind: Literal["switchover_requested"] = "switchover_requested"
    request: RequestId
    caller: Caller
    action: Literal["switchover", "failover"]
    leader: MemberName | None
    candidate: MemberName | None
    scheduled_at: str | None
    site: str | None = None
    """If set, the new leader is the best candidate at this site."""

    accept_collations: bool = False
    """True if the caller consents to a candidate with other collations."""


class SwitchoverCancelRequested(Observation):
    """`DELETE /switchover`."""

    kind: Literal["switchover_cancel_requested"] = "switchover_cancel_requested"
    request: RequestId
    caller: Caller


class StatusAsked(Observation):
    """A `GET /patroni?now` request for a fresh status instead of the result of the last
    poll. A stalled member does not respond.
    """

    kind: Literal["status_asked"] = "status_asked"
    routine: ClassVar[bool] = True
    request: RequestId
    caller: Caller


class CandidatesAsked(Observation):
    """A `GET /candidates` request, which asks which members respond and could replace
    the leader now.
    """

    kind: Literal["candidates_asked"] = "candidates_asked"
    routine: ClassVar[bool] = True
    request: RequestId
    caller: Caller


class RestartRequested(Observation):
    """`POST /restart`."""

    kind: Literal["restart_requested"] = "restart_requested"
    request: RequestId
    caller: Caller
    schedule: str | None
    role: str | None
    postgres_version: str | None
    timeout: str | None
    restart_pending: bool
    unknown_filter: str | None
    """The name of the first unrecognized field in the request, if any."""


class RestartCancelRequested(Observation):
    """`DELETE /restart`."""

    kind: Literal["restart_cancel_requested"] = "restart_cancel_requested"
    request: RequestId
    caller: Caller


class ReloadRequested(Observation):
    """`POST /reload`."""

    kind: Literal["reload_requested"] = "reload_requested"
    request: RequestId
    caller: Caller


class ReinitializeRequested(Observation):
    """`POST /reinitialize`."""

    kind: Literal["reinitialize_requested"] = "reinitialize_requested"
    request: RequestId
    caller: Caller
    force: bool
    from_leader: bool


class ConfigPatchRequested(Observation):
    """`PATCH /config`; `document` is a JSON object."""

    kind: Literal["config_patch_requested"] = "config_patch_requested"
    request: RequestId
    caller: Caller
    document: JsonText


class ConfigReplaceRequested(Observation):
    """`PUT /config`; `document` is a JSON object."""

    kind: Literal["config_replace_requested"] = "config_replace_requested"
    request: RequestId
    caller: Caller
    document: JsonText


class FailsafePosted(Observation):
    """`POST /failsafe` from the primary."""

    kind: Literal["failsafe_posted"] = "failsafe_posted"
    request: RequestId
    caller: Caller
    name: MemberName
    conn_url: str
    api_url: str
    slots: tuple[tuple[str, LSN], ...]


class AcknowledgementRequested(Observation):
    """A `POST /incidents` request to acknowledge incidents."""

    kind: Literal["acknowledgement_requested"] = "acknowledgement_requested"
    request: RequestId
    caller: Caller
    incidents: tuple[str, ...] | None
    """The IDs of the incidents, or None for all open incidents."""

    comment: str | None


class RequestRejected(Observation):
    """The HTTP bridge rejected an unauthorized or malformed request without involving
    an actor.
    """

    kind: Literal["request_rejected"] = "request_rejected"
    caller: Caller
    method: str
    path: str
    status: int
    why: str


class ResponseHeader(Value):
    name: str
    value: str


class RequestAnswered(Command):
    """Send the response to a request. Further responses to the same request are
    discarded.
    """

    kind: Literal["request_answered"] = "request_answered"
    report_template: ClassVar[str] = "responded with {status}: {body}"
    request: RequestId
    status: int
    body: str
    content_type: str = "text/html"
    """The type that Patroni would send. Any body except JSON is sent as plain text."""

    headers: tuple[ResponseHeader, ...] = ()


class ReinitializeWanted(Decision):
    """A validated reinitialize request, for the election actor to carry out."""

    kind: Literal["reinitialize_wanted"] = "reinitialize_wanted"
    request: RequestId
    force: bool
    from_leader: bool


class RestartWanted(Decision):
    """A validated restart request that is due, for the election actor to carry out."""

    kind: Literal["restart_wanted"] = "restart_wanted"
    request: RequestId | None
    """The request that awaits a response, or None for a scheduled restart."""

    timeout: float | None
    """The start timeout in seconds, or None to use `primary_start_timeout`."""


class ScheduledRestartChanged(Decision):
    """This member's scheduled restart, which it publishes in its member key, has
    changed.
    """

    kind: Literal["scheduled_restart_changed"] = "scheduled_restart_changed"
    document: JsonText | None
    """The `scheduled_restart` object (docs/wire-contract.md, 2.1), or None if no restart is
    scheduled.
    """
