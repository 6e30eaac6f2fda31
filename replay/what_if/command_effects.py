"""Classify commands by whether the recording remains valid if they change.

The recording contains only the responses to the commands that were originally emitted.
A command that differs in the what-if run falls into one of these classes:

- `nothing`, `showing`: It has no external effect, or only changes the status that the
  member publishes. The recording remains valid.
- `looking`: It only reads state. The recorded observations serve as its result.
- `aside`: It changes something on which no recorded input depends.
- `assumed`: It has only one plausible result as long as the DCS and PostgreSQL respond.
  That result is assumed and reported (see `assumed_results`).
- `acting`: It changes the cluster. The recording is not valid beyond this point (see
  `divergence_point`).
"""

from typing import Literal, TypeAlias

from regnal.messages.base import Command, Message, Seconds
from regnal.messages.callbacks import RunCallback
from regnal.messages.dcs_cache import KeepClusterMemory
from regnal.messages.dcs_commands import (
    DeleteSync,
    ReadCluster,
    TouchMember,
    WriteFailsafe,
    WriteHistory,
    WriteStatus,
    WriteSync,
)
from regnal.messages.fencing import (
    ActivateWatchdog,
    ArmGuard,
    CheckWatchdog,
    DisableWatchdog,
    DisarmGuard,
    PetWatchdog,
)
from regnal.messages.incidents import (
    DropExplanation,
    ExplainIncident,
    PinJournal,
    UnpinJournal,
)
from regnal.messages.lease import RenewLeader
from regnal.messages.postgres import (
    AdvanceSlot,
    CheckDivergence,
    CopyLogicalSlots,
    CreateSlot,
    DropSlot,
    ObservePostgres,
    ReconnectStandby,
    SetSynchronousStandbys,
)
from regnal.messages.probes import ProbePeers
from regnal.messages.requests import RequestAnswered
from regnal.messages.settings import KeepDynamicCopy
from regnal.messages.slots import (
    AlterSlot,
    CompareLogicalSlots,
    SetSynchronizedSlots,
)
from regnal.messages.status import PublishIncidents, PublishStatus, WithdrawPrimary
from regnal.messages.timers import CancelTimer, SetTimer

CommandEffect: TypeAlias = Literal[
    "nothing", "showing", "looking", "aside", "assumed", "acting"
]
"""The class of a command, according to how it affects subsequent inputs."""

SIGNIFICANT_EFFECTS: tuple[CommandEffect, ...] = ("aside", "assumed", "acting")
"""The classes of commands that count as decisions when two runs are compared."""

_EFFECTS: dict[type[Command], CommandEffect] = {
    SetTimer: "nothing",
    CancelTimer: "nothing",
    ArmGuard: "nothing",
    DisarmGuard: "nothing",
    PetWatchdog: "nothing",
    DisableWatchdog: "nothing",
    KeepDynamicCopy: "nothing",
    KeepClusterMemory: "nothing",
    PinJournal: "nothing",
    UnpinJournal: "nothing",
    ExplainIncident: "nothing",
    DropExplanation: "nothing",
    RunCallback: "nothing",
    ReconnectStandby: "nothing",
    PublishStatus: "showing",
    PublishIncidents: "showing",
    WithdrawPrimary: "showing",
    TouchMember: "showing",
    WriteStatus: "showing",
    WriteHistory: "showing",
    ObservePostgres: "looking",
    ReadCluster: "looking",
    CompareLogicalSlots: "looking",
    CreateSlot: "aside",
    DropSlot: "aside",
    AdvanceSlot: "aside",
    RequestAnswered: "aside",
    CopyLogicalSlots: "aside",
    AlterSlot: "aside",
    SetSynchronizedSlots: "aside",
    RenewLeader: "assumed",
    ProbePeers: "assumed",
    CheckDivergence: "assumed",
    CheckWatchdog: "assumed",
    ActivateWatchdog: "assumed",
    WriteSync: "assumed",
    DeleteSync: "assumed",
    WriteFailsafe: "assumed",
    SetSynchronousStandbys: "assumed",
}
"""The class of each command type. Commands that are not listed are `acting`."""

LATENCY: Seconds = 0.005
"""Simulated delay between a command and its assumed result."""


def classify_effect(message: Message) -> CommandEffect:
    """Return how an emitted message affects subsequent external inputs.

    A message that is not a command has no external effect. It reaches only other
    actors, which emit any commands that follow from it.
    """
    if not isinstance(message, Command):
        return "nothing"
    return _EFFECTS.get(type(message), "acting")


def is_inert_command(message: Message) -> bool:
    return isinstance(message, Command) and classify_effect(message) == "nothing"
