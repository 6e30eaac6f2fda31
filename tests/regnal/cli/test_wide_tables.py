"""The manual's tables on a terminal."""

import re

import pytest

from regnal.cli.wide_tables import unfold_wide_tables
from tests.pages import PAGES

NARROW = "| Key | Value |\n| --- | --- |\n| a | b |\n"


def test_a_narrow_table_is_unchanged():
    assert unfold_wide_tables(NARROW) == NARROW


def test_each_cell_of_a_wide_table_follows_its_heading():
    text = unfold_wide_tables(f"{NARROW}| `x \\| y` | {'word ' * 25}|\n\nText\n")
    assert text.startswith("Key: a\nValue: b\n\nKey: `x | y`\nValue: word word")
    assert text.endswith("\n    word word word word word word word\n\nText\n")


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_no_word_of_the_manual_is_lost(page):
    text = page.read_text(encoding="utf-8")
    words = set(re.findall(r"\w+", text))
    assert words == set(re.findall(r"\w+", unfold_wide_tables(text)))
