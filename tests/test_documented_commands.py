"""Check that each documented command exists, with its options, make targets and files.

Regnal's commands are parsed by the real programs but not executed. `tests/manual`
executes them.
"""

import importlib.util
import re
from collections.abc import Callable, Iterable
from importlib.metadata import metadata
from pathlib import Path
from typing import Any

import click
import pytest
import yaml

from regnal.cli.ctl.commands import ctl
from regnal.cli.main import normalize_arguments, regnal
from tests import mentioned_commands
from tests.pages import PAGES, ROOT, blocks, commands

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
DEPLOYMENT_FILES = ("deploy/prometheus/alerts.yml", "deploy/grafana/regnal.json")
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
    """The changelog combines commands, and names some that were removed."""
    if page.name != "changelog.md":
        assert find_mistakes(mentioned_commands.in_page(page)) == []


@pytest.mark.parametrize("name", DEPLOYMENT_FILES)
def test_the_commands_that_a_deployment_file_mentions_exist(name: str) -> None:
    found = list(mentioned_commands.in_text((ROOT / name).read_text(encoding="utf-8")))
    assert found
    assert find_mistakes(found) == []


@pytest.mark.heavy
@pytest.mark.parametrize("folder", mentioned_commands.SOURCE_FOLDERS)
def test_the_commands_in_remedies_exist(folder: str) -> None:
    files = mentioned_commands.source_files(folder)
    found = {text for file in files for text in mentioned_commands.in_source(file)}
    assert find_mistakes(sorted(found)) == []


@pytest.mark.parametrize(
    "statement",
    [
        'f"run `regnalctl reinit --wait` on {name}"',
        'f"regnalctl edit-config{group} --sett ttl={ttl}, and wait"',
        '"use `regnalctl list -f xml`"',
        '"run regnalctl verdict --every"',
        "suggested_command('roll', '--abandoned')",
    ],
)
def test_mistake_in_a_remedy_is_detected(tmp_path: Path, statement: str) -> None:
    (tmp_path / "module.py").write_text(f"remedy = {statement}")
    assert find_mistakes(mentioned_commands.in_source(tmp_path / "module.py"))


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


def find_mistakes(mentions: Iterable[str]) -> list[str]:
    """Return each command line that cannot be run as it stands, with the reason."""
    mistakes = []
    for text in mentions:
        for command in commands(text):
            try:
                check_command(command)
            except (AssertionError, click.UsageError) as error:
                if not is_excused(command, error):
                    reason = getattr(error, "format_message", error.__str__)()
                    mistakes.append(f"{text}: {reason}")
    return mistakes


def is_excused(command: tuple[str, ...], error: Exception) -> bool:
    """A sentence may use a placeholder, or only name an option. It may also only name a
    command, unless the reference says that the command needs no argument.
    """
    match error:
        case click.MissingParameter() if len(command) == 2:
            reference = (ROOT / "docs/regnalctl.md").read_text(encoding="utf-8")
            return command[0] != "regnalctl" or f"| `{command[1]} CLUSTER" in reference
        case click.UsageError(ctx=click.Context(command=click.Group(name=name))) if (
            command == ("regnal", name)
        ):
            return True
        case click.BadOptionUsage():
            options = [one for one in command if one.startswith("-")]
            return options == [command[-1]] == [error.option_name]
        case click.BadParameter() if not isinstance(error, click.MissingParameter):
            return any(one.isupper() and one in error.message for one in command)
    return command[1:2] == (mentioned_commands.PLACEHOLDER,)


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
    status = ctl(args=arguments, prog_name="regnalctl", standalone_mode=False)
    assert not status, f"it exits with status {status}"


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
