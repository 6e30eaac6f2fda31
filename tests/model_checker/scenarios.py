"""The named model configurations (worlds) that `python -m tests.model_checker` explores."""

from dataclasses import dataclass
from typing import Any

from tests.model_checker.bounds import FAULTS, Fault, ModelBounds
from tests.model_checker.explore import InitialState


@dataclass(frozen=True)
class ModelScenario:
    name: str
    description: str
    bounds: ModelBounds
    initial_state: InitialState = "settled"


AUTOMATIC_FAULTS = tuple(kind for kind in FAULTS if kind != "delete_leader_key")

TAKEOVER_FAULTS: tuple[Fault, ...] = (*AUTOMATIC_FAULTS, "cut_off", "lose_beats")


def _build_bounds(**fields: Any) -> ModelBounds:
    return ModelBounds(
        **{"kinds": AUTOMATIC_FAULTS, "reorderings": 0, "writes": 0, **fields}
    )


TAKEOVER: dict[str, Any] = {
    "members": 3,
    "synchronous_mode": "quorum",
    "writes": 1,
    # Eight heartbeats, one per second. Lease expiry alone would stop the leader much
    # later.
    "settings": {"takeover_after": 8, "ttl": 40},
}
"""Bounds of a model in which synchronous standbys take over early from an unresponsive
leader.
"""

TAKEOVER_FROM_ALL: dict[str, Any] = {
    **TAKEOVER,
    "synchronous_mode": "on",
    "settings": {**TAKEOVER["settings"], "synchronous_node_count": 2},
}
"""Bounds of an early takeover model in which both standbys must confirm each commit, so
that only one of them has to stop receiving WAL.
"""


def _build_site_bounds(cross_site: str, **fields: Any) -> ModelBounds:
    """Return the bounds of an early takeover with the leader and one standby at one site."""
    settings = {**TAKEOVER["settings"], "synchronous_cross_site": cross_site}
    return _build_bounds(
        **{**TAKEOVER, "settings": settings, **fields},
        sites=("east", "east", "west"),
        symmetric=False,
    )


def _build_drill_bounds(drill: str, **fields: Any) -> ModelBounds:
    return _build_bounds(**{"faults": 0, **fields}, drill=drill, symmetric=False)


SCENARIOS: tuple[ModelScenario, ...] = (
    ModelScenario(
        "beginning",
        "two members create the cluster; every order with up to three reorderings",
        _build_bounds(faults=0, reorderings=3),
        "empty",
    ),
    ModelScenario(
        "one-fault",
        "two members, asynchronous; any one fault at any time",
        _build_bounds(faults=1),
    ),
    ModelScenario(
        "one-fault-synchronous",
        "two members, synchronous, one client write; any one fault at any time",
        _build_bounds(faults=1, writes=1, synchronous_mode="on"),
    ),
    ModelScenario(
        "failover",
        "the leader's host has died; every order with up to two reorderings",
        _build_bounds(faults=0, reorderings=2, repairs=()),
        "leaderless",
    ),
    ModelScenario(
        "failover-and-fault",
        "the leader's host has died and may come back; one more fault",
        _build_bounds(faults=1),
        "leaderless",
    ),
    ModelScenario(
        "failover-unread",
        (
            "three members, quorum mode: the leader's host has died, and the standby "
            "with its last row has not read its end of WAL yet; one fault"
        ),
        _build_bounds(members=3, faults=1, synchronous_mode="quorum"),
        "unread",
    ),
    ModelScenario(
        "return",
        "a former primary with an unreplicated row comes back; one fault",
        _build_bounds(faults=1),
        "diverged",
    ),
    ModelScenario(
        "return-unread",
        "like return, but only crash recovery reveals where its WAL ends",
        _build_bounds(faults=1, is_wal_end_readable=False),
        "diverged",
    ),
    ModelScenario(
        "switchover",
        "the administrator requests a switchover or stops a daemon; one fault",
        _build_bounds(faults=1, admin_requests=1),
    ),
    ModelScenario(
        "switchover-every-order",
        "the administrator requests a switchover; every order of events",
        _build_bounds(
            faults=0, admin_requests=1, request_kinds=("switchover",), reorderings=None
        ),
    ),
    ModelScenario(
        "actors",
        (
            "the leader's PostgreSQL may crash; each message is a separate transition, "
            "with one reordering"
        ),
        _build_bounds(
            faults=1,
            kinds=("kill_postgres",),
            reorderings=1,
            interleaved=True,
            repairs=(),
        ),
    ),
    ModelScenario(
        "three",
        "three members, synchronous; any one fault at any time",
        _build_bounds(members=3, faults=1, synchronous_mode="on"),
    ),
    ModelScenario(
        "takeover",
        "three members with early takeover; any one fault at any time",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
    ),
    ModelScenario(
        "takeover-return",
        "the leader's heartbeats have just timed out, and it may return; one fault",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
        "silent",
    ),
    ModelScenario(
        "takeover-restored",
        "the DCS may be restored between the two writes of a takeover",
        _build_bounds(**TAKEOVER, kinds=("restore_store_during_takeover",)),
        "silent",
    ),
    ModelScenario(
        "takeover-unfenced",
        "like takeover-return, but only lease expiry stops the former leader",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS, fences_in_time=False),
        "silent",
    ),
    ModelScenario(
        "takeover-switchover",
        "a switchover during which the standbys may take over; one fault",
        _build_bounds(
            **TAKEOVER,
            kinds=TAKEOVER_FAULTS,
            admin_requests=1,
            request_kinds=("switchover",),
        ),
    ),
    ModelScenario(
        "takeover-handed",
        "a switchover has just transferred the lease, which may be withdrawn; one fault",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
        "handed",
    ),
    ModelScenario(
        "takeover-succeeded",
        "the successor has just been promoted, and its first standby may take over; one fault",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
        "succeeded",
    ),
    ModelScenario(
        "takeover-from-all",
        "both standbys must confirm, so either may take over; any one fault at any time",
        _build_bounds(**TAKEOVER_FROM_ALL, kinds=TAKEOVER_FAULTS),
    ),
    ModelScenario(
        "takeover-from-one",
        (
            "the only synchronous standby has just timed out on the leader, "
            "which may return; one fault"
        ),
        _build_bounds(**{**TAKEOVER, "synchronous_mode": "on"}, kinds=TAKEOVER_FAULTS),
        "silent",
    ),
    ModelScenario(
        "crash-failover",
        "the restart of a crashed primary is slow, and its standbys may take over; one fault",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
        "recovering",
    ),
    ModelScenario(
        "site-loss",
        "two sites with prefer_remote; a site or a host loses power or is cut off at any time",
        _build_site_bounds(
            "prefer_remote",
            kinds=("kill_site", "cut_off_site", "kill_host", "cut_off"),
            repairs=(),
        ),
    ),
    ModelScenario(
        "site-takeover",
        "remote_only: the leader has just timed out, and its local standby may take over; one fault",
        _build_site_bounds("remote_only", kinds=TAKEOVER_FAULTS, synchronous_mode="on"),
        "silent",
    ),
    ModelScenario(
        "two-faults",
        "two members, synchronous, one client write; any two faults",
        _build_bounds(faults=2, writes=1, synchronous_mode="on"),
    ),
    ModelScenario(
        "guard-killed",
        "two members, synchronous: a daemon and its guard are killed at any time",
        _build_bounds(
            writes=1, synchronous_mode="on", kinds=("kill_daemon_and_guard",)
        ),
    ),
    ModelScenario(
        "unfenced",
        "quorum mode: the primary has outlived daemon and guard, its lease expires; one fault",
        _build_bounds(members=3, writes=1, synchronous_mode="quorum"),
        "unfenced",
    ),
    ModelScenario(
        "unfenced-takeover",
        "the primary has outlived daemon and guard, and its standbys take over; one fault",
        _build_bounds(**TAKEOVER, kinds=TAKEOVER_FAULTS),
        "unfenced",
    ),
    ModelScenario(
        "standby-ahead",
        "a standby is ahead of the new leader, and connects to it without a check; one fault",
        _build_bounds(
            **{**TAKEOVER, "synchronous_mode": "on"},
            kinds=TAKEOVER_FAULTS,
            verifies_history=False,
        ),
        "overtaken",
    ),
    ModelScenario(
        "late-sync-write",
        "the write that adds a standby to `sync` may be late, and a daemon may be stopped",
        _build_bounds(
            synchronous_mode="on",
            kinds=("late_request",),
            admin_requests=1,
            request_kinds=("shutdown",),
        ),
        "joining",
    ),
    ModelScenario(
        "pause",
        "the administrator pauses and resumes, each at any time; a daemon or a server fails",
        _build_bounds(
            admin_requests=2,
            request_kinds=("pause",),
            kinds=("kill_daemon", "cut_from_store", "kill_postgres"),
        ),
    ),
    ModelScenario(
        "resume",
        "the cluster is paused; a daemon stops or is cut off, and the administrator resumes",
        _build_bounds(
            admin_requests=1,
            request_kinds=("pause",),
            kinds=("kill_daemon", "cut_from_store"),
            repairs=(),
        ),
        "paused",
    ),
    ModelScenario(
        "failsafe",
        "failsafe mode, and the standby has a shorter lease; the leader may be cut off twice",
        _build_bounds(
            faults=2,
            kinds=("cut_from_store", "cut_pair"),
            repairs=(),
            standby_lease=8,
            settings={"failsafe_mode": True},
        ),
    ),
    ModelScenario(
        "failsafe-ttl",
        "failsafe mode; ttl is lowered at any time, and the leader may be cut off twice",
        _build_bounds(
            faults=2,
            kinds=("cut_from_store", "cut_pair"),
            repairs=(),
            admin_requests=1,
            request_kinds=("set_ttl",),
            settings={"failsafe_mode": True, "ttl": 40},
        ),
    ),
    ModelScenario(
        "failed-promotion",
        "two members, synchronous: the standby's pre_promote always fails; a switchover, one fault",
        _build_bounds(
            synchronous_mode="on",
            failing_hooks=("beta",),
            kinds=("kill_daemon", "kill_postgres", "late_request"),
            admin_requests=1,
            request_kinds=("switchover",),
        ),
    ),
    ModelScenario(
        "wiped",
        "the standby has a shorter lease; the DCS may lose all keys, and a member may be cut off",
        _build_bounds(
            faults=2, kinds=("wipe_store", "cut_off"), repairs=(), standby_lease=8
        ),
    ),
    ModelScenario(
        "sync-deleted",
        "the leader has died, and one standby lacks a row; `sync` may be deleted, and a member lost",
        _build_bounds(
            members=3,
            synchronous_mode="on",
            faults=2,
            kinds=("delete_sync_key", "kill_host", "kill_daemon"),
        ),
        "uneven",
    ),
    ModelScenario(
        "restored",
        "the DCS may be restored to a backup that names a replaced primary, which still runs",
        _build_bounds(
            members=3,
            synchronous_mode="quorum",
            kinds=("restore_store",),
            reorderings=1,
        ),
        "replaced",
    ),
    ModelScenario(
        "restored-settings",
        "the DCS may be restored to a backup that predates strict mode; a daemon may be killed",
        _build_bounds(
            faults=2, synchronous_mode="on", kinds=("restore_store", "kill_daemon")
        ),
        "reconfigured",
    ),
    ModelScenario(
        "restored-alone",
        "the DCS may be restored to a term that only the leader has left; its daemon may be killed",
        _build_bounds(
            faults=2,
            synchronous_mode="on",
            kinds=("restore_store", "kill_daemon"),
            repairs=(),
        ),
        "outlived",
    ),
    ModelScenario(
        "drill",
        "a standby returns from a drill under a second DCS; the leader is idle or writes",
        _build_drill_bounds("member", writes=1),
    ),
    ModelScenario(
        "drill-outage",
        "a standby returns from a drill; production is down and may come back",
        _build_drill_bounds("member"),
        "leaderless",
    ),
    ModelScenario(
        "drill-shutdown",
        "a standby returns from a drill; one client write, and a daemon may be stopped",
        _build_drill_bounds(
            "member",
            writes=1,
            admin_requests=1,
            request_kinds=("shutdown",),
            repairs=(),
        ),
    ),
    ModelScenario(
        "drill-and-fault",
        "a standby returns from a drill; one client write, and any one fault at any time",
        _build_drill_bounds("member", faults=1, writes=1, repairs=()),
    ),
    ModelScenario(
        "drill-snapshot",
        "quorum mode: a snapshot returns from a drill and replaces its original; one client write",
        _build_drill_bounds("snapshot", **TAKEOVER),
    ),
    ModelScenario(
        "drill-failover",
        "a snapshot returns from a drill while the synchronous standby replaces a dead leader",
        _build_drill_bounds("snapshot", members=3, synchronous_mode="on", repairs=()),
        "uneven",
    ),
)
