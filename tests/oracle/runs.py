"""Draw a run with one to three overlapping faults, and the views that a user can have of it."""

from random import Random
from typing import NamedTuple

from regnal.replay.simulation.faults import KINDS, Fault, parse_fault, sort_faults
from regnal.replay.simulation.run import SETUP_TIME, RunSpec
from tests.oracle.faults import AMOUNTS, AMOUNTS_BY_KIND, COMMON, DURATIONS_BY_KIND

NAMES = ("pg1", "pg2", "pg3")

SITES = {"pg1": {"site": "east"}, "pg2": {"site": "east"}, "pg3": {"site": "west"}}

TAKEOVER = {"synchronous_mode": "quorum", "takeover_after": 2}

MODES = (
    {},
    {"synchronous_mode": "on"},
    TAKEOVER,
    {**TAKEOVER, "failsafe_mode": True},
)


LATER_FAULTS = (
    "unreadable_data",
    "cut_replication",
    "refuse_clients",
    "full_connections",
    "stall_store",
)
FIRST_LATER_SEED = 1000
"""Lower seeds draw none of `LATER_FAULTS`, because another choice would change their runs."""


def draw_run(seed, most=3):
    """Draw a run with at most that many faults. Nine in ten have one or two."""
    random = Random(seed)
    count = min(most, random.choices((1, 2, 3), (4, 5, 1))[0])
    known = [k for k in KINDS if seed >= FIRST_LATER_SEED or k not in LATER_FAULTS]
    kinds = [random.choice(known)]
    for _ in range(count - 1):
        kinds.append(random.choice(COMMON if random.random() < 0.8 else known))
    if random.random() < 0.3:
        kinds[0] = random.choice(COMMON)
    if random.random() < 0.3:
        kinds.reverse()
    at, faults = SETUP_TIME + random.uniform(0, 10), []
    for kind in kinds:
        if kind in ("undo_upgrade", "finish_upgrade"):
            faults.append(Fault(round(at, 1), "upgrade", amount=1))
            at += 40
        faults.append(draw_fault(random, kind, round(at, 1)))
        at += random.choice([0, random.uniform(0, faults[-1].duration or 5)])
    return build_run(seed, random.randrange(len(MODES)), faults)


def draw_fault(random, kind, at):
    spec = KINDS[kind]
    targets = random.choice([("@primary", "@standby")] * 3 + [("@standby", "@primary")])
    if kind in ("switchover", "failover", "reinitialize") or kind.startswith("drill"):
        targets = ("@standby",)
    duration = (
        round(random.uniform(*DURATIONS_BY_KIND.get(kind, (3, 50))), 1)
        if spec.lasts
        else 0.0
    )
    amount = 0.0
    if kind == "upgrade":
        amount = random.randrange(2)
    elif spec.amount:
        limits = AMOUNTS_BY_KIND.get(kind) or AMOUNTS[spec.amount]
        amount = round(random.uniform(*limits), 2)
    return Fault(at, kind, targets[: spec.targets], duration, amount)


def build_run(seed, mode, faults):
    """The members get sites if a fault strikes one."""
    if not any(one.kind.endswith("_site") for one in faults):
        return RunSpec(NAMES, seed, sort_faults(faults), MODES[mode])
    sites = {"synchronous_cross_site": "prefer_remote"} if MODES[mode] else {}
    return RunSpec(NAMES, seed, sort_faults(faults), MODES[mode] | sites, SITES)


def format_run(run):
    """Return the run as a line of `failed.txt`."""
    mode = max(n for n, one in enumerate(MODES) if one.items() <= run.settings.items())
    return f"{run.seed} {mode} {'; '.join(map(str, run.schedule))}"


def parse_run(line):
    seed, mode, faults = line.split(maxsplit=2)
    return build_run(
        int(seed), int(mode), [parse_fault(one) for one in faults.split(";")]
    )


class View(NamedTuple):
    """The journals of `members`, as copied at the time `until`."""

    name: str
    members: tuple[str, ...]
    until: float

    def __str__(self):
        return (
            f"the view {self.name!r} ({', '.join(self.members)} until {self.until:.1f})"
        )


def draw_views(seed, truth):
    random = Random(seed)
    yield View("all", NAMES, truth.end)
    yield View("one", (random.choice(NAMES),), truth.end)
    if any(kind == "set_clock" for _, kind, _ in truth.faults):
        return  # The other views end at a time that is read from the wall clocks.
    for name, periods in truth.down.items():
        others = tuple(other for other in NAMES if other != name)
        yield from (View("down", others, one.until - 0.1) for one in periods[:1])
    if truth.without_primary:
        yield View("cut", NAMES, random.uniform(*random.choice(truth.without_primary)))
