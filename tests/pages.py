"""Extract shell commands and configuration examples from the documentation."""

import re
import shlex
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import yaml

ROOT = Path(__file__).parent.parent
PAGES = (*sorted(ROOT.glob("*.md")), *sorted((ROOT / "docs").glob("*.md")))
REFERENCE_PAGES = sorted((ROOT / "tests" / "requirements").glob("*.md"))

_PART = re.compile(
    r"^( *)```(?P<language>\w*)\n(?P<text>.*?)^\1```$|^#+ (?P<heading>[^\n]+)$",
    re.M | re.S,
)
_BETWEEN_COMMANDS = frozenset({";", "&&", "||", "|", "&"})
_SHELL_KEYWORDS = frozenset({"while", "do", "done", "export"})
_OTHER_USER = ("runuser", "-u", "postgres", "--")


class Block(NamedTuple):
    """A fenced code block."""

    page: str
    heading: str
    line: int
    language: str
    """`sh` for commands, `yaml` for Regnal's configuration, `yml` for other programs'."""

    text: str


def blocks(page: Path, language: str) -> Iterator[Block]:
    text = page.read_text(encoding="utf-8")
    heading = ""
    for found in _PART.finditer(text):
        heading = found["heading"] or heading
        if found["language"] == language:
            line = text.count("\n", 0, found.start("text")) + 1
            inner = textwrap.dedent(found["text"])
            yield Block(page.name, heading, line, language, inner)


def blocks_under(page: str, heading: str, language: str = "sh") -> tuple[str, ...]:
    """Return the code blocks in this language under a heading of a page in `docs/`."""
    found = blocks(ROOT / "docs" / page, language)
    texts = tuple(block.text for block in found if block.heading == heading)
    assert texts, f"{page} has no {language} under {heading!r}"
    return texts


def configurations(page: Path) -> list[dict[str, Any]]:
    return [yaml.safe_load(block.text) for block in blocks(page, "yaml")]


def commands(text: str) -> Iterator[tuple[str, ...]]:
    """Yield each program that a shell would run, with its arguments, ignoring `$(...)`."""
    for line in _lines(text):
        words: list[str] = []
        parts = shlex.shlex(line, posix=True, punctuation_chars=True)
        parts.whitespace_split = True
        for word in parts:
            if word in _BETWEEN_COMMANDS:
                yield from _program(words)
                words = []
            elif set(word) <= set("<>&"):
                next(parts, None)  # the file
            else:
                words.append(word)
        yield from _program(words)


def _lines(text: str) -> Iterator[str]:
    """Yield logical shell lines, which continue after a backslash or within quotes."""
    line = ""
    for part in text.replace("\\\n", " ").splitlines():
        line += part
        try:
            shlex.split(line, comments=True)
        except ValueError:
            line += "\n"
        else:
            yield line
            line = ""
    assert not line, f"a quote is open: {line}"


def _program(words: list[str]) -> Iterator[tuple[str, ...]]:
    while words and words[0] in _SHELL_KEYWORDS:
        words = words[1:]
    if tuple(words[:4]) == _OTHER_USER:
        words = words[4:]
    if words and words[0] != "for" and not re.match(r"\w+=", words[0]):
        yield tuple(words)
