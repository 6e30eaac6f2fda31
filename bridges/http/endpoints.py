"""The route table of the REST API, with a description of each endpoint.

The router serves only the endpoints in ENDPOINTS, and `openapi` builds the OpenAPI
description from the same table. An endpoint therefore cannot be missing from the description.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from regnal.bridges.http import health
from regnal.bridges.http.explain_endpoint import CONTENT_TYPES
from regnal.bridges.http.responses import JSON, METRICS
from regnal.bridges.http.schemas import (
    BOOLEAN,
    STRING,
    Schema,
    array,
    reference,
    typed,
)


class Reply(NamedTuple):
    """A possible response of an endpoint."""

    description: str
    content: Mapping[str, Schema] = MappingProxyType({"text/plain": STRING})
    """The schema of the body by media type. The default is one line of text."""


class Endpoint(NamedTuple):
    summary: str
    replies: Mapping[int, Reply | str]
    """The responses by status, except those that `openapi` adds for whole groups of
    endpoints. A string describes a response that is one line of text.
    """

    parameters: Mapping[str, Schema] = MappingProxyType({})
    body: str | None = None
    """The name of the request body's schema, or None if the body is ignored."""

    is_protected: bool = False
    """True for a GET endpoint that requires the same authorization as unsafe requests."""

    is_health_check: bool = False


def _json(name: str, description: str) -> Reply:
    return Reply(description, {JSON: reference(name)})


def _flag(description: str) -> Schema:
    return typed("boolean", description, enum=[True])


_BAD_PARAMETER = "A parameter is invalid."
_NO_CONSOLE = "The console is not available."
_LAG = typed("string", "The maximum replication lag, such as `16MB`.")
_SINCE = typed("string", "The start time, in ISO 8601 format.")

_CONDITIONS: Mapping[health.Check, str] = {
    health.is_primary: "the primary, with the leader lease",
    health.is_standby_leader: "the leader of a standby cluster",
    health.is_leader: "the leader",
    health.is_replica: "a running replica that may serve reads",
    health.is_readable: "the leader, or a replica that may serve reads",
    health.is_synchronous: "a synchronous standby",
    health.is_asynchronous: "an asynchronous standby",
    health.is_quorum: "a quorum standby",
    health.is_readable_synchronously: "the leader or a synchronous standby",
    health.is_readable_with_quorum: "the leader or a quorum standby",
    health.is_healthy: "running PostgreSQL",
}


def _health_check(check: health.Check) -> Endpoint:
    filters = {
        "lag": _LAG,
        "replication_state": typed(
            "string", "The required state, such as `streaming`."
        ),
        "tags": typed(
            "object",
            "Required tags, each in the form `tag_NAME=VALUE`.",
            patternProperties={"^tag_": STRING},
            additionalProperties=False,
        ),
    }
    return Endpoint(
        f"Check that the member is {_CONDITIONS[check]}",
        {
            200: _json("Status", "The check passed."),
            400: "There are too many parameters.",
            503: _json("Status", "The check failed."),
        },
        {} if check in health.UNTAGGED else filters,
        is_health_check=True,
    )


_STATUS_ONLY: Mapping[int, Reply | str] = {
    200: Reply("The check passed.", {}),
    400: "There are too many parameters.",
    503: Reply("The check failed.", {}),
}

_GET: Mapping[str, Endpoint] = {
    **{name: _health_check(check) for name, check in health.CHECKS.items()},
    "liveness": Endpoint(
        "Check that the daemon is working", _STATUS_ONLY, is_health_check=True
    ),
    "readiness": Endpoint(
        "Check that the member is the leader, or streams with little lag",
        _STATUS_ONLY,
        {"lag": _LAG, "mode": typed("string", enum=["apply", "write"])},
        is_health_check=True,
    ),
    "patroni": Endpoint(
        "Get the member's status",
        {200: _json("Status", "The status."), 503: "The daemon is overloaded."},
        {"now": _flag("Query PostgreSQL first.")},
    ),
    "cluster": Endpoint(
        "List the members",
        {
            200: _json("Cluster", "The members."),
            503: _json("Cluster", "The DCS is unreachable; the list may be stale."),
        },
    ),
    "history": Endpoint(
        "Get the timeline history", {200: _json("History", "The timelines.")}
    ),
    "config": Endpoint(
        "Get the dynamic configuration",
        {
            200: _json(
                "Configuration",
                "The configuration. Secrets are masked unless the client could change it.",
            ),
            502: "There is none.",
        },
    ),
    "failsafe": Endpoint(
        "List the members that failsafe mode contacts",
        {200: _json("FailsafeMembers", "The members."), 502: "There is no such list."},
    ),
    "metrics": Endpoint(
        "Get the metrics",
        {200: Reply("The Prometheus text format.", {METRICS: STRING})},
    ),
    "incidents": Endpoint(
        "List the incidents that the member observed",
        {
            200: Reply("Newest first.", {JSON: array(reference("Incident"))}),
            400: _BAD_PARAMETER,
        },
        {"open": _flag("List only unacknowledged incidents.")},
    ),
    "progress": Endpoint(
        "Get the progress of the member's clone or rewind",
        {200: _json("Progress", "The progress, or an empty object if there is none.")},
    ),
    "sources": Endpoint(
        "List the addresses from which the member connects to the others",
        {
            200: Reply(
                "The IP addresses, after the one that received the request.",
                {JSON: array(STRING)},
            )
        },
    ),
    "ui": Endpoint(
        "Get the web interface", {200: Reply("The page.", {"text/html": STRING})}
    ),
    "overview": Endpoint(
        "Get the data of the web interface", {200: _json("Overview", "The data.")}
    ),
    "forecast": Endpoint(
        "Find out what would happen if the leader's host failed now",
        {200: _json("Forecast", "The forecast."), 503: _NO_CONSOLE},
    ),
    "trends": Endpoint(
        "Get the recent write availability and replication lag",
        {200: _json("Trends", "The trends."), 400: _BAD_PARAMETER, 503: _NO_CONSOLE},
        {
            "minutes": typed(
                "integer", "The period; 60 by default.", enum=[5, 15, 60, 360]
            )
        },
    ),
    "openapi.json": Endpoint(
        "Get this description", {200: Reply("OpenAPI 3.1.", {JSON: typed("object")})}
    ),
    "journal": Endpoint(
        "Read the member's journal",
        {
            200: Reply(
                "One record per line or, with `whole`, a bundle.",
                {"application/x-ndjson": {}, "application/x-tar": {}},
            ),
            400: _BAD_PARAMETER,
            503: "There is no journal, or there are too many readers.",
        },
        {
            "since": _SINCE,
            "until": typed("string", "The end time, in ISO 8601 format."),
            "limit": typed("integer", "The maximum number of lines.", minimum=0),
            "follow": typed("boolean", "Keep sending new records."),
            "whole": typed("boolean", "Return whole segments, as a bundle."),
        },
        is_protected=True,
    ),
    "events": Endpoint(
        "Subscribe to the member's events",
        {
            200: Reply(
                "CloudEvents as server-sent events. Resume with `Last-Event-ID`.",
                {"text/event-stream": {}},
            ),
            400: _BAD_PARAMETER,
            503: "There is no journal, or there are too many subscribers.",
        },
        {
            "since": _SINCE,
            "follow": {**BOOLEAN, "default": True},
            "type": array(STRING, "Patterns of event names, such as `failover.*`."),
            "member": array(STRING, "Send only the events about these members."),
        },
        is_protected=True,
    ),
    "explain": Endpoint(
        "Explain an incident from the journals of all members",
        {
            200: Reply(
                "The report. `regnal explain --schema` prints its JSON Schema.",
                {one.partition(";")[0]: {} for one in CONTENT_TYPES.values()},
            ),
            400: _BAD_PARAMETER,
            404: "There is no such incident.",
            500: "The report could not be generated.",
            503: "Too many clients wait for a report, or there is no journal.",
        },
        {
            "incident": typed("string", "The incident's name.", default="latest"),
            "format": typed("string", enum=list(CONTENT_TYPES), default="json"),
        },
        is_protected=True,
    ),
    "access": Endpoint(
        "Check the client's credentials",
        {200: "They are valid. With a password, a cookie then admits `GET /explain`."},
        is_protected=True,
    ),
    "candidates": Endpoint(
        "Find out which members could become the leader now",
        {200: _json("Candidates", "The verdicts."), 503: "The cluster is not known."},
        is_protected=True,
    ),
    "poolers": Endpoint(
        "List the registered connection poolers",
        {200: _json("Poolers", "The poolers.")},
        is_protected=True,
    ),
}

_CONFIGURATION_REPLIES: Mapping[int, Reply | str] = {
    200: _json(
        "Configuration",
        "The new configuration. A `Regnal-Warning` header reports a likely mistake.",
    ),
    409: "The configuration was changed concurrently.",
    502: "The DCS did not confirm the write.",
}

_INVALID_TIME = "The time is invalid or in the past."

_LEADER_CHANGE_REPLIES: Mapping[int, Reply | str] = {
    200: "There is a new leader. The text names it.",
    202: "The switchover is scheduled.",
    412: "The leader is another member, or no candidate is eligible.",
    422: _INVALID_TIME,
    503: "The change failed, or its result is unknown.",
}

CITUS_ENDPOINTS = ("citus", "mpp")

ENDPOINTS: Mapping[tuple[str, str], Endpoint] = {
    **{("GET", name): endpoint for name, endpoint in _GET.items()},
    ("PATCH", "config"): Endpoint(
        "Change the dynamic configuration; null removes a key",
        _CONFIGURATION_REPLIES,
        body="Configuration",
    ),
    ("PUT", "config"): Endpoint(
        "Replace the dynamic configuration",
        _CONFIGURATION_REPLIES,
        body="Configuration",
    ),
    ("POST", "reload"): Endpoint(
        "Reload the member's configuration file", {202: "The reload is scheduled."}
    ),
    ("POST", "switchover"): Endpoint(
        "Move the leader role to another member",
        _LEADER_CHANGE_REPLIES,
        body="SwitchoverRequest",
    ),
    ("DELETE", "switchover"): Endpoint(
        "Cancel the scheduled switchover",
        {
            200: "The switchover is canceled.",
            404: "No switchover is scheduled.",
            409: "The request was changed concurrently.",
        },
    ),
    ("POST", "failover"): Endpoint(
        "Promote a member, even if there is no leader; commits can be lost",
        _LEADER_CHANGE_REPLIES,
        body="FailoverRequest",
    ),
    ("POST", "restart"): Endpoint(
        "Restart PostgreSQL on the member",
        {
            200: "PostgreSQL was restarted.",
            202: "The restart is scheduled.",
            409: "Another restart is already scheduled.",
            422: _INVALID_TIME,
            500: "A restart cannot be scheduled while the cluster is paused.",
            503: "A condition is not met, the member is busy, or the restart failed.",
        },
        body="RestartRequest",
    ),
    ("DELETE", "restart"): Endpoint(
        "Cancel the scheduled restart",
        {200: "The restart is canceled.", 404: "No restart is scheduled."},
    ),
    ("POST", "reinitialize"): Endpoint(
        "Delete the replica's data directory and clone it again",
        {
            200: "The operation has started. `GET /patroni` reports its outcome.",
            503: "The member is the leader, is busy, or could not be cloned.",
        },
        body="ReinitializeRequest",
    ),
    ("POST", "incidents"): Endpoint(
        "Acknowledge incidents",
        {
            200: _json("Acknowledged", "The result for each name."),
            404: _json("Acknowledged", "None of the names is known."),
        },
        body="AcknowledgeRequest",
    ),
    ("POST", "failsafe"): Endpoint(
        "Confirm the leader while the DCS is unreachable; sent by the leader",
        {
            200: "The member accepts the sender as leader.",
            500: "The member is itself a leader.",
            502: "Failsafe mode is off.",
        },
        body="FailsafeRequest",
    ),
    **{
        ("POST", name): Endpoint(
            "Announce a change of a Citus worker's primary; sent by its leader",
            {200: "The notice was handled or ignored."},
            body="CitusNotice",
        )
        for name in CITUS_ENDPOINTS
    },
    ("POST", "poolers"): Endpoint(
        "Wait for a command; sent by `regnal pooler`",
        {200: _json("PoolerCommand", "A command, or an empty object after 5 s.")},
        body="PoolerReport",
    ),
    ("POST", "drain"): Endpoint(
        "Make the poolers send no readers to a member; sent by `regnalctl roll`",
        {200: _json("DrainProgress", "The progress of each pooler.")},
        body="DrainRequest",
    ),
    ("POST", "upgrade"): Endpoint(
        "Check a major version upgrade, changing nothing; sent by `regnalctl upgrade`",
        {
            200: _json("UpgradeCheck", "The result of the check."),
            409: "Another check is in progress.",
            503: "The cluster has no leader.",
        },
        body="UpgradeRequest",
    ),
    ("POST", "sigterm"): Endpoint(
        "Do nothing, as Patroni does on Linux", {202: "The request was accepted."}
    ),
}
"""The endpoints, keyed by method and first path segment. HEAD and OPTIONS are routed
like GET.
"""
