"""Every feature has a scenario in CI, every test is in a suite, and no test skips unnoticed."""

import ast
import os
import shutil
import subprocess
import sys

import pytest
import yaml
from click.testing import CliRunner

from regnal.configuration.dcs_types import DCS_TYPES
from tests import suites
from tests.features import LOST_HOST, NO_FEATURE, SCENARIOS
from tests.pages import ROOT
from tests.scheduling import CLUSTER_TESTS
from tests.suites import PARTS


@pytest.fixture(autouse=True)
def in_checkout(monkeypatch):
    monkeypatch.chdir(ROOT)


def test_every_feature_of_the_manual_has_a_scenario():
    navigation = yaml.safe_load((ROOT / "mkdocs.yml").read_text())["nav"]
    pages = {
        page
        for section in navigation
        for title, entries in section.items()
        if title != "For contributors"
        for entry in entries
        for page in entry.values()
    }
    covered = set().union(*SCENARIOS.values())
    assert covered == pages - NO_FEATURE.keys(), "correct tests/features.py"


def test_a_host_is_lost_on_every_dcs():
    cases = [one.partition(f"::{LOST_HOST}")[2] for one in SCENARIOS]
    assert {one.strip("[]") for one in cases if one} == set(DCS_TYPES) - {"exhibitor"}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario_runs_a_cluster_and_hides_no_other_test(scenario):
    """The release suite deselects the scenarios, and pytest does that by prefix."""
    file, _, case = scenario.partition("::")
    assert file.startswith(CLUSTER_TESTS)
    names = [
        getattr(one, "name", "") for one in ast.parse((ROOT / file).read_text()).body
    ]
    function = case.partition("[")[0]
    assert function in names
    assert [one for one in names if one.startswith(case) and one != function] == []


def test_every_path_of_a_part_exists():
    for part in PARTS:
        for pattern in part.paths.split():
            files = part._replace(paths=pattern).files()
            assert files, pattern
            assert all((ROOT / one.partition("::")[0]).exists() for one in files), (
                pattern
            )


def test_every_other_test_file_is_in_exactly_one_part():
    selections = [suites.selection(part) for part in PARTS if not part.repeats]
    for path in ROOT.glob("tests/**/test_*.py"):
        file = str(path.relative_to(ROOT))
        matches = [
            words
            for words in selections
            if file.startswith(tuple(words))
            and not f"--deselect={file}".startswith(tuple(words))
        ]
        assert len(matches) == 1, file


@pytest.mark.parametrize("status", [0, 1])
def test_release_reports_the_result_of_a_part(monkeypatch, status):
    monkeypatch.setattr(suites, "run_pytest", lambda *_: status)
    result = CliRunner(env={"TMPDIR": None}).invoke(
        suites.main, ["release", "--part", "3"]
    )
    assert result.exit_code == status
    verdict = "FAILED" if status else "passed"
    assert f"Part 3 of {len(PARTS)}, {PARTS[2].title}: {verdict}" in result.output
    assert "Part 4" not in result.output


@pytest.mark.heavy
def test_only_an_unexpected_skip_fails(tmp_path):
    shutil.copy(ROOT / "tests" / "skips.py", tmp_path / "conftest.py")
    (tmp_path / "test_module.py").write_text(
        "import pytest\npytest.importorskip('no_such_module')\n"
    )
    (tmp_path / "test_cases.py").write_text(
        "import pytest\n"
        "def test_expected(): pytest.skip('the Citus extension is not installed')\n"
        "def test_call(): pytest.skip('no etcd')\n"
        "@pytest.mark.skip(reason='no etcd')\n"
        "def test_mark(): pass\n"
    )

    def summary(*options):
        return subprocess.run(
            [
                sys.executable,
                "-m",
                "pytest",
                "--continue-on-collection-errors",
                *options,
            ],
            cwd=tmp_path,
            env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            check=False,
        ).stdout.splitlines()[-1]

    assert "= 4 skipped in" in summary()
    assert "1 failed, 1 skipped, 2 errors" in summary("--no-unexpected-skips")
