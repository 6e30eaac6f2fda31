"""Messages specific to `regnal observe`, which monitors a cluster that Patroni manages.

The observer also emits the daemon's usual observations, such as `ClusterObserved` and
`PostgresObserved`.
"""

from typing import ClassVar, Literal

from regnal.messages.base import MemberName, Observation, Seconds, Timeline, Value

POLL_INTERVAL: Seconds = 1.0
"""Interval at which an observer queries a healthy PostgreSQL."""


class ObservingBegan(Observation):
    """The first message of each run of an observer. An observer's journal contains no
    decisions.
    """

    kind: Literal["observing_began"] = "observing_began"
    member: MemberName
    """The member next to whose daemon the observer runs."""

    scope: str
    boot_id: str
    """The kernel's boot ID. Instants are comparable only within one boot."""

    told_by: Literal["store", "members"] = "store"
    """The source of the cluster state: the DCS or the members' REST APIs. The members
    do not report an unscheduled switchover request.
    """


class DaemonResponse(Value):
    """The result of querying one member's REST API."""

    name: MemberName
    port: Literal["answers", "refused", "silent"]
    """The state of the API port. `refused` means that the host is up but nothing
    listens on the port, and `silent` means that the request timed out.
    """

    role: str | None = None
    state: str | None = None
    timeline: Timeline | None = None


class DaemonsAsked(Observation):
    """The results of querying all members listed in the DCS. Emitted when a result
    changes.
    """

    kind: Literal["daemons_asked"] = "daemons_asked"
    daemons: tuple[DaemonResponse, ...]


class ServerStopping(Observation):
    """The local PostgreSQL server rejects connections because it is shutting down. The
    shutdown can last until its standbys have received all WAL.
    """

    kind: Literal["server_stopping"] = "server_stopping"
    is_smart: bool = False
    """True if the observer's open session still worked, as in a smart shutdown."""


class StoreDelayed(Observation):
    """A DCS request was slow."""

    kind: Literal["store_delayed"] = "store_delayed"
    routine: ClassVar[bool] = True
    took: Seconds
