"""The size of a model and the events that can occur in it."""

from dataclasses import dataclass, field
from typing import Literal, get_args

from regnal.messages.base import JsonText, MemberName, Seconds
from regnal.messages.settings import PROTOCOL, Settings
from regnal.replay.fakes.configuration import changed_settings, with_lease

UsualFault = Literal[
    "kill_daemon",
    "freeze_daemon",
    "kill_postgres",
    "kill_host",
    "cut_from_store",
    "cut_pair",
    "late_request",
    "late_order",
    "slow_watch",
    "late_stream",
    "late_end",
    "kill_backend",
    "late_promotion",
    "end_session",
    "delete_leader_key",
]
Fault = Literal[
    UsualFault,
    "cut_off",
    "lose_beats",
    "kill_daemon_and_guard",
    "delete_sync_key",
    "wipe_store",
    "restore_store",
    "restore_store_during_takeover",
    "kill_site",
    "cut_off_site",
]
"""A fault kind. Kinds that the simulator also supports have the same names as in
`regnal simulate --fault`.
"""

FAULTS: tuple[Fault, ...] = get_args(UsualFault)
RepairKind = Literal["start daemon", "thaw daemon", "reach store", "reach peer"]
REPAIRS: tuple[RepairKind, ...] = get_args(RepairKind)
AdminRequest = Literal["switchover", "shutdown", "pause", "set_ttl"]
"""`pause` pauses a cluster, or resumes one that is paused."""

NAMES: tuple[MemberName, ...] = ("alpha", "beta", "gamma")
TTL: Seconds = 20
LOOP_WAIT: Seconds = 10
RETRY_TIMEOUT: Seconds = 5
LEASE_MARGIN: Seconds = 4


@dataclass(frozen=True)
class ModelBounds:
    """The configuration and limits of one model."""

    members: int = 2
    synchronous_mode: Literal["off", "on", "quorum"] = "off"
    faults: int = 1
    """Maximum number of faults. Each can be of any of the `kinds` and can occur at any
    time.
    """

    kinds: tuple[Fault, ...] = FAULTS[:-1]
    repairs: tuple[RepairKind, ...] = REPAIRS
    """The kinds of repair that can occur, at any time."""

    admin_requests: int = 0
    """Maximum number of administrator requests, such as a switchover or a shutdown."""

    request_kinds: tuple[AdminRequest, ...] = ("switchover", "shutdown")
    writes: int = 1
    """Maximum number of rows that clients write. Each write can occur at any time."""

    reorderings: int | None = None
    """Maximum number of deviations from the default order of events, or None to try
    every order.

    This is delay-bounded scheduling (Emmi, Qadeer, Rakamaric 2011).
    """

    is_wal_end_readable: bool = True
    """True if the end of a crashed server's WAL can be read without running crash
    recovery.
    """

    verifies_history: bool = True
    """True if a standby checks an upstream's history before it connects. Patroni does not."""

    fences_in_time: bool = True
    """True if the old primary is stopped before its standbys take over, as the protocol
    requires.

    If False, two primaries accept writes until the lease expires. Even then, only one
    of them may be able to acknowledge a commit.
    """

    interleaved: bool = False
    """True if each message that a daemon handles is a separate transition.

    If False, a message and all the internal messages that it causes are handled
    atomically.
    """

    symmetric: bool = True
    """True if states that differ only by a permutation of the members are treated as
    one state.
    """

    standby_lease: Seconds | None = None
    """The `fencing.lease` of all members but the first leader, or None if they have none."""

    failing_hooks: tuple[MemberName, ...] = ()
    """The members whose `pre_promote` command always fails."""

    sites: tuple[str, ...] = ()
    """The site of each member, if they have any. `symmetric` must then be False."""

    drill: Literal["member", "snapshot"] | None = None
    """What has left for a recovery drill under a second DCS, and can return at any time: the last
    member, or a snapshot of its disk. `symmetric` must then be False.
    """

    settings: dict[str, object] = field(default_factory=dict)

    @property
    def names(self) -> tuple[MemberName, ...]:
        return NAMES[: self.members]

    def settings_of(
        self, name: MemberName, dynamic: JsonText | None = None
    ) -> Settings:
        """Return a member's settings under a dynamic configuration."""
        values: dict[str, object] = {
            "name": name,
            "scope": "model",
            "site": self.sites[NAMES.index(name)] if self.sites else None,
            "conn_url": f"postgres://{name}:5432/postgres",
            "api_url": f"http://{name}:8008/patroni",
            "version": "4.1.5",
            "protocol": PROTOCOL,
            "ttl": TTL,
            "loop_wait": LOOP_WAIT,
            "retry_timeout": RETRY_TIMEOUT,
            "lease_margin": LEASE_MARGIN,
            "use_pg_rewind": True,
            "use_slots": False,
            "watchdog_mode": "off",
            "synchronous_mode": self.synchronous_mode,
            "callbacks": {"pre_promote": name in self.failing_hooks},
            **self.settings,
            **changed_settings(dynamic),
        }
        lease = None if name == NAMES[0] else self.standby_lease
        return with_lease(Settings.model_validate(values), lease)
