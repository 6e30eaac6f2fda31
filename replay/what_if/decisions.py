"""Decide whether two steps are different decisions or differ only in their numbers.

A step *differs* if the messages that affect subsequent events are different, or if the
election actor applies a different rule (for that actor, the rule is the decision). A
step only *echoes* the changed configuration if it differs in durations, timestamps,
published status, or the timing of polls and lease renewals.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from regnal.actors.election.rules import ELECTION
from regnal.actors.step import Step
from regnal.journal.encoding import json_bytes, to_json_types
from regnal.messages.base import Command, Message, kind_of
from regnal.messages.dcs_changes import (
    ConfigurationKeyChanged,
    LeaderElected,
    LeaderHangChanged,
    LeaderLost,
    MemberJoined,
    MemberLeft,
    OwnMemberChanged,
    StoreBack,
    StoreLost,
)
from regnal.messages.envelope import PartName
from regnal.messages.fencing import ActivateWatchdog, CheckWatchdog, FencingJudged
from regnal.messages.incidents import (
    IncidentAcknowledged,
    IncidentContinued,
    IncidentLapsed,
    IncidentOpened,
    IncidentSettled,
    SuccessorNoted,
)
from regnal.messages.lease import LeaseShortened, RenewLeader
from regnal.messages.postgres import AdvanceSlot
from regnal.messages.probes import ProbePeers
from regnal.messages.slots import LogicalSlotsInherited, LogicalSlotsJudged
from regnal.messages.synchronous import StandbyNamesFound
from regnal.replay.playback.wording import without_wording
from regnal.replay.what_if.command_effects import SIGNIFICANT_EFFECTS, classify_effect

_DERIVED = frozenset({"document", "body", "term"})
"""Message fields that follow from other fields, the settings or the time. They are ignored in
comparisons.
"""

_INSIGNIFICANT = (
    # Notifications of observed changes, for subscribers and journal readers.
    ConfigurationKeyChanged,
    IncidentAcknowledged,
    IncidentContinued,
    IncidentLapsed,
    IncidentOpened,
    IncidentSettled,
    LeaderElected,
    LeaderHangChanged,
    LeaderLost,
    LogicalSlotsInherited,
    LogicalSlotsJudged,
    MemberJoined,
    MemberLeft,
    OwnMemberChanged,
    StandbyNamesFound,
    StoreBack,
    StoreLost,
    SuccessorNoted,
    # Commands that are sent periodically or on demand.
    AdvanceSlot,
    ActivateWatchdog,
    CheckWatchdog,
    ProbePeers,
    RenewLeader,
    LeaseShortened,
)
"""Message types that do not count as a decision when steps are compared."""


def has_only_side_effects(step: Step[Any] | None) -> bool:
    """Return True if every significant message of the step is a command on which no
    recorded input depends, such as creating a replication slot.
    """
    return all(
        classify_effect(message) == "aside"
        for message in (step.emitted if step is not None else ())
        if is_significant(message)
    )


def has_evaluation(step: Step[Any] | None) -> bool:
    """Return True if the step's facts contain a reason or an evaluation of failover
    candidates.
    """
    return step is not None and bool(EVALUATION_FACTS & step.facts.keys())


EVALUATION_FACTS = frozenset({"candidates", "reason"})
"""Keys of a step's facts that contain a reason or an evaluation of candidates."""


def differs(actor: PartName, then: Step[Any] | None, now: Step[Any] | None) -> bool:
    """Return True if the recorded step `then` and the what-if step `now` are different
    decisions. A step is None if the actor received no message in that run.
    """
    if then is not None and now is not None:
        if then.rule == now.rule and then.emitted == now.emitted:
            return False
        if actor == ELECTION.name and then.rule != now.rule:
            return True
    return count_significant(then) != count_significant(now)


def is_same_decision(one: Step[Any] | None, other: Step[Any] | None) -> bool:
    """Return True if both steps apply the same rule and emit equivalent significant
    messages.
    """
    if one is None or other is None:
        return one is other
    return one.rule == other.rule and count_significant(one) == count_significant(other)


def count_significant(step: Step[Any] | None) -> Counter[bytes]:
    """Return the step's significant messages, as a multiset of their comparison keys."""
    return Counter(
        comparison_key(message)
        for message in (step.emitted if step is not None else ())
        if is_significant(message)
    )


def is_significant(message: Message) -> bool:
    """Return True if the message is significant, that is, if it can affect subsequent
    events.

    Polls, status updates, notifications and periodic commands are not significant.
    """
    if isinstance(message, FencingJudged):
        return message.verdict == "failed"
    if isinstance(message, _INSIGNIFICANT):
        return False
    return (
        not isinstance(message, Command)
        or classify_effect(message) in SIGNIFICANT_EFFECTS
    )


def comparison_key(message: Message) -> bytes:
    """Return the comparison key of a message: its kind and fields, without rendered
    documents, wording and times. In messages, floats are times or durations.
    """
    return json_bytes(without_wording(_strip_times(to_json_types(message))))


def find_echoes(then: Step[Any] | None, now: Step[Any] | None) -> Iterator[str]:
    """Yield the names of the facts and the kinds of the messages whose values differ
    between two steps that are the same decision.
    """
    if (
        then is not None
        and now is not None
        and then.emitted == now.emitted
        and then.facts == now.facts
    ):
        return
    old, new = (_collect_values(step) for step in (then, now))
    for name in sorted(old.keys() | new.keys()):
        if old.get(name) != new.get(name):
            yield name


def _collect_values(step: Step[Any] | None) -> Mapping[str, Any]:
    if step is None:
        return {}
    emitted: dict[str, list[bytes]] = {}
    for message in step.emitted:
        emitted.setdefault(kind_of(type(message)), []).append(
            json_bytes(to_json_types(message))
        )
    facts = {
        f"fact {name}": json_bytes(to_json_types(v)) for name, v in step.facts.items()
    }
    return facts | emitted


def _strip_times(value: Any) -> Any:
    if isinstance(value, dict):
        return {
            name: _strip_times(inner)
            for name, inner in value.items()
            if not isinstance(inner, float) and name not in _DERIVED
        }
    if isinstance(value, list | tuple):
        return [_strip_times(inner) for inner in value]
    return value
