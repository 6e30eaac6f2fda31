"""Values are compared by their class and fields."""

from regnal.messages.timers import CancelTimer, SetTimer, TimerFired
from regnal.replay.evidence.decoding import RecordedFacts


def test_values_are_equal_only_with_the_same_class_and_fields():
    fired = TimerFired(name="a", due_at=1.0)
    assert {fired} == {TimerFired(name="a", due_at=1.0)}
    assert fired != TimerFired(name="a", due_at=2.0)
    assert CancelTimer(name="a") != SetTimer(name="a", at=1.0)


def test_extra_fields_are_compared():
    assert RecordedFacts(lag=1) == RecordedFacts(lag=1)
    assert RecordedFacts(lag=1) != RecordedFacts(lag=2)
