"""Find the command lines that sentences mention: in the manual, the deployment files and the
strings of the source.
"""

import ast
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

from regnal.cli.ctl.commands import COMMANDS
from tests.pages import ROOT, blocks

SOURCE_FOLDERS = ("actors", "bridges", "journal", "messages", "regnal", "replay")
PLACEHOLDER = "VALUE"
"""The word that stands for a value which the program fills in."""

_QUOTED = re.compile(r"(?<!`)`((?:regnal|regnalctl|make|pip|python)\s[^`]+)`")
_ARGUMENT = r"(?:-[fo] \w|--?\w|[A-Z]{2}|\w[\w.]*=|restart\b|reload\b)[^\s,;)<]*"
_UNQUOTED = re.compile(
    rf"(?<![`\w])regnalctl (?:{'|'.join(COMMANDS)}|[a-z-]+(?= -))(?![\w-])(?: {_ARGUMENT})*"
)
"""A command in a remedy. It ends before the first word that can only be prose."""

_FIELD = re.compile(r"\{\w*\}")
_OPTIONAL_FIELD = re.compile(r"(?<=[a-z])\{\}|\{\}(?=-)")
"""A field that touches a word, which is empty or a whole option such as ` --group 1`."""


def in_text(text: str) -> Iterator[str]:
    text = " ".join(text.split())
    yield from _QUOTED.findall(text)
    yield from _UNQUOTED.findall(text)


def in_page(page: Path) -> Iterator[str]:
    """Include the synopses in blocks without a language, with their optional parts."""
    yield from _QUOTED.findall(" ".join(page.read_text(encoding="utf-8").split()))
    for block in blocks(page, ""):
        for line in re.findall(r"^regnal(?:ctl)? .*", block.text, re.M):
            yield re.sub(r"[][]|\.\.\.| {2}.*", "", line)


def in_source(file: Path) -> Iterator[str]:
    for text in _strings(ast.parse(file.read_text(encoding="utf-8"))):
        yield from in_text(_FIELD.sub(PLACEHOLDER, _OPTIONAL_FIELD.sub("", text)))


def source_files(folder: str) -> list[Path]:
    files = sorted((ROOT / folder).rglob("*.py"))
    return [
        one
        for one in files
        if re.search(rb"regnalctl|`regnal |suggested_command", one.read_bytes())
    ]


def _strings(node: ast.AST) -> Iterator[str]:
    """Yield each string, with `{}` for a formatted value, and each suggested command."""
    children = list(ast.iter_child_nodes(node))
    match node:
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(map(_text, parts))
            children = [one for one in parts if not isinstance(one, ast.Constant)]
        case ast.Call(func=ast.Name(id="suggested_command"), args=words):
            given = [_text(one) for one in words if not isinstance(one, ast.Starred)]
            if given:
                yield f"`regnalctl {shlex.join(given)}`"
    for child in children:
        yield from _strings(child)


def _text(node: ast.expr) -> str:
    return str(node.value) if isinstance(node, ast.Constant) else "{}"
