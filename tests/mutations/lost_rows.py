"""Restore behaviors that lost rows which were acknowledged in synchronous mode.

Each has a small world for the model checker and a fixed fault schedule for the simulator.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, TypeGuard

from regnal.actors.election import detachment
from regnal.actors.sync_standby_manager import rules as sync_rules
from regnal.actors.sync_standby_manager import selection
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.actors.takeover import rules as takeover_rules
from regnal.bridges.dcs.key_commands import WriteCommand
from regnal.messages.base import Message
from regnal.messages.cluster import KeyWritten, Revision
from regnal.messages.dcs_commands import WriteSync
from regnal.replay.fakes.dcs import compute_written_value
from regnal.replay.fakes.keys import ClusterKeys, FakeSession
from regnal.replay.simulation.dcs import SimulatedDCS
from regnal.replay.simulation.faults import parse_fault, sort_faults
from regnal.replay.simulation.run import RunSpec
from tests.model_checker import dcs as model_dcs
from tests.model_checker.bounds import ModelBounds
from tests.model_checker.scenarios import TAKEOVER
from tests.mutations.mutant import WITHOUT_RECORD, Mutant, Patch, always
from tests.mutations.takeover_runs import NAMES, SETTINGS, TAKEOVER_AFTER


@dataclass(frozen=True)
class Regression:
    mutant: Mutant
    run: RunSpec
    violation: str
    """Regular expression for the violation that both tools must report."""


def _world(**fields: Any) -> ModelBounds:
    """Return a world of three members with one write, no faults and no reordering."""
    defaults = {"members": 3, "faults": 0, "kinds": (), "repairs": (), "reorderings": 0}
    return ModelBounds(**{**defaults, **fields})


def _run(
    faults: tuple[str, ...], names: tuple[str, ...] = NAMES, **settings: Any
) -> RunSpec:
    schedule = sort_faults(map(parse_fault, faults))
    return RunSpec(names, 1, schedule, {**SETTINGS, "takeover_after": None, **settings})


def _guard_is_killed(seconds: int) -> tuple[str, ...]:
    """Return faults in which the standbys need half a second to change their upstream."""
    return (
        f"31 kill_daemon_and_guard @primary {seconds}",
        f"31 slow_follow @standby {seconds} 0.5",
        f"31 slow_follow @last {seconds} 0.5",
    )


def _standby_is_ahead(seconds: int) -> tuple[str, ...]:
    """Return faults in which only the new leader can keep the standby from counting."""
    return (
        *(f"31 unchecked_upstream {name}" for name in NAMES),
        "31 cut_pair @primary,@sync 2",
        f"31.6 kill_host @primary {seconds}",
        "31:postgres_promoted freeze_daemon @last 3",
    )


def _name_the_followers(real: Callable[[SyncManager], str]) -> Any:
    def value_before_promotion(manager: SyncManager) -> str:
        followers = manager.expected_followers if manager.is_about_to_lead else ()
        return followers[0] if followers else real(manager)

    return value_before_promotion


def _changes_nothing(keys: ClusterKeys, command: WriteCommand) -> TypeGuard[WriteSync]:
    """Return True if the write would succeed and leave the value of `sync` as it is."""
    if not isinstance(command, WriteSync) or command.if_revision is None:
        return False
    return keys.sync == compute_written_value(command, int(command.if_revision))


def _keep_the_revision_in_the_model(
    real: Callable[..., tuple[ClusterKeys, Message]],
) -> Any:
    def write(keys: ClusterKeys, command: WriteCommand) -> tuple[ClusterKeys, Message]:
        if _changes_nothing(keys, command):
            return keys, KeyWritten(key="sync", revision=command.if_revision)
        return real(keys, command)

    return write


def _keep_the_revision_in_the_simulator(real: Callable[..., Revision | None]) -> Any:
    def write(
        dcs: SimulatedDCS, command: WriteCommand, session: FakeSession
    ) -> Revision | None:
        if _changes_nothing(dcs.keys, command):
            return command.if_revision
        return real(dcs, command, session)

    return write


LOST = r"invariant 4: \d+ acknowledged rows .* are not on"
NOT_REPLICATED = r"invariant 4: .* which its synchronous standbys lack"
NOT_PROTECTED = r"invariant 4: .* that /sync does not protect"

SLOW_PROMOTION: Mapping[str, Any] = {
    "faults": 1,
    "kinds": ("late_promotion",),
    "verifies_history": False,
}
"""The standby that is ahead follows the new leader before `history` shows the fork."""

WITH_TAKEOVER: Mapping[str, Any] = TAKEOVER["settings"]

REGRESSIONS = (
    Regression(
        Mutant(
            "promote while a voter streams from the old primary",
            (always(detachment, "voters_have_detached", True),),
            _world(synchronous_mode="quorum"),
            initial_state="unfenced",
        ),
        _run(_guard_is_killed(25)),
        LOST,
    ),
    Regression(
        Mutant(
            "name standbys before the promotion",
            (Patch(sync_rules, "_value_before_promotion", _name_the_followers),),
            _world(synchronous_mode="on", **SLOW_PROMOTION),
            initial_state="overtaken",
        ),
        _run(_standby_is_ahead(25), synchronous_mode="on"),
        NOT_REPLICATED,
    ),
    Regression(
        Mutant(
            "keep the revision of an unchanged sync key",
            (
                Patch(model_dcs, "_write", _keep_the_revision_in_the_model),
                Patch(SimulatedDCS, "write", _keep_the_revision_in_the_simulator),
                WITHOUT_RECORD,
            ),
            _world(
                members=2,
                synchronous_mode="on",
                writes=0,
                faults=1,
                kinds=("late_request",),
                admin_requests=1,
                request_kinds=("shutdown",),
            ),
            initial_state="joining",
        ),
        _run(
            (
                "31 stop_daemon @standby 5",
                "35:write_sync late_request @sender 15",
                "35:write_sync stop_daemon @standby 20",
            ),
            names=NAMES[:2],
            synchronous_mode="on",
        ),
        NOT_PROTECTED,
    ),
    Regression(
        Mutant(
            "end a promise before the standby is redirected",
            (always(takeover_rules, "may_resume", True),),
            _world(
                synchronous_mode="quorum",
                settings=WITH_TAKEOVER,
                faults=1,
                kinds=("late_order",),
            ),
            initial_state="unfenced",
        ),
        _run(_guard_is_killed(6), takeover_after=TAKEOVER_AFTER),
        LOST,
    ),
    Regression(
        Mutant(
            "count a standby that is on another timeline",
            (always(selection, "is_on_current_timeline", True),),
            _world(synchronous_mode="on", settings=WITH_TAKEOVER, **SLOW_PROMOTION),
            initial_state="overtaken",
        ),
        _run(
            _standby_is_ahead(6), synchronous_mode="on", takeover_after=TAKEOVER_AFTER
        ),
        NOT_REPLICATED,
    ),
)
"""The first three cover one fault each and are cheap enough for the quick suite."""
