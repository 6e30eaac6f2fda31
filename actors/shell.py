"""The shell: the pykka actor in which a daemon runs its member.

It takes an envelope from the mailbox, lets the member hear it, has the turns recorded and
what was said sent (in that order, by the outlet), and goes on.  One thread does so for all
actors: a turn takes less time than it takes to wake another thread.
"""

from queue import SimpleQueue
from typing import Any, Protocol

import pykka

from regnal.actors.facts import Facts
from regnal.actors.member import Member, Turn, hear
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope


class Outlet(Protocol):
    """Where the turns go."""

    def is_superseded(self, heard: Envelope[Message]) -> bool:
        """Whether a newer observation of the same kind waits in the mailbox; then
        the journal has been told that this one is skipped."""
        ...

    def carry_out(
        self, heard: Envelope[Message], facts: Facts, turns: tuple[Turn, ...]
    ) -> None:
        """Record the turns, then send what was said in them.  Never raises: pykka would
        end the shell for good, and under `tell` nobody hears of it."""
        ...


class Shell(pykka.ThreadingActor):
    """One member with its mailbox and its thread."""

    use_daemon_thread = True

    def __init__(self, member: Member, outlet: Outlet) -> None:
        super().__init__()
        self._member = member
        self._outlet = outlet

    @staticmethod
    def _create_actor_inbox() -> "SimpleQueue[Any]":
        """pykka's own is written in Python: its lock wakes the thread once more for
        every message."""
        return SimpleQueue()

    def on_receive(self, envelope: Envelope[Message]) -> None:
        if self._outlet.is_superseded(envelope):
            return
        self._member, turns = hear(self._member, envelope)
        self._outlet.carry_out(envelope, self._member.facts, turns)
