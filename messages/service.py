"""The record of what a primary's clients and standbys experience.

The probes examine a primary about every second, and each change of the result is one
message. Health checks, member keys, events and reports take the state of the service from
these messages, and infer it from nothing else.
"""

from typing import ClassVar, Literal

from regnal.messages.base import LSN, Observation, Seconds
from regnal.messages.reasons import Reason

type ServiceState = Literal["serving", "refusing", "stalled", "unknown", "absent"]
"""What a client of the local server experiences.

- `serving`: It can connect, and its commits complete.
- `refusing`: It cannot connect. Sessions that are already open may still commit.
- `stalled`: Its commits do not complete. This takes precedence over `refusing`, except for an
  unreadable data directory.
- `unknown`: The probe has no result, and no evidence of a fault.
- `absent`: No primary runs here, or it has begun a shutdown that the daemon requested.
"""

type Obstacle = Literal[
    "data_directory",
    "server_files",
    "shutdown",
    "recovery",
    "connection_limit",
    "login_lock",
    "daemon_login",
    "standbys",
    "read_only",
    "hang",
    "no_response",
]
"""Why a primary is not known to serve its clients.

- `data_directory` (refusing): PostgreSQL can no longer read its data directory.
- `server_files` (refusing): A file or library that every session needs is missing.
- `shutdown` (refusing, or stalled once sessions have ended): The server performs a shutdown
  that the daemon did not request.
- `recovery` (refusing): The server recovers from the crash of one of its processes.
- `connection_limit` (refusing): No connection, memory or file is left for a new session.
- `login_lock` (refusing): New sessions wait for a lock.
- `daemon_login` (unknown): The daemon's own login fails, which says nothing about clients.
- `standbys` (stalled): Commits wait for synchronous standbys, or would if there were any.
- `read_only` (stalled): The configuration makes transactions read-only by default.
- `hang` (stalled, or refusing if open sessions work): The server or its disk is blocked.
- `no_response` (unknown): The probe is unanswered, without evidence of a hang.
"""

type ConfirmationState = Literal["confirming", "silent", "disconnected", "unknown"]
"""Whether a standby confirms WAL, as its primary sees it.

- `confirming`: It has confirmed all WAL, or its position advances.
- `silent`: It is connected, but confirms nothing of what it lacks, or sends no reports.
- `disconnected`: It has no replication connection any more.
- `unknown`: The probe has no result, or the server is no longer a primary.
"""


class Change(Observation):
    """A change of state, which happened between two probes."""

    former_seen_ago: Seconds | None
    """Time since the former state was last seen, or None if this daemon has seen none."""

    first_seen_ago: Seconds
    """Time since the new state was first seen. Some states need a second probe as proof."""


class ServiceChanged(Change):
    """Clients of the local primary experience something else than before."""

    kind: Literal["service_changed"] = "service_changed"
    report_template: ClassVar[str] = "service to clients: {state}"
    state: ServiceState
    obstacle: Obstacle | None = None
    """None if the state is `serving` or `absent`."""

    reason: Reason | None = None
    """The obstacle as a problem for the administrator; None if there is no obstacle."""

    standbys: tuple[str, ...] = ()
    """With the obstacle `standbys`, the lowercase names of the synchronous standbys that do not
    confirm WAL. Empty if `synchronous_standby_names` names none.
    """

    @property
    def refuses_every_client(self) -> bool:
        """Return True if no client can connect until the server is repaired or replaced."""
        return self.obstacle in ("data_directory", "server_files", "shutdown")


class ConfirmationChanged(Change):
    """A standby of the local primary has begun or ceased to confirm WAL."""

    kind: Literal["confirmation_changed"] = "confirmation_changed"
    report_template: ClassVar[str] = "{standby} is {state}"
    standby: str
    """The standby's `application_name` as `sender_key` returns it. It may be no member's."""

    state: ConfirmationState
    flushed: LSN | None = None
    """The position at which a silent standby has stayed. None in the other states, and in
    journals that predate this field.
    """
