"""Find the patterns of event names that match no event."""

import difflib
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase

from regnal.events.registry import EVENTS


def describe_unknown_patterns(patterns: Iterable[str]) -> Iterator[str]:
    """Yield a warning for each such pattern. It is no error, because a member of another
    version might report the event.
    """
    names = [event.name for event in EVENTS.values()]
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in (*names, *EVENTS)):
            close = difflib.get_close_matches(pattern, names, n=1)
            suggestion = f"; did you mean {close[0]}?" if close else ""
            yield f"{pattern[:100]!r} matches no known event type{suggestion}"
