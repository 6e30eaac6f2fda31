"""A test member that sends commands to its DCS bridge and records the bridge's
messages.
"""

import itertools
import threading
from collections.abc import Callable
from typing import Any

from regnal.bridges.dcs.bridge import DcsBridge
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, ReconfigurableDCS
from regnal.messages.base import Command, Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.envelope import Envelope, HybridTime
from regnal.messages.lease import AcquireLeader, LeaderAcquired
from tests.waiting import TIMEOUT, wait_for

TTL = 30.0
NUMBERS = itertools.count(1)


class MessageRecorder:
    """An emitter that records messages and can wait for a particular one."""

    def __init__(self) -> None:
        self._condition = threading.Condition()
        self.emitted: list[tuple[Message, str | None]] = []
        """Each emitted message with the ID of its cause."""

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        with self._condition:
            self.emitted.append((message, cause.id if cause else None))
            self._condition.notify_all()

    def wait_for_message[M: Message](
        self,
        kind: type[M],
        predicate: Callable[[M], bool] = lambda message: True,
        cause: str | None = None,
        seconds: float = TIMEOUT,
    ) -> M:
        def find() -> M | None:
            for message, cause_id in self.emitted:
                matches = isinstance(message, kind) and predicate(message)
                if matches and (cause is None or cause_id == cause):
                    return message  # type: ignore[return-value]  # checked above
            return None

        with self._condition:
            self._condition.wait_for(lambda: find() is not None, seconds)
            found = find()
            assert found is not None, (
                f"{kind.__name__} was not emitted: {self.emitted[-5:]}"
            )
            return found

    def count(self, kind: type[Message]) -> int:
        with self._condition:
            return sum(isinstance(message, kind) for message, _ in self.emitted)


class BridgeMember:
    """A running DCS bridge and the recorder of its messages."""

    def __init__(
        self, name: str, dcs: DCS, clock: Callable[[], float] = boottime
    ) -> None:
        self.name = name
        self.emitter = MessageRecorder()
        self.bridge = DcsBridge(dcs, self.emitter, clock)
        self.bridge.start()

    def send(self, command: Command) -> str:
        number = str(next(NUMBERS))
        stamp = HybridTime(0, 0, self.name)
        now = boottime()
        self.bridge.perform(
            Envelope(number, stamp, now, "election", None, None, command)
        )
        return number

    def request[M: Message](
        self, kind: type[M], command: Command, seconds: float = TIMEOUT
    ) -> M:
        """Send `command` and return the resulting message, which must be of type
        `kind`.
        """
        return self.emitter.wait_for_message(
            kind, cause=self.send(command), seconds=seconds
        )

    def view(self, predicate: Callable[[ClusterView], bool]) -> ClusterView:
        return self.emitter.wait_for_message(
            ClusterObserved, lambda observed: predicate(observed.view)
        ).view

    def acquire(self) -> LeaderAcquired:
        command = AcquireLeader(member=self.name, ttl=TTL, deadline=deadline_in())
        return self.request(LeaderAcquired, command)


def assert_recovers_with(member: BridgeMember, section: dict[str, Any]) -> None:
    """Check that the member acquires the lock by loading `section` after a rejected
    login.
    """
    dcs = member.bridge._dcs
    assert isinstance(dcs, ReconfigurableDCS)
    member.bridge.on_request_failed(lambda: dcs.reconfigure(section))

    def acquires_lock() -> bool:
        command = AcquireLeader(member=member.name, ttl=TTL, deadline=deadline_in(3.0))
        return isinstance(member.request(Message, command), LeaderAcquired)

    wait_for("the lock", acquires_lock)
    # The watch may already have reported the outage, and only the request's outcome has the denial.
    member.emitter.wait_for_message(
        Message, lambda one: getattr(one, "is_denied", False)
    )


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds
