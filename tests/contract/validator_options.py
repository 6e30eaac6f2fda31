"""Print the options that the installed Patroni's validator declares, one on each line.

This script runs in Patroni's interpreter, so it imports nothing from Regnal. `*` stands for
an item of a list.
"""

from collections.abc import Iterator
from importlib import import_module
from typing import Any


def option_paths(node: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    """Yield the path of each key under `node`, which may be any part of the schema.

    Wrappers, such as alternatives, are searched through their attributes, so that a new kind
    cannot hide options.
    """
    if isinstance(node, dict):
        for key, value in node.items():
            if isinstance(key, str) or hasattr(key, "name"):
                below = (*path, getattr(key, "name", key))
                yield below
                yield from option_paths(value, below)
            else:  # a choice of keys, whose value declares each of them
                yield from option_paths(value, path)
    elif isinstance(node, list | tuple):
        for item in node:
            yield from option_paths(
                item, (*path, "*") if isinstance(node, list) else path
            )
    elif type(node).__module__ == "patroni.validator":
        yield from option_paths(tuple(vars(node).values()), path)


if __name__ == "__main__":
    for found in sorted(set(option_paths(import_module("patroni.validator").schema))):
        print(".".join(found))  # noqa: T201 - the output of this script
