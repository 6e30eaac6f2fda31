"""The registry of all message types, by the `kind` that the journal stores.

It is derived from the modules of this package, so defining a message also registers it.
"""

from collections.abc import Iterator, Mapping
from importlib import import_module
from pathlib import Path

from regnal.messages.base import Message, kind_of


def _find_message_types() -> Iterator[type[Message]]:
    for file in sorted(Path(__file__).parent.glob("[a-z]*.py")):
        # The name is relative, because `import_isolated` gives the package another one.
        module = import_module(f".{file.stem}", __package__)
        for value in vars(module).values():
            is_message = isinstance(value, type) and issubclass(value, Message)
            if is_message and "kind" in value.model_fields:
                yield value


MESSAGE_TYPES: Mapping[str, type[Message]] = {
    kind_of(message_type): message_type for message_type in _find_message_types()
}
