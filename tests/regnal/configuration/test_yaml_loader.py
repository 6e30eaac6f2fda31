"""Any YAML or JSON input produces either a tree or one clear error."""

import contextlib
import itertools
import sys
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.configuration.problems import ConfigurationError
from regnal.configuration.yaml_loader import MAX_BYTES, read_json, read_path, read_yaml

BILLION_LAUGHS = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n" + "".join(
    f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]\n" for n in range(1, 12)
)


@pytest.mark.parametrize(
    ("text", "error_text"),
    [
        ("a: [1, 2", r"is not YAML: did not find expected ',' or '\]'.*line 2"),
        ("a: b\n c: d\n", r"is not YAML: .*\(line 2\)"),
        ("ä: b\nc:\n\td: e\n", r"has a tab; replace it with spaces \(line 3\)"),
        ("ä: b\n\tc: d\n".encode("utf-16"), r"has a tab; .*\(line 2\)"),
        ("a: `b\tc`", "is not YAML: found character that cannot start any token"),
        ("just text", "the top level is not a mapping"),
        ("- a", "the top level is not a mapping"),
        ("a: !!python/object/apply:os.system [id]", "a tag is not allowed"),
        ("a: !!binary aGVsbG8=", "is not allowed"),
        ("a: !!set {x}", "is not allowed"),
        ("a: !mine x", "is not allowed"),
        ("? [a, b]\n: c", "a key is not a string"),
        ("<<: 5\n", "`<<` does not name a mapping"),
        ("a: *missing", "is not YAML: found undefined alias"),
        ("a: &a [*a]", "is nested more than"),
        ("a: &a {b: *a}", "is nested more than"),
        pytest.param(
            BILLION_LAUGHS, "has more than 100000 values", id="billion laughs"
        ),
        pytest.param(
            "a: [" + "1," * 200_000 + "}",
            "has more than 100000 values",
            id="too many values before a syntax error",
        ),
        pytest.param("a: " + "[" * 1_000_000, "is nested more than", id="deep lists"),
        pytest.param("{a: " * 500_000, "is nested more than", id="deep mappings"),
        pytest.param("- " * 500_000, "is nested more than", id="deep blocks"),
        ("a: 1\n---\nb: 2\n", "is not YAML: .*another document"),
        ("a: \x00", "is not YAML"),
        (b"a: \xff\xfe", "is not YAML"),
        pytest.param("x" * (MAX_BYTES + 1), "is larger than", id="too large"),
    ],
)
def test_hostile_yaml_is_one_clear_error(text: str | bytes, error_text: str) -> None:
    with pytest.raises(ConfigurationError, match=error_text) as caught:
        read_yaml(text, "regnal.yml")
    assert str(caught.value).startswith("regnal.yml: ")
    assert "\n" not in str(caught.value)


def test_values_keep_their_origin_and_original_text() -> None:
    tree = read_yaml("a:\n  b: 0123\n  c: [on]\nd: 2020-01-01\n", "x.yml")
    assert tree.data == {"a": {"b": 0o123, "c": [True]}, "d": "2020-01-01"}
    assert tree.raw_text(("a", "b")) == "0123"
    assert str(tree.origin(("a", "b"))) == "x.yml, line 2"
    assert str(tree.origin(("a", "c", 0))) == "x.yml, line 3"
    assert str(tree.origin(("a", "missing"))) == "x.yml, line 2"


def test_merge_keys_and_anchors_work() -> None:
    """These are familiar from docker-compose files."""
    text = "base: &base {a: 1, b: 2}\nuse:\n  <<: *base\n  b: 3\nboth:\n  <<: [*base, {c: 4}]\n"
    data = read_yaml(text, "x.yml").data
    assert data["use"] == {"a": 1, "b": 3}
    assert data["both"] == {"a": 1, "b": 2, "c": 4}


def test_overlong_number_remains_a_string() -> None:
    text = "0x" + "f" * 5000
    assert read_yaml(f"a: {text}", "x.yml").data == {"a": text}


def test_keys_are_strings_as_written() -> None:
    assert read_yaml("on: 1\n5: 2\n", "x.yml").data == {"on": 1, "5": 2}


def test_an_empty_document_is_an_empty_tree() -> None:
    assert read_yaml("", "x.yml").data == {}
    assert read_yaml("# only words\n---\n", "x.yml").data == {}


@given(st.one_of(st.text(), st.binary()))
def test_any_text_gives_a_tree_or_a_configuration_error(text: str | bytes) -> None:
    with contextlib.suppress(ConfigurationError):
        read_yaml(text, "x.yml")


@given(st.text(alphabet="[]{}:,-&*!|>'\"#%@ \n\tab01~<?."))
def test_any_yaml_punctuation_gives_a_tree_or_a_configuration_error(text: str) -> None:
    with contextlib.suppress(ConfigurationError):
        read_yaml(text, "x.yml")


@given(st.one_of(st.text(), st.text(alphabet='[]{}:,"0123456789.eE+-\\u')))
def test_any_json_text_gives_a_tree_or_a_configuration_error(text: str) -> None:
    with contextlib.suppress(ConfigurationError):
        read_json(text, "store")


@pytest.mark.parametrize(
    "text",
    [
        pytest.param('{"a": ' + "[" * 100_000, id="deep"),
        pytest.param('{"a": ' + "9" * 10_000 + "}", id="many digits"),
    ],
)
def test_hostile_json_is_one_clear_error(text: str) -> None:
    with pytest.raises(ConfigurationError):
        read_json(text, "store")


def test_unpaired_surrogate_is_rejected() -> None:
    """An unpaired surrogate could not be written to a journal or a file."""
    for text in ('{"a": ["\\ud800"]}', '{"\\uDFFF": 1}'):
        with pytest.raises(ConfigurationError, match="an unpaired surrogate"):
            read_json(text, "store")
    assert read_json('{"a": "\\ud83d\\ude00"}', "store").data == {"a": "\U0001f600"}
    for yaml_text in ('a: "\\ud800"', "a: \ud800"):
        with pytest.raises(ConfigurationError, match="is not YAML"):
            read_yaml(yaml_text, "x.yml")


def test_deeply_nested_json_is_rejected() -> None:
    with pytest.raises(ConfigurationError, match="nested more than"):
        read_json('{"a": ' + "[" * 60 + "]" * 60 + "}", "store")


def test_unreadable_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="none: cannot be read: No such file"):
        read_path(tmp_path / "none")


@pytest.mark.parametrize("password", ["!hunter2", "!!hunter2"])
def test_error_does_not_show_a_password_that_reads_as_a_tag(password: str) -> None:
    with pytest.raises(ConfigurationError, match="quote a value") as raised:
        read_yaml(f"password: {password}", "f")
    assert "hunter2" not in str(raised.value)


def test_repeated_key_drops_only_the_origins_of_its_former_value() -> None:
    tree = read_yaml("a: {b: [1, {c: 2}]}\nab: 3\na: 4\n", "file")
    assert tree.origins.keys() == {(), ("a",), ("ab",)}


def test_repeated_keys_cost_no_search_of_the_other_keys() -> None:
    def count_steps(key_count: int) -> int:
        steps = itertools.count()

        def trace(*_: object) -> Any:
            next(steps)
            return trace

        text = "".join(f"k{number}: 1\n" for number in range(key_count)) * 2
        former = sys.gettrace()
        sys.settrace(trace)
        try:
            read_yaml(text, "file")
        finally:
            sys.settrace(former)
        return next(steps)

    assert count_steps(500) < 11 * count_steps(50)
