"""`regnal manual` and the man pages."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.cli.ctl.commands import COMMANDS as CTL_COMMANDS
from regnal.cli.ctl.invocation import DEFAULT_CONFIG_FILE
from regnal.cli.main import COMMANDS, regnal
from tests.pages import ROOT
from tests.test_layout import python_files


def manual(*arguments: str) -> Result:
    return CliRunner().invoke(regnal, ["manual", *arguments], catch_exceptions=False)


@pytest.mark.parametrize(
    "page", ["safety", "docs/safety.md", "docs/safety.md#guarantees"]
)
def test_a_page_is_found_by_name_or_by_path(page: str) -> None:
    printed = manual(page).stdout
    lines = (ROOT / "docs" / "safety.md").read_text().splitlines()
    expected = [line for line in lines if line]
    assert list(filter(None, printed.splitlines())) == expected


def test_every_page_that_the_program_mentions_is_listed() -> None:
    mentioned = {
        name
        for path in python_files()
        if not path.is_relative_to(ROOT / "tests")
        for name in re.findall(r"(?<![\w/])docs/([\w-]+)\.md", path.read_text())
    }
    assert "safety" in mentioned
    assert mentioned <= set(re.findall(r"^  (\S+)", manual().stdout, re.M))


def test_an_unknown_page_gets_a_suggestion() -> None:
    result = manual("saftey")
    assert result.exit_code == 1
    assert "did you mean 'safety'?" in result.stderr


@pytest.mark.heavy
@pytest.mark.skipif(not shutil.which("groff"), reason="needs groff")
def test_the_man_pages_describe_every_command(tmp_path: Path) -> None:
    assert manual("--man", str(tmp_path)).exit_code == 0
    for program, commands, option in (
        ("regnal", [*COMMANDS, "journal show"], "--incident"),
        ("regnalctl", CTL_COMMANDS, "--from-leader"),
    ):
        groff = ["groff", "-man", "-Tutf8", "-P-cbou", "-ww", "-Wbreak", "-rHY=0"]
        done = subprocess.run(
            [*groff, tmp_path / "man1" / f"{program}.1"],
            capture_output=True,
            text=True,
            check=True,
        )
        assert done.stderr == ""
        assert option in done.stdout
        assert [
            one for one in commands if f" {program} {one}\n" not in done.stdout
        ] == []


@pytest.mark.heavy
def test_the_man_pages_do_not_depend_on_their_builder(tmp_path: Path) -> None:
    assert manual("--man", str(tmp_path)).exit_code == 0
    page = (tmp_path / "man1" / "regnalctl.1").read_text().replace("\\-", "-")
    assert str(DEFAULT_CONFIG_FILE) not in page
