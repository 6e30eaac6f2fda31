"""Check that each documented command exists, with its options, make targets and files.

Regnal's commands are parsed by the real programs but not executed. `tests/manual`
executes them.
"""

import contextlib
import importlib.util
import re
from collections.abc import Callable
from importlib.metadata import metadata
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from regnal.cli.ctl.commands import ctl
from regnal.cli.main import normalize_arguments, regnal
from tests.pages import PAGES, ROOT, blocks, commands, inline_commands

SOURCES = "/usr/src/regnal"
"""The path of the checkout in the manual's examples."""

SYSTEM_PROGRAMS = frozenset(
    [
        "apt-get",
        "barman",
        "cd",
        "chmod",
        "chown",
        "cp",
        "curl",
        "df",
        "du",
        "echo",
        "etcdctl",
        "head",
        "install",
        "journalctl",
        "ln",
        "mkdir",
        "mv",
        "openssl",
        "patronictl",
        "pg_basebackup",
        "pg_ctl",
        "pg_dump",
        "pgbackrest",
        "psql",
        "rm",
        "sed",
        "sleep",
        "tar",
    ]
)
"""Third-party programs, whose options are not checked."""

SYSTEMCTL_VERBS = frozenset(
    [
        "daemon-reload",
        "disable",
        "enable",
        "poweroff",
        "reload",
        "restart",
        "start",
        "stop",
    ]
)
UNITS = frozenset(
    {
        "regnal",
        "regnal-observe",
        "regnal-pooler",
        "regnal-verify-backup.timer",
        "patroni",
        "etcd",
        "haproxy",
        "pgbouncer",
    }
)
COMMANDS = tuple(
    pytest.param(command, id=f"{page.name}:{block.line} {' '.join(command)[:60]}")
    for page in PAGES
    for block in blocks(page, "sh")
    for command in commands(block.text)
)


@pytest.fixture(autouse=True)
def nothing_is_done(monkeypatch: pytest.MonkeyPatch) -> None:
    """Parse and validate options, without running commands or requiring files to exist."""
    monkeypatch.setattr(click.Context, "invoke", lambda *_, **__: None)
    monkeypatch.setattr(click.Path, "convert", lambda _, value, *__: value)
    monkeypatch.setenv("REGNAL_JOURNAL_DIR", "journals")


@pytest.mark.parametrize("command", COMMANDS)
def test_documented_command_exists(command: tuple[str, ...]) -> None:
    check_command(command)


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_the_commands_that_a_page_mentions_exist(page: Path) -> None:
    """Arguments may be omitted or be placeholders. The changelog combines commands."""
    for text in inline_commands(page) if page.name != "changelog.md" else ():
        for command in commands(text):
            with contextlib.suppress(click.BadParameter):
                check_command(command)


@pytest.mark.parametrize(
    "command",
    [
        "regnal explian journals",
        "regnal explain --fulll journals",
        "regnalctl -c regnal.yml switchover --forse",
        "make tests",
        "make demo ARG=--keep",
        "pip install regnal",
        "pip install '.[redis]'",
        "python -m benchmarks.by_shop",
        "cp /usr/src/regnal/deploy/regnal.service /etc",
        "systemctl restart regnald",
        "journalctrl -u regnal",
        "docker compose kill member4",
    ],
)
def test_nonexistent_command_is_detected(command: str) -> None:
    (words,) = commands(command)
    with pytest.raises((AssertionError, click.UsageError)):
        check_command(words)


def check_command(command: tuple[str, ...]) -> None:
    program, *arguments = command
    name = Path(program).name
    assert name in PROGRAMS or name in SYSTEM_PROGRAMS, f"{name} is not a known program"
    if name in PROGRAMS:
        PROGRAMS[name](arguments)
    for word in command:
        for named in re.findall(rf"{SOURCES}/([\w./-]+)", word):
            assert (ROOT / named).exists(), f"there is no {named}"


def parse_regnal(arguments: list[str]) -> None:
    regnal(
        args=normalize_arguments(arguments), prog_name="regnal", standalone_mode=False
    )


def parse_ctl(arguments: list[str]) -> None:
    ctl(args=arguments, prog_name="regnalctl", standalone_mode=False)


def check_make_target(arguments: list[str]) -> None:
    makefile = (ROOT / "Makefile").read_text(encoding="utf-8")
    for word in arguments:
        name, is_variable, value = word.partition("=")
        known = rf"^{name} \?=" if is_variable else rf"^{name}:"
        assert re.search(known, makefile, re.M), f"the Makefile has no {name}"
        for path in re.findall(r"tests/[\w./]+", value):
            assert (ROOT / path).exists(), f"there is no {path}"


def check_pip_extras(arguments: list[str]) -> None:
    """Check that Regnal is installed from a directory, not an index, with known extras."""
    assert arguments[0] == "install"
    requirement = next(
        (word for word in arguments[1:] if not word.startswith("-")), "."
    )
    path, _, extras = requirement.rstrip("]").partition("[")
    assert path in {SOURCES, "."}
    known = metadata("regnal").get_all("Provides-Extra") or ()
    assert set(filter(None, extras.split(","))) <= set(known)


def check_uv_tool(arguments: list[str]) -> None:
    assert arguments[0] == "tool"
    check_pip_extras(arguments[1:])


def check_module(arguments: list[str]) -> None:
    assert arguments[0] == "-m"
    assert importlib.util.find_spec(arguments[1]), f"there is no {arguments[1]}"


def check_unit(arguments: list[str]) -> None:
    verb, *rest = arguments
    assert verb in SYSTEMCTL_VERBS
    assert {word for word in rest if not word.startswith("-")} <= UNITS


def check_compose_service(arguments: list[str]) -> None:
    assert arguments[0] == "compose"
    services = yaml.safe_load((ROOT / "docker-compose.yml").read_text())["services"]
    if arguments[1] in {"exec", "kill", "stop"}:
        assert arguments[2] in services


PROGRAMS: dict[str, Callable[[list[str]], Any]] = {
    "regnal": parse_regnal,
    "regnalctl": parse_ctl,
    "make": check_make_target,
    "pip": check_pip_extras,
    "pipx": check_pip_extras,
    "uv": check_uv_tool,
    "python": check_module,
    "python3": check_module,
    "python3.15": check_module,
    "systemctl": check_unit,
    "docker": check_compose_service,
}
