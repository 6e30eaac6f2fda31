"""Parsing of JSON values that arrive in arbitrary pieces."""

import json
from contextlib import closing

import pytest

from regnal.bridges.dcs.http.line_stream import LineStream

VALUES = [{"a": ["ü}", None, -1.5e-9, {}]}, [{"b": "]\n"}, True], {}]


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("end", ["", "\n", "\r\n"])
def test_values_are_parsed_in_any_layout(indent: int | None, end: str) -> None:
    texts = (json.dumps(one, indent=indent, ensure_ascii=False) for one in VALUES)
    body = "".join(text + end for text in texts).encode()
    for size in range(1, len(body) + 1):
        with closing(LineStream()) as stream:
            for start in range(0, len(body), size):
                stream.on_body(body[start : start + size])
            assert stream._lines == VALUES
            stream.on_message_complete()
            assert stream._lines == VALUES


def test_malformed_line_is_rejected_before_the_response_ends() -> None:
    with closing(LineStream()) as stream, pytest.raises(json.JSONDecodeError):
        stream.on_body(b"<html>\n")


def test_truncated_value_is_rejected() -> None:
    with closing(LineStream()) as stream:
        stream.on_body(b"[\n{},\n")
        with pytest.raises(json.JSONDecodeError):
            stream.on_message_complete()
