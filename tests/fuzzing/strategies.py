"""Strategies for malformed input: mistakes, other versions, and attacks.

Each strategy follows the grammar of its format and breaks it in a few places, because
random bytes would fail the first check and leave the rest untested. The number of
examples is a fraction of the profile's; `make test-release` uses the thorough profile.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st

AnyStrategy = st.SearchStrategy[Any]

many_examples = settings(max_examples=max(10, settings().max_examples // 3))
few_examples = settings(max_examples=max(5, settings().max_examples // 15))
"""Hypothesis settings with a reduced number of examples, for properties that take
milliseconds.
"""

NUMBERS: AnyStrategy = st.sampled_from(
    [
        *(0, 1, -1, 2**31, 2**32, 2**53 + 1, 2**63 - 1, 2**63, 2**64, -(2**63)),
        *(10**30, 10**400, 0.5, -0.0, 1e308, 5e-324, float("inf"), float("nan")),
    ]
) | st.integers(-5, 10**6)

TEXTS = st.sampled_from(
    [
        *("", " ", "0", "-1", "1e999", "0x10", "1_0", "\u0663", "\u00b2", "9" * 5000),
        *("\0", "a\0b", "a\nb", "a\r\nX: y", "\ud800", "\u2028", "\ufeff", "é" * 300),
        *("true", "null", "nan", "inf", "{}", "[]", "[" * 3000, "%s", "%(x)s", "\\"),
        *("http://", "http://[::1", "http://h:99999/", "http://h:x/", "//", "::1"),
        *("postgres://[", "postgres://h:0x1/", "postgres://%zz@h/d?a=b&c", "*", "../x"),
        *("2030-01-02T03:04:05+00:00", "9999-12-31T23:59:59-23:59", "0000-00-00"),
        *("pg1", "pg2", "PG2", "pg1,pg2", ",,", "ANY 2 (", "'", '"', "; x", "$(x)"),
    ]
) | st.text(max_size=12)

VALUES: AnyStrategy = st.recursive(
    st.none() | st.booleans() | NUMBERS | TEXTS,
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(TEXTS, inner, max_size=3)
    ),
    max_leaves=6,
)
"""Any JSON value, including the extensions that Python's parser accepts."""


def objects(fields: Mapping[str, AnyStrategy]) -> AnyStrategy:
    """Generate objects with some of these fields, mostly valid, and at most one unknown
    field.
    """
    known: AnyStrategy = st.fixed_dictionaries(
        {}, optional={name: st.one_of(f, f, f, VALUES) for name, f in fields.items()}
    )
    unexpected = st.dictionaries(TEXTS, VALUES, max_size=1)
    return st.builds(lambda one, other: {**other, **one}, known, unexpected)


def json_texts(values: AnyStrategy) -> st.SearchStrategy[str]:
    """Generate the values as JSON text, sometimes damaged."""
    return st.one_of(
        values.map(json.dumps), values.map(json.dumps).flatmap(damaged), TEXTS
    )


def damaged(text: str) -> st.SearchStrategy[str]:
    """Generate the text with one part removed, duplicated or replaced."""
    offset = st.integers(0, len(text))

    def damage(one: int, other: int, with_: str) -> str:
        start, end = sorted((one, other))
        return text[:start] + with_ + text[end:]

    return st.builds(
        damage, offset, offset, st.sampled_from(["", "\0", '"', "{", "9" * 40, text])
    )


def lines(
    pieces: Sequence[str], unexpected: AnyStrategy = TEXTS
) -> st.SearchStrategy[str]:
    """Generate the given lines, with a few of them missing, damaged, moved or replaced."""
    line = st.sampled_from(pieces)
    new = st.none() | line | line.flatmap(damaged) | unexpected
    changes = st.dictionaries(st.integers(0, len(pieces) - 1), new, max_size=4)

    def change(at: dict[int, str | None], length: int) -> str:
        every = (at.get(number, piece) for number, piece in enumerate(pieces[:length]))
        return "\n".join(piece for piece in every if piece is not None)

    length = st.just(len(pieces)) | st.integers(0, len(pieces))
    return st.builds(change, changes, length)


def result_or_error[T](
    error: type[Exception] | tuple[type[Exception], ...],
    function: Callable[[], T],
    *,
    on_terminal: bool = False,
) -> T | None:
    """Return the function's result, or None if it raised `error` with a readable
    message.

    Other exceptions propagate. Set `on_terminal` if the message is written to stderr,
    which escapes lone surrogates; a log file does not.
    """
    try:
        return function()
    except error as caught:
        text = str(caught)
        assert text.strip(), "the error message is empty"
        assert len(text) < 20_000, "the error message is too long"
        text.encode(errors="backslashreplace" if on_terminal else "strict")
        return None
