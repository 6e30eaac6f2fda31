"""Measure the work of an actor in executed lines and emitted messages, which do not depend
on the load of the machine.
"""

import sys
from dataclasses import dataclass, replace
from types import FrameType
from typing import Any

from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope


@dataclass
class Work:
    line_count: int = 0
    longest_step_line_count: int = 0
    emitted_count: int = 0


def measured[S](actor: ActorDefinition[S], work: Work) -> ActorDefinition[S]:
    """Return an actor that decides like `actor`, and adds its work to `work`."""

    def count(frame: FrameType, event: str, argument: object) -> Any:
        work.line_count += event == "line"
        return count

    def handle(before: S, state: S, envelope: Envelope[Message]) -> Step[S]:
        tracer, first = sys.gettrace(), work.line_count
        sys.settrace(count)
        try:
            step = actor.handle(before, state, envelope)
        finally:
            sys.settrace(tracer)
        work.longest_step_line_count = max(
            work.longest_step_line_count, work.line_count - first
        )
        work.emitted_count += len(step.emitted)
        return step

    return replace(actor, handle=handle)
