"""synchronous_standby_names is parsed and formatted by PostgreSQL's rules."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.messages.synchronous_standby_names import (
    ANY_STANDBY,
    NO_STANDBYS,
    StandbyNames,
    parse_standby_names,
    standby_names,
    standby_names_text,
)


@pytest.mark.parametrize(
    ("text", "meaning"),
    [
        ("", NO_STANDBYS),
        ("  ", NO_STANDBYS),
        ("*", ANY_STANDBY),
        ('"*"', ANY_STANDBY),
        ("a", standby_names("a", 1)),
        ("b , A", standby_names("ab", 1)),
        ("2 (a,b)", standby_names("ab", 2)),
        ("FIRST 1 (a,b)", standby_names("ab", 1)),
        ("any 2(a, b ,c)", standby_names("abc", 2, by_quorum=True)),
        (
            'ANY 1 ("pg-1","a ""b""")',
            standby_names(['a "b"', "pg-1"], 1, by_quorum=True),
        ),
        ("1 (a,*)", ANY_STANDBY),
        ("first", standby_names(["first"], 1)),
        ('"FIRST"', standby_names(["first"], 1)),
        ("3 (a,a)", StandbyNames(names=("a",), count=1)),
    ],
)
def test_valid_values_are_parsed(text: str, meaning: StandbyNames) -> None:
    assert parse_standby_names(text) == meaning


@pytest.mark.parametrize(
    "text",
    ["a,", ",", "2 (a", "x (a)", "ANY (a)", "2 ()", "a b", '"a', "1 (a))", "(", "()"],
)
def test_invalid_value_parses_to_none(text: str) -> None:
    assert parse_standby_names(text) is None


@pytest.mark.parametrize(
    ("names", "count", "uses_quorum", "text"),
    [
        (["pg2"], 1, False, "pg2"),
        (["pg3", "pg2"], 2, False, "2 (pg2,pg3)"),
        (["pg-2"], 1, False, '"pg-2"'),
        (["Any"], 1, False, '"Any"'),
        (["first", "PG2"], 2, False, '2 ("PG2","first")'),
        (["2a"], 1, False, '"2a"'),
        (['a"b'], 1, False, '"a""b"'),
        (["pg2"], 1, True, "ANY 1 (pg2)"),
        (["pg2", "pg3"], 1, True, "ANY 1 (pg2,pg3)"),
        ([], 0, False, ""),
    ],
)
def test_values_are_formatted_and_quoted(
    names: list[str], count: int, uses_quorum: bool, text: str
) -> None:
    """Covers docs/wire-contract.md 9.5."""
    assert standby_names_text(names, count, by_quorum=uses_quorum) == text


@given(
    st.lists(st.text(min_size=1).filter(lambda name: name != "*"), min_size=1),
    st.integers(1, 4),
    st.booleans(),
)
def test_format_and_parse_round_trip(
    names: list[str], count: int, uses_quorum: bool
) -> None:
    """SYNC-09: a wrongly quoted value would switch synchronous replication off."""
    each = list(dict.fromkeys(names))
    if len(each) == 1 or not uses_quorum:
        count = len(each)
    text = standby_names_text(each, count, by_quorum=uses_quorum)
    meaning = parse_standby_names(text)
    assert meaning is not None
    assert meaning.is_equivalent(standby_names(each, count, by_quorum=uses_quorum))


@given(st.text())
def test_no_text_raises(text: str) -> None:
    parse_standby_names(text)
