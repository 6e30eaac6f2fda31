"""Draw a major version upgrade, its end, and faults that hit one of its steps."""

import random
from collections.abc import Sequence

from regnal.messages.base import Instant, MemberName
from regnal.replay.simulation.faults import (
    KINDS,
    LAST,
    PRIMARY,
    SENDER,
    STANDBY,
    Fault,
    FaultGroup,
)
from regnal.replay.simulation.targeted_faults import (
    SENDER_FAULTS,
    draw_seconds,
    shift_faults,
)

STEPS = {
    "upgrade": (
        "prepare_upgrade",
        "stop_postgres",
        "stage_upgrade",
        "upgrade_staged",
        "write_config",
        "write_config",
        "install_upgrade",
        "upgrade_installed",
        "confirm_initialize",
        "start_postgres",
        "write_sync",
    ),
    "undo_upgrade": (
        "stop_postgres",
        "release_leader",
        "start_postgres",
        "acquire_leader",
        "confirm_initialize",
        "write_config",
        "promote_postgres",
        "postgres_promoted",
        "clone_postgres",
    ),
    "finish_upgrade": ("install_upgrade", "upgrade_installed", "start_postgres"),
}
"""The messages that can trigger a fault after each command."""

FAULTS = (
    *SENDER_FAULTS,
    "stop_daemon",
    "kill_postgres",
    "cut_from_peers",
    "full_disk",
    "store_down",
    "store_unreachable",
    "lose_answers",
    "late_request",
    "slow_watch",
    "restore_store",
    "pause",
)


def draw_upgrade_scenario(
    rng: random.Random, at: Instant, names: Sequence[MemberName]
) -> FaultGroup:
    commands = [Fault(1.0, "upgrade", amount=float(rng.random() < 0.8))]
    for kind in ("undo_upgrade", "finish_upgrade"):
        if rng.random() < 0.5:
            delay = draw_seconds(rng, 0.1, rng.choice((5, 60)))
            commands.append(Fault(commands[-1].at + delay, kind))
    faults = [_draw_fault(rng, rng.choice(commands)) for _ in range(rng.randint(1, 3))]
    return shift_faults(at, [*commands, *faults])


def _draw_fault(rng: random.Random, command: Fault) -> Fault:
    kind = rng.choice(FAULTS)
    spec, target = KINDS[kind], rng.choice((SENDER, SENDER, PRIMARY, STANDBY, LAST))
    amount = 1.0 if spec.amount == "share" else draw_seconds(rng, 0.5, 12)
    # A backup of the DCS can also predate the command.
    is_triggered = kind != "restore_store" or rng.random() < 0.5
    return Fault(
        command.at - 0.5,
        kind,
        (target,) * spec.targets,
        draw_seconds(rng, 0.1, rng.choice((5, 45))) if spec.lasts else 0.0,
        amount if spec.amount else 0.0,
        rng.choice(STEPS[command.kind]) if is_triggered else "",
    )
