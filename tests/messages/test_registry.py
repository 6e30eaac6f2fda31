"""The registry has every message class of the program, each under its own kind."""

from collections.abc import Iterator
from importlib import import_module

from regnal.messages.base import Message, kind_of
from regnal.messages.registry import MESSAGE_TYPES


def subclasses(base: type[Message]) -> Iterator[type[Message]]:
    for one in base.__subclasses__():
        if one.__module__.startswith("regnal."):
            yield one
            yield from subclasses(one)


def test_every_message_of_the_daemon_is_registered_under_its_own_kind() -> None:
    """A class fails this if it is outside `messages/`, or repeats or inherits a kind."""
    import_module("regnal.runtime.daemon")
    import_module("regnal.runtime.observer")
    concrete = [one for one in subclasses(Message) if "kind" in one.model_fields]
    assert [one for one in concrete if MESSAGE_TYPES.get(kind_of(one)) is not one] == []
    assert set(concrete) == set(MESSAGE_TYPES.values())


def test_only_a_base_class_lacks_a_kind() -> None:
    without_kind = [
        one for one in subclasses(Message) if "kind" not in one.model_fields
    ]
    assert [one for one in without_kind if not any(subclasses(one))] == []
