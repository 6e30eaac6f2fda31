"""Check that links to headings resolve, both in the manual and in source files."""

import re
import unicodedata
from functools import cache
from pathlib import Path

import pytest

from tests.pages import PAGES, REFERENCE_PAGES, ROOT

SOURCES = ("actors", "bridges", "deploy", "examples", "journal", "messages")
SOURCES = (*SOURCES, "regnal", "replay")
FENCE = re.compile(r"^( *)(```|~~~).*?^\1\2 *$", re.M | re.S)
HEADING = re.compile(r"^#{1,6} +(.+?) *#*$", re.M)
LINK = re.compile(r"\]\((?!https?://)([^)#\s]*)#([^)\s]+)\)")
PAGE_IN_SOURCE = re.compile(r"docs/([\w-]+\.md)(?:#([\w-]+))?")


@cache
def anchors(page: Path) -> frozenset[str]:
    """Return the anchors that GitHub derives from the page's headings."""
    text = FENCE.sub("", page.read_text(encoding="utf-8"))
    found: list[str] = []
    for heading in HEADING.findall(text):
        plain = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).replace("`", "")
        kept = (
            letter
            for letter in plain.lower()
            if letter in " -_" or unicodedata.category(letter)[0] in "LNM"
        )
        name = "".join(kept).replace(" ", "-")
        again = found.count(name)
        found.append(name)
        if again:
            found.append(f"{name}-{again}")
    return frozenset(found)


@pytest.mark.parametrize("page", [*PAGES, *REFERENCE_PAGES], ids=lambda page: page.name)
def test_every_link_to_a_heading_finds_it(page: Path) -> None:
    text = FENCE.sub("", page.read_text(encoding="utf-8"))
    lost = [
        f"{file}#{anchor}"
        for file, anchor in LINK.findall(text)
        if anchor not in anchors(page.parent / file if file else page)
    ]
    assert lost == []


def test_pages_that_the_sources_name_are_there() -> None:
    lost = [
        f"{path.relative_to(ROOT)}: {name}#{anchor}"
        for folder in (*SOURCES, "tests", "tools", "benchmarks")
        for path in sorted((ROOT / folder).rglob("*"))
        if path.is_file() and path.suffix in ("", ".py", ".yml", ".md", ".service")
        for name, anchor in PAGE_IN_SOURCE.findall(path.read_text(errors="replace"))
        if not (ROOT / "docs" / name).exists()
        or (anchor and anchor not in anchors(ROOT / "docs" / name))
    ]
    assert lost == []
