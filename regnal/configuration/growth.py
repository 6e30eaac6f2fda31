"""Limit how large a change can make the dynamic configuration.

The members apply whatever the DCS holds, as Patroni does. In a configuration that is too large
already, every change that enlarges no such section is allowed.
"""

from collections.abc import Iterator
from typing import Any

from regnal.configuration.dynamic import SOURCE
from regnal.configuration.problems import ConfigurationProblem, OptionPath, format_path
from regnal.configuration.schema import DYNAMIC_SCHEMA
from regnal.configuration.tree import Document

MAX_ENTRIES = 2000
"""Limit of a section's entries. PostgreSQL has about 400 parameters, and the time that each
of its processes takes to read them grows with the square of their number.
"""

MAX_LISTED = 5000
"""Limit of `slots`, and of the items of a list such as `pg_hba`."""


def growth_problems(before: Document, after: Document) -> list[ConfigurationProblem]:
    """Return a problem for each section or list that grows beyond its limit."""
    # A known option at the top, such as `pause`, can always be added.
    known = dict.fromkeys(after.keys() & DYNAMIC_SCHEMA.entries.keys())
    return list(_find_growth(known | before, after, ()))


def _find_growth(
    before: Any, after: Any, path: OptionPath
) -> Iterator[ConfigurationProblem]:
    if not isinstance(after, dict | list):
        return
    before = before if type(before) is type(after) else {}
    limit = MAX_LISTED if isinstance(after, list) or path == ("slots",) else MAX_ENTRIES
    if len(after) > max(limit, len(before)):
        yield ConfigurationProblem(
            format_path(path) if path else SOURCE,
            f"has more than {limit} entries",
            "remove those that are not needed",
        )
    elif isinstance(after, dict):
        for name, value in after.items():
            yield from _find_growth(before.get(name), value, (*path, name))
