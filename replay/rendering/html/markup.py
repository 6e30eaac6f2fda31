"""Build HTML that is safe by construction.

Text becomes markup only through `tag` and `join`, which escape it. Any value in a
journal may have been written by an attacker.
"""

import re
from collections.abc import Iterable
from html import escape
from typing import TypeAlias


class Markup(str):
    """A string of trusted HTML, built by `tag` or written in Regnal's source code."""

    __slots__ = ()


Content: TypeAlias = str | Markup | Iterable["Content"]
"""The content of an element. Plain strings are escaped, and `Markup` is not."""

Attribute: TypeAlias = str | int | float | bool | None
"""The value of an HTML attribute. None and False omit the attribute."""

VOID = frozenset({"br", "input", "meta"})
"""HTML elements that have no closing tag."""

_INVISIBLE = (
    "\x00-\x08\x0b-\x1f\x7f-\x9f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff"
    "\ud800-\udfff\ufffe\uffff"
)
"""Characters that are invisible, change the text direction, or cannot be encoded as
UTF-8.
"""

UNSAFE = re.compile(f"[&<>\"'{_INVISIBLE}]")


def tag(name: str, /, *content: Content, **attributes: Attribute) -> Markup:
    """Build the HTML element `name`. `class_` and `aria_label` become `class` and
    `aria-label`.
    """
    inside = "".join(map(_to_markup, content))
    start = f"<{name}{''.join(_format_attributes(attributes))}>"
    return Markup(start if name in VOID else f"{start}{inside}</{name}>")


def join(*content: Content) -> Markup:
    """Concatenate content into one `Markup`, escaping plain strings."""
    return Markup("".join(map(_to_markup, content)))


def _format_code_point(found: re.Match[str]) -> str:
    return f"⟨U+{ord(found[0]):04X}⟩"


def _escape_match(found: re.Match[str]) -> str:
    return escape(found[0]) if found[0] in "&<>\"'" else _format_code_point(found)


def _to_markup(content: Content) -> str:
    if isinstance(content, Markup):
        return content
    if isinstance(content, str):
        return UNSAFE.sub(_escape_match, content)
    return "".join(map(_to_markup, content))


def _format_attributes(attributes: dict[str, Attribute]) -> Iterable[str]:
    for name, value in attributes.items():
        if value is None or value is False:
            continue
        html_name = name.rstrip("_").replace("_", "-")
        if value is True:
            yield f" {html_name}"
        else:
            text = f"{value:.7g}" if isinstance(value, float) else str(value)
            yield f' {html_name}="{UNSAFE.sub(_escape_match, text)}"'
