"""The shell: the pykka actor in which the daemon runs all actors of its member.

The shell takes an envelope from the mailbox and dispatches it. The sink then records
the results and, after that, sends the emitted messages. All actors share one thread,
because handling a message takes less time than waking another thread.
"""

from typing import Protocol

import pykka

from regnal.actors.facts import Facts
from regnal.actors.member import ActorResult, MemberState, dispatch
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope


class StepSink(Protocol):
    """The interface through which the actors' runtime (`Shell`) journals the result of
    each handled message and sends the emitted messages.
    """

    def is_superseded(self, envelope: Envelope[Message]) -> bool:
        """Return True if a newer observation of the same kind is waiting in the
        mailbox.

        In that case, the journal has already recorded that this one is skipped.
        """
        ...

    def record_and_send(
        self,
        envelope: Envelope[Message],
        facts: Facts,
        results: tuple[ActorResult, ...],
    ) -> None:
        """Record the actors' results, then send the messages that they emitted.

        This must never raise: pykka would stop the shell permanently and notify no
        sender.
        """
        ...


class Shell(pykka.ThreadingActor):
    """A pykka actor that runs one member with one mailbox and one thread."""

    use_daemon_thread = True

    def __init__(self, member: MemberState, sink: StepSink) -> None:
        super().__init__()
        self._member = member
        self._sink = sink

    def on_receive(self, envelope: Envelope[Message]) -> None:
        if self._sink.is_superseded(envelope):
            return
        self._member, results = dispatch(self._member, envelope)
        self._sink.record_and_send(envelope, self._member.facts, results)
