"""The stable span and attribute names on which queries in a tracing backend can rely.

Attributes follow the OpenTelemetry conventions where these exist
(https://opentelemetry.io/docs/specs/semconv/), and otherwise start with `regnal.`.
docs/events.md lists them.
"""

from typing import Final, Literal, TypeAlias, get_args

from regnal.events.spans.span import Attribute
from regnal.messages.base import MemberName
from regnal.messages.identity import cluster_name

RootName = Literal[
    "failover",
    "switchover",
    "failover averted",
    "upgrade undo",
    "restore",
    "bootstrap",
    "reinitialize",
    "rebuild",
    "fencing",
    "postgres crash",
    "postgres hang",
    "primary down",
    "shutdown",
    "dcs outage",
    "stall",
    "actor failure",
    "upgrade",
    "restart",
    "promotion",
    "start",
    "step down",
    "follow",
    "suspicion",
    "upkeep",
]
"""The type of a trace, which is also the name of its root span. If several apply, the
first is used.
"""

ROUTINE_ROOTS: frozenset[RootName] = frozenset({"suspicion", "upkeep"})
"""Trace types that are not incidents. They are exported only if sampling is enabled."""

MemberSpanName: TypeAlias = Literal[
    "hand over", "step down", "rejoin", "follow", "shutdown", "rebuild", "reinitialize"
]
"""Name of the top-level span of a member that does not export the trace's root."""

PhaseName = Literal["detection", "decision", "elect", "promotion", "fencing", "rejoin"]
"""The phases of an incident on one member. `detection`, `decision` and `promotion` mean
the same as in `regnal explain`. `elect` is nested in `decision`, and `fencing` in
`promotion`.
"""

ROOTS: tuple[str, ...] = get_args(RootName)
PHASES: tuple[str, ...] = get_args(PhaseName)

# Attributes of a resource.
SERVICE: Final = "service.name"
SERVICE_NAMESPACE: Final = "service.namespace"
SERVICE_INSTANCE: Final = "service.instance.id"

# Attributes of spans.
INCIDENT: Final = "regnal.incident"
FORMER: Final = "regnal.leader.former"
LEADER: Final = "regnal.leader"
REVISION: Final = "regnal.leader.revision"
CHANGE: Final = "regnal.change"
RULE: Final = "regnal.rule"
ACTOR: Final = "regnal.actor"
MESSAGE: Final = "regnal.message.id"
REASON: Final = "regnal.reason.code"
REASON_TEXT: Final = "regnal.reason.text"
OUTCOME: Final = "regnal.outcome"
CANDIDATES: Final = "regnal.election.candidates"
REQUEST: Final = "regnal.request.id"
MODE: Final = "regnal.stop.mode"
ROLE: Final = "regnal.postgres.role"
UPSTREAM: Final = "regnal.upstream"
TIMELINE: Final = "regnal.postgres.timeline"
POSITION: Final = "regnal.postgres.lsn"
DIVERGENCE: Final = "regnal.divergence"
LOST_COMMITS: Final = "regnal.lost.commits"
LOST_WAL: Final = "regnal.lost.wal_bytes"
METHOD: Final = "regnal.clone.method"
VERSION: Final = "regnal.upgrade.version"
PG_UPGRADE_TIME: Final = "regnal.upgrade.pg_upgrade_seconds"
SLOT: Final = "regnal.slot"
SYNCHRONOUS: Final = "regnal.synchronous_standby_names"
KEY: Final = "regnal.dcs.key"
UNANSWERED: Final = "regnal.probe.unanswered"
DROPPED: Final = "regnal.spans.dropped"
LINK: Final = "regnal.link"
UNFINISHED: Final = "regnal.unfinished"
DATABASE: Final = "db.system.name"
ERROR: Final = "error.type"
EXIT_CODE: Final = "process.exit.code"
PID: Final = "process.pid"
SIGNAL: Final = "regnal.postgres.signal"
ADDRESS: Final = "server.address"
PORT: Final = "server.port"
STATUS: Final = "http.response.status_code"
CITUS_GROUP: Final = "regnal.citus.group"

SCOPE_NAME: Final = "regnal"
"""Name of the OpenTelemetry instrumentation scope."""


def resource(
    scope: str, member: MemberName, group: int | None = None
) -> dict[str, Attribute]:
    """Return the OpenTelemetry resource attributes of a member."""
    return {
        SERVICE: "regnal",
        SERVICE_NAMESPACE: cluster_name(scope, group),
        SERVICE_INSTANCE: member,
        **({} if group is None else {CITUS_GROUP: group}),
    }


def span_resource(
    scope: str, member: MemberName, group: int | None = None
) -> dict[str, Attribute]:
    """Return the resource attributes for a member's spans.

    Tracing backends label and color spans by service, so each member is a service.
    """
    return resource(scope, member, group) | {SERVICE: f"regnal-{member}"}
