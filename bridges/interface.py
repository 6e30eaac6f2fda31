"""The interfaces between the runtime and a bridge."""

from typing import Protocol

from regnal.messages.base import Command, Instant, MemberName, Message, Seconds
from regnal.messages.envelope import Envelope, PartName


class Emitter(Protocol):
    """The thread-safe interface through which a bridge emits observations and outcomes."""

    def emit(self, message: Message, cause: Envelope[Message] | None = None) -> None:
        """Journal the message and deliver it to every actor that subscribes to it.

        `cause` is the command that the message responds to, or None for an unsolicited
        observation. The call blocks for an append to the journal. Messages that can arrive in
        bulk, such as requests and the results of slot commands, also wait for the actors.
        """
        ...


class Clock(Protocol):
    """The source of `Instant` values: a monotonic clock that keeps running during
    suspend.
    """

    def __call__(self) -> Instant: ...


class HybridClock(Protocol):
    """A thread-safe hybrid logical clock, whose timestamps members exchange.

    A message emitted after a timestamp was received gets a later timestamp. A timestamp
    that cannot be parsed is ignored. The methods that merge a timestamp return a
    message for the caller to emit, or None if there is nothing to report.
    """

    def export(self) -> str:
        """Return a local timestamp to send to another member."""
        ...

    def merge_from_response(
        self, member: MemberName, text: str, elapsed: Seconds
    ) -> Message | None:
        """Merge the timestamp from a member's response, received `elapsed` after the
        request.
        """
        ...

    def merge_from_request(self, text: str) -> Message | None:
        """Merge the timestamp from a request whose sender claims to be a member."""
        ...


class Bridge(Protocol):
    """A part of the daemon that performs I/O with one external system."""

    @property
    def name(self) -> PartName: ...

    @property
    def performs(self) -> tuple[type[Command], ...]:
        """The commands that are delivered to this bridge."""
        ...

    def start(self) -> None:
        """Start all threads that this bridge uses."""
        ...

    def perform(self, envelope: Envelope[Command]) -> None:
        """Accept a command and return immediately. The outcome is emitted later."""
        ...

    def stop(self) -> None:
        """Stop the bridge's threads. PostgreSQL is not affected."""
        ...
