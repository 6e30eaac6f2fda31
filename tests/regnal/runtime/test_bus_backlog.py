"""No flood of messages can delay the timer or the result of a lease renewal."""

import threading

import pytest

from regnal.actors.registry import ALL_ACTORS
from regnal.actors.routing import RoutingTable
from regnal.actors.step import ActorDefinition, Step
from regnal.journal.writer import JournalWriter
from regnal.messages.cluster import KeyRefused, KeyUnconfirmed, KeyWritten
from regnal.messages.postgres import SlotChanged, SlotRefused
from regnal.messages.requests import Caller, StatusAsked
from regnal.messages.settings import ConfigurationRejected
from regnal.messages.timers import TimerFired
from regnal.runtime import bus as bus_module
from regnal.runtime.bus import Bus
from regnal.runtime.clock_skew import RemoteClocks
from tests.journal.builders import IDENTITY
from tests.waiting import TIMEOUT, wait_for

FLOODS = (
    SlotChanged(name="s", change="created"),
    SlotRefused(name="s", change="created", error="all slots are in use"),
    StatusAsked(
        request="r", caller=Caller(address="::1", username=None, user_agent=None)
    ),
    ConfigurationRejected(source="file", error="is not YAML"),
    KeyUnconfirmed(key="config", error="timeout", request="r"),
)
TIMER = TimerFired(name="heartbeat", due_at=0.0)


class HeldActor:
    """A bus whose only actor handles nothing until `released` is set."""

    def __init__(self, directory):
        self.released = threading.Event()
        self.handled = []
        self.journal = JournalWriter(directory, IDENTITY, ())
        handles = (*map(type, FLOODS), KeyWritten, KeyRefused, TimerFired)
        actor = ActorDefinition("held", handles, int, lambda member: 0, self._handle)
        clocks = RemoteClocks(self.journal.stamper)
        self.bus = Bus(self.journal, clocks, RoutingTable((actor,)))
        self.bus.start()

    def _handle(self, before, state, envelope):
        assert self.released.wait(TIMEOUT)
        self.handled.append(envelope.message)
        return Step(state, rule="handle", facts={"handled": True})

    def emit(self, message, times=1):
        for _ in range(times):
            self.bus.emit("source", message, None)

    @property
    def waiting(self):
        return sum(mailbox.waiting for mailbox in self.bus.mailboxes())


@pytest.fixture
def held(tmp_path, monkeypatch):
    monkeypatch.setattr(bus_module, "MAX_PACING_WAIT", 10 * TIMEOUT)
    held = HeldActor(tmp_path / "journal")
    yield held
    held.released.set()
    wait_for("the mailbox to be empty", lambda: not held.waiting)
    held.bus.stop()
    held.journal.close()


def test_messages_ahead_of_a_timer_are_bounded_whatever_floods_in(held):
    backlogs = []
    held.bus.listen(lambda part, envelope, step: backlogs.append(held.waiting))
    sources = [
        threading.Thread(target=held.emit, args=(message, 100), daemon=True)
        for message in FLOODS * 2
    ]
    for source in sources:
        source.start()
    wait_for("a message of each flood", lambda: held.waiting >= len(FLOODS))

    held.emit(TIMER)
    held.released.set()

    wait_for("every message", lambda: len(held.handled) == 100 * len(sources) + 1)
    assert held.handled.index(TIMER) == len(FLOODS)
    assert max(backlogs) <= len(FLOODS) + 1


def test_timers_and_the_daemons_own_writes_never_wait(held):
    held.emit(TIMER, 3)
    held.emit(KeyRefused(key="sync", request="r"), 3)

    assert held.waiting == 6


def test_source_continues_if_the_actors_are_stuck(held, monkeypatch):
    monkeypatch.setattr(bus_module, "MAX_PACING_WAIT", 0.001)

    held.emit(FLOODS[0], 3)

    assert held.waiting == 3


def test_actors_thread_does_not_wait_for_itself(held):
    def emit_twice(part, envelope, step):
        if step is not None and envelope.message == TIMER:
            held.emit(FLOODS[0], 2)

    held.bus.listen(emit_twice)
    held.released.set()
    held.emit(TIMER)

    wait_for("both messages", lambda: len(held.handled) == 3)


def test_every_request_that_an_actor_handles_is_paced():
    handled = {one for actor in ALL_ACTORS for one in actor.handles}
    requests = [one for one in handled if "caller" in one.model_fields]

    assert StatusAsked in requests
    assert all(bus_module.is_paced(one.model_construct()) for one in requests)
