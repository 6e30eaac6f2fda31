"""Virtual time: events in the order of their instants, and chance from one seed."""

import heapq
import random
from collections.abc import Callable

from regnal.messages.base import Instant, Seconds

Event = Callable[[], None]

MOST_AT_ONCE = 100_000
"""Events at one instant; a hundred members that start have some thousands."""


class TimeStandsStill(Exception):
    """Each event brings on another at the same instant, as when two rules undo each other."""


class Scheduler:
    """Runs events one after the other; the same seed gives the same run."""

    def __init__(self, seed: int) -> None:
        self.now: Instant = 0.0
        self.chance = random.Random(seed)
        self._events: list[tuple[Instant, int, Event]] = []
        self._count = 0

    def at(self, instant: Instant, event: Event) -> None:
        """Run `event` at `instant`, or now if that has passed."""
        self._count += 1
        heapq.heappush(self._events, (max(instant, self.now), self._count, event))

    def after(self, delay: Seconds, event: Event) -> None:
        self.at(self.now + delay, event)

    def delay(self, least: Seconds, most: Seconds) -> Seconds:
        """A delay drawn by the seed."""
        return self.chance.uniform(least, most)

    def run_until(self, instant: Instant, after_each: Event) -> None:
        """Run all events up to `instant`, and `after_each` after every one.

        Raises TimeStandsStill.
        """
        at_once = 0
        while self._events and self._events[0][0] <= instant:
            at, _, event = heapq.heappop(self._events)
            at_once, self.now = at_once + 1 if at == self.now else 1, at
            if at_once > MOST_AT_ONCE:
                raise TimeStandsStill(
                    f"{at:.3f}: messages follow each other without end"
                )
            event()
            after_each()
        self.now = max(self.now, instant)
