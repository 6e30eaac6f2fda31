"""Escape the characters with which text could control a terminal or forge a line."""

import json
import re

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def escape_controls(text: str, *, keep: str = "") -> str:
    """Escape each control character that is not in `keep`.

    The notation is that of JSON, so a JSON document keeps its meaning.
    """

    def escape(found: re.Match[str]) -> str:
        return found[0] if found[0] in keep else json.dumps(found[0])[1:-1]

    return _CONTROL.sub(escape, text)
