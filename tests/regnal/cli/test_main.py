"""The `regnal` entry point: the Patroni-compatible command line and lazily loaded
commands.
"""

import re
import subprocess
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import click
import pytest
from click.testing import CliRunner

from regnal.cli.ctl.commands import COMMANDS as CTL_COMMANDS
from regnal.cli.lazy_group import LazyCommand, LazyGroup
from regnal.cli.main import COMMANDS, PATRONI_PROGRAMS, normalize_arguments, regnal
from regnal.cli.program import sole_configuration_argument
from regnal.cli.quickstart_text import FIRST_STEPS

ROOT = Path(__file__).parents[3]


@pytest.mark.parametrize(
    ("arguments", "command"),
    [
        ([], ["run"]),
        (["p.yml"], ["run", "p.yml"]),
        (["run", "p.yml"], ["run", "p.yml"]),
        (["--validate-config", "p.yml"], ["validate-config", "p.yml"]),
        (["p.yml", "--validate-config"], ["validate-config", "p.yml"]),
        (["--validate-config", "p.yml", "-i"], ["validate-config", "p.yml", "-i"]),
        (["--version"], ["version"]),
        (["--help"], ["--help"]),
        (["demo", "--keep"], ["demo", "--keep"]),
        (["demo", "--version"], ["demo", "--version"]),
        (["./demo"], ["run", "./demo"]),
    ],
)
def test_the_daemons_old_command_line_still_works(
    arguments: list[str], command: list[str]
) -> None:
    """Covers docs/wire-contract.md 9.1."""
    assert normalize_arguments(arguments) == command


@pytest.mark.parametrize(
    ("line", "config"),
    [
        ("regnal /etc/regnal.yml", "/etc/regnal.yml"),
        ("/usr/bin/patroni run regnal.d", "regnal.d"),
        ("regnal", None),
        ("regnal demo", None),
        ("regnal run --help", None),
        ("regnal --validate-config=p.yml", None),
        ("regnal a.yml b.yml", None),
        ("/usr/bin/patroni_aws ./on_start", None),
    ],
)
def test_daemon_invocation_is_recognized_without_loading_the_cli(
    line: str, config: str | None
) -> None:
    found = sole_configuration_argument(line.split())

    assert found == (config and Path(config))


def test_all_commands_are_listed() -> None:
    result = CliRunner().invoke(regnal, ["--help"])

    assert result.exit_code == 0
    assert all(f"  {name} " in result.stdout for name in COMMANDS)


@pytest.mark.parametrize(
    ("program", "text"),
    [
        ("regnal", r"regnal \d+\.\d+\.\d+"),
        ("patroni", r"patroni 4\.\d+\.\d+\+regnal\.[0-9A-Za-z.-]+"),
    ],
)
def test_the_version_is_printed(program: str, text: str) -> None:
    """CFG-20, OPS-13, docs/wire-contract.md 9.1, 11: when invoked as patroni, it prints a
    version that scripts written for Patroni can parse.
    """
    arguments = normalize_arguments(["--version"])
    result = CliRunner().invoke(regnal, arguments, prog_name=program)

    assert result.exit_code == 0
    assert re.fullmatch(text, result.stdout.strip())


@pytest.mark.heavy
@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ([], "\n  regnal demo  "),
        (["list"], "Did you mean `regnalctl list`?"),
        (["lisst"], "There is no command lisst either"),
    ],
)
def test_mistaken_daemon_invocation_prints_a_hint(
    arguments: list[str], text: str, tmp_path: Path
) -> None:
    done = subprocess.run(
        [Path(sys.executable).with_name("regnal"), *arguments],
        env={},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert done.stderr.startswith("regnal: ")
    assert text in done.stderr


def test_help_starts_with_first_steps() -> None:
    """Every line of the introduction names an existing command."""
    shown = CliRunner().invoke(regnal, ["--help"]).stdout
    assert 0 < shown.index("New here?") < shown.index("Options:")
    for line in FIRST_STEPS.splitlines()[1:]:
        assert f"\n{line}\n" in shown.replace("\n  ", "\n")
        program, command = line.replace("-c FILE ", "").split()[:2]
        assert command in (COMMANDS if program == "regnal" else CTL_COMMANDS)


def test_patroni_names_package_provides_all_patroni_program_names() -> None:
    """docs/wire-contract.md 9.1: only deploy/patroni-names provides them, not the main
    package.
    """
    names = ROOT / "deploy" / "patroni-names"
    patroni_scripts = tomllib.loads((names / "pyproject.toml").read_text())["project"][
        "scripts"
    ]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

    assert patroni_scripts.keys() == {"patroni", "patronictl", *PATRONI_PROGRAMS}
    assert set(patroni_scripts.values()) == set(project["scripts"].values())
    assert project["scripts"].keys() == {"regnal", "regnalctl"}


@pytest.mark.heavy
@pytest.mark.parametrize("name", PATRONI_PROGRAMS)
def test_helper_program_can_be_invoked_by_its_patroni_name(
    name: str, tmp_path: Path
) -> None:
    """P-OPS-04, P-OPS-05: the arguments are passed to the corresponding command."""
    program = tmp_path / name
    program.symlink_to(Path(sys.executable).with_name("regnal"))
    if name == "patroni_aws":
        pytest.importorskip("boto3")
    done = subprocess.run([program, "-h"], capture_output=True, text=True, check=True)

    assert done.stdout.startswith(f"Usage: {name} [OPTIONS]")
    assert COMMANDS[PATRONI_PROGRAMS[name]].summary[:40] in done.stdout


def test_missing_library_affects_only_the_command_that_needs_it() -> None:
    group = LazyGroup(
        name="group",
        lazy_commands={
            "broken": LazyCommand("regnal.cli.nowhere", "command", "Not there"),
            "states": COMMANDS["states"],
        },
    )
    runner = CliRunner()

    result = runner.invoke(group, ["broken"])
    assert result.exit_code == 1
    assert "needs the Python module regnal.cli.nowhere" in result.stderr
    assert "Not there" in runner.invoke(group, ["--help"]).stdout


def test_unknown_command_is_a_usage_error() -> None:
    group = LazyGroup(name="group", lazy_commands={})

    assert CliRunner().invoke(group, ["bogus"]).exit_code == 2
    assert group.get_command(click.Context(group), "bogus") is None


HEAVY = ("psycopg2", "dateutil", "pykka", "urllib3", "pydantic", "yaml")


def test_listing_the_commands_loads_nothing_heavy() -> None:
    """Startup imports only what the invoked command needs."""
    program = (
        "import sys\n"
        "from regnal.cli.ctl.commands import ctl\n"
        "ctl(['--help'], standalone_mode=False)\n"
        f"print([one for one in {HEAVY!r} if one in sys.modules], file=sys.stderr)\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )

    assert done.stderr == "[]\n"


LOADED = [
    pytest.param(
        ("regnal.cli.daemon", "regnal.bridges.dcs.etcd3.store"),
        (
            "click",
            "dateutil",
            "dns",
            "nats",
            "opentelemetry",
            "regnal.events",
            "regnal.journal.bundle_output",
            "regnal.replay",
        ),
        id="daemon",
    ),
    pytest.param(
        (
            "regnal.cli.ctl.commands",
            "regnal.cli.ctl.list",
            "regnal.bridges.dcs.etcd3.store",
        ),
        (
            "asyncio",
            "dateutil",
            "dns",
            "psycopg2",
            "pykka",
            "regnal.operations.member_client",
        ),
        id="regnalctl list",
    ),
]


@pytest.mark.heavy
@pytest.mark.parametrize(("needed", "unneeded"), LOADED)
def test_unneeded_modules_are_not_imported(
    needed: tuple[str, ...], unneeded: tuple[str, ...]
) -> None:
    program = (
        f"import sys, {', '.join(needed)}\n"
        f"print([one for one in {unneeded!r} if one in sys.modules])\n"
    )
    done = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )

    assert done.stdout == "[]\n"


def test_missing_postgres_driver_error_names_the_package_to_install(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        "regnal.cli.lazy_group.import_module", failing_import("psycopg2")
    )

    result = CliRunner().invoke(regnal, ["run", "any.yml"])

    assert result.exit_code == 1
    assert result.stderr.endswith("not installed here: pip install psycopg2-binary\n")


def failing_import(name: str) -> Callable[[str], NoReturn]:
    """Return an import function that fails as if module `name` were not installed."""

    def fail(module: str) -> NoReturn:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)

    return fail
