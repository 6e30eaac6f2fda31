"""Collect the steps of one member that differ between the recording and the what-if
run.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Any

from regnal.actors.election.term import claim_the_term_of_the_primary
from regnal.actors.step import Step
from regnal.journal.paths import RecordNumber
from regnal.messages.base import Message, Seconds
from regnal.messages.envelope import Envelope, PartName
from regnal.replay.evidence.evidence import Timestamp
from regnal.replay.playback.player import Replayed
from regnal.replay.what_if.decisions import (
    count_significant,
    differs,
    find_echoes,
    has_evaluation,
    has_only_side_effects,
    is_same_decision,
)

GRACE_PERIOD: Seconds = 1.0
"""Maximum time shift for which a decision or message still counts as the same one."""


@dataclass(slots=True)
class StepComparison:
    """One step as recorded (`then`) and in the what-if run (`now`).

    If the two differ, the object is kept and also counts later steps that differ in the
    same way.
    """

    actor: PartName
    timestamp: Timestamp
    received: Envelope[Message]
    record: RecordNumber | None
    """The journal record of the received message, or None if the message occurs only in
    the what-if run.
    """

    then: Step[Any] | None
    now: Step[Any] | None
    """The step in the what-if run, or None if the actor received no message there."""

    repeats: int = 0
    then_at: Timestamp | None = None
    """Time at which the recording contains the what-if decision, or None if it does
    not.
    """

    now_at: Timestamp | None = None
    """Time at which the what-if run makes the recorded decision, or None if it does not
    do so within `GRACE_PERIOD`.
    """

    is_repeated: bool = False
    """True if the other run made the same decision just before."""

    @property
    def is_minor(self) -> bool:
        """Return True if the difference is unimportant.

        That is the case if the same decision is only made slightly earlier or later, or
        if the steps emit only side commands (such as slot changes) and contain no
        reason or candidate evaluation.
        """
        if self.is_repeated:
            return True
        is_republished = (
            self.now and self.now.rule == claim_the_term_of_the_primary.__name__
        )
        if is_republished and not count_significant(self.then):
            return True  # the term record repeats the changed settings
        if self.then is None and self.then_at is not None:
            return self.then_at - self.timestamp <= GRACE_PERIOD
        if self.now_at is not None and not count_significant(self.now):
            return True
        if not (has_only_side_effects(self.then) and has_only_side_effects(self.now)):
            return False
        return not (has_evaluation(self.then) or has_evaluation(self.now))


class StepDifferences:
    """The steps of one member that differ between the recording and the what-if run."""

    def __init__(self) -> None:
        self.steps = 0
        """The number of steps that were compared."""

        self.found: list[StepComparison] = []
        self.echoes: Counter[tuple[PartName, str]] = Counter()
        """Counts of values that differ without changing the decision, by actor and by
        fact name or message kind.
        """

    def compare(self, step: StepComparison) -> None:
        """Compare the recorded and the what-if version of a step, and store any
        difference.
        """
        self.steps += 1
        then, now = step.then, step.now
        for known in self.found:
            if (
                known.actor != step.actor
                or step.timestamp - known.timestamp > GRACE_PERIOD
            ):
                continue
            if step.now is not None and is_same_decision(known.then, step.now):
                known.now_at = step.timestamp
                step.is_repeated = True
            if known.now is not None and is_same_decision(known.now, step.then):
                step.is_repeated = not count_significant(step.now)
        if differs(step.actor, then, now):
            self._add(step)
        elif then is not None and now is not None:
            self.echoes.update((step.actor, name) for name in find_echoes(then, now))

    @property
    def unmatched(self) -> list[StepComparison]:
        """The differences whose what-if decision the recording may still contain."""
        return [
            one for one in self.found if one.then_at is None and one.now is not None
        ]

    def match_recorded(self, replayed: Replayed, timestamp: Timestamp) -> None:
        """Set `then_at` on each earlier difference whose what-if decision matches this
        recorded step.
        """
        for known in self.unmatched:
            if known.actor == replayed.actor and is_same_decision(
                known.now, replayed.step
            ):
                known.then_at = timestamp

    def truncate(self, until: Timestamp) -> None:
        """Discard the differences after `until`, where the recording is no longer
        valid.
        """
        self.found = [one for one in self.found if one.timestamp <= until]

    def _add(self, step: StepComparison) -> None:
        for known in self.found:
            if known.actor == step.actor and (
                is_same_decision(known.then, step.then)
                and is_same_decision(known.now, step.now)
            ):
                known.repeats += 1
                return
        self.found.append(step)
