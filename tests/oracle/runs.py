"""Draw a run with one to three overlapping faults, and the views that a user can have of it."""

from random import Random
from typing import NamedTuple

from regnal.replay.simulation.faults import KINDS, Fault, sort_faults
from regnal.replay.simulation.run import SETUP_TIME, RunSpec

NAMES = ("pg1", "pg2", "pg3")

STALLED = {"daemon_frozen", "daemon_stalled", "fenced_by_guard"}
CUT_OFF = {"leader_cut_off_from_dcs", "member_cut_off_from_dcs"}
NOT_HEARD = {"leader_not_heard", "leader_cut_off_from_members", "fenced_by_guard"}

TRUE_CAUSES = {
    "kill_host": {"host_lost"},
    "suspend_host": STALLED,
    "kill_daemon": {"daemon_killed", "fenced_by_guard"},
    "freeze_daemon": STALLED,
    "kill_postgres": {"postgres_killed", "postgres_crashed"},
    "kill_backend": {"backend_crashed"},
    "freeze_postgres": {"postgres_frozen", "start_failed_after_crash"},
    "stop_postgres": {"postgres_stopped_by_hand"},
    "cut_from_store": CUT_OFF,
    "cut_from_peers": NOT_HEARD,
    "cut_off": CUT_OFF | NOT_HEARD,
    "store_down": {"dcs_down"},
    "delete_leader_key": {"dcs_key_deleted"},
    "restart_postgres": {"restart_requested"},
    "stop_daemon": {"leader_shut_down"},
    "switchover": {"switchover"},
    "pause": {"paused"},
}
"""The kinds of faults and of operator actions, with the causes that are true of each."""

CONSEQUENCES = {"standby_silent", "replica_failed", "no_eligible_candidate"}
"""The causes of minor incidents that state an observation, which any fault can lead to."""

CAUSES_OF = {
    "daemon_interrupted": {"host_lost", "daemon_killed"},
    "stall": STALLED,
    "store_outage": {"dcs_down", *CUT_OFF},
}
"""The causes that name each kind of `LastingFault`."""

TAKEOVER = {
    "synchronous_mode": "quorum",
    "takeover_after": 2,
    "may_skip_recovery": True,
}

MODES = (
    {},
    {"synchronous_mode": "on"},
    TAKEOVER,
    {**TAKEOVER, "failsafe_mode": True},
)


def draw_run(seed):
    random = Random(seed)
    at, faults = SETUP_TIME + random.uniform(0, 10), []
    for _ in range(random.randint(1, 3)):
        kind = random.choice(["kill_host", *TRUE_CAUSES])
        target = random.choice(["@primary", "@primary", "@primary", "@standby"])
        targets = ("@standby" if kind == "switchover" else target,)
        duration = round(random.uniform(3, 50), 1) if KINDS[kind].lasts else 0.0
        # Deleting the key of a leader that cannot react is unsafe (docs/safety.md). The
        # simulator omits such a deletion, but only if the other fault comes first.
        if kind == "delete_leader_key" and any(
            one.at == round(at, 1) and one.kind in {"freeze_daemon", "kill_daemon"}
            for one in faults
        ):
            at += 0.1
        faults.append(
            Fault(round(at, 1), kind, targets[: KINDS[kind].targets], duration)
        )
        at += random.choice([0, random.uniform(0, duration or 5)])
        at += 0.5 if kind == "delete_leader_key" else 0
    kinds = {one.kind for one in faults}
    if "cut_from_store" in kinds and kinds & {"freeze_daemon", "kill_daemon"}:
        faults = [one for one in faults if one.kind != "delete_leader_key"]
    return RunSpec(NAMES, seed, sort_faults(faults), random.choice(MODES))


class View(NamedTuple):
    """The journals of `members`, as copied at the time `until`."""

    name: str
    members: tuple[str, ...]
    until: float


def draw_views(seed, truth):
    random = Random(seed)
    yield View("all", NAMES, truth.end)
    yield View("one", (random.choice(NAMES),), truth.end)
    for name, periods in truth.down.items():
        others = tuple(other for other in NAMES if other != name)
        yield from (View("down", others, one.until - 0.1) for one in periods[:1])
    if truth.without_primary:
        yield View("cut", NAMES, random.uniform(*random.choice(truth.without_primary)))
