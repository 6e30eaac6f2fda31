"""Replay recorded journals with the present actors, and summarize how their decisions differ."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path

from regnal.actors.election.rules import ELECTION
from regnal.actors.registry import ACTORS
from regnal.messages.timers import SetTimer
from regnal.replay.playback.delivery_order import RecordedDelivery
from regnal.replay.playback.player import Replayed, replay_journal
from regnal.replay.playback.verify import Verifier


@dataclass
class Comparison:
    steps: int = 0
    fired: set[str] = field(default_factory=set)
    """The election rules that fired in the replay."""

    differences: Counter[str] = field(default_factory=Counter)
    """For each kind of difference, the number of actors' journals in which it comes first."""

    examples: dict[str, str] = field(default_factory=dict)

    def add(self, other):
        self.steps += other.steps
        self.fired |= other.fired
        self.differences += other.differences
        self.examples = other.examples | self.examples


def compare(journal: Path, names=()) -> Comparison:
    """Compare one member's journal, for the actors in `names` or else for all.

    An actor is not followed beyond its first differing decision, because the later messages
    respond to the recorded one. States are not compared, so that a refactoring may change them.
    """
    actors = [one for one in ACTORS if not names or one.name in names]
    comparison, verifier, diverged = Comparison(), Verifier(), set()
    found = verifier.result.differences
    for event in replay_journal(journal, actors):
        if not isinstance(event, Replayed) or event.actor in diverged:
            continue
        found.clear()
        verifier.process(event)
        if event.actor == ELECTION.name and event.step is not None:
            comparison.fired.add(event.step.rule)
        if not found:
            continue
        if all(one.what == "said" for one in found) and _differs_in_timers(event):
            kind = f"{event.actor}: the same decision with other timers"
        else:
            kind = f"{event.actor}: {_describe(event, found[0])}"
            diverged.add(event.actor)
        comparison.differences[kind] = 1
        comparison.examples.setdefault(kind, f"{journal}, {found[0]}")
    comparison.steps = verifier.result.steps
    return comparison


def _differs_in_timers(event):
    recorded = [one.message for one in event.recorded.emitted if one is not None]
    before, after = (
        [one for one in messages if not isinstance(one, SetTimer)]
        for messages in (recorded, event.step.emitted)
    )
    return before == after


def _describe(event, difference):
    if event.step is None:
        return f"fails with {event.error!r}"
    is_recorded = isinstance(event.recorded, RecordedDelivery)
    before = difference.rule if is_recorded else "no decision"
    if before != event.step.rule:
        return f"{event.step.rule} instead of {before}"
    return (
        f"{before} with other {'facts' if difference.what == 'facts' else 'messages'}"
    )
