"""Adding a rule or a DCS backend changes one place, as CONTRIBUTING.md describes.

`regnal/configuration/test_schema_entry.py` checks the same for options. Each test edits a copy
of the program as a developer would, and runs it.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import regnal

pytestmark = pytest.mark.heavy

RULE = """
@logged_as("looking out of the window, as ({me})")
def look_out_of_the_window(state: Election, now: Instant) -> RuleResult[Election] | None:
    \"""There is nothing else to do.\"""
    return RuleResult(state)
"""

BACKEND = """
from regnal.bridges.dcs.backend import TEXT, BackendModule, DCSBackend
from regnal.bridges.schema.types import Section

ATTIC = DCSBackend(
    Section({"door": TEXT}),
    BackendModule("regnal.bridges.dcs.attic.store", "attic"),
    addresses=("door",),
    variable_prefix="REGNAL_",
)
"""

STORE = """
from regnal.bridges.dcs.interface import DCSMisconfigured

def open_dcs(request):
    raise DCSMisconfigured(f"the {request.options['door']} door is locked")
"""


@pytest.fixture
def copy(tmp_path):
    shutil.copytree(Path(regnal.__file__).parent, tmp_path / "regnal")
    return tmp_path / "regnal"


def change(file, old, new):
    text = file.read_text()
    assert old in text
    file.write_text(text.replace(old, new, 1))


def run(copy, *arguments, **variables):
    done = subprocess.run(
        [sys.executable, *arguments],
        cwd=copy.parent,
        env={**os.environ, "PYTHONPATH": str(copy.parent), **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.slow
def test_new_rule_needs_only_a_function_and_a_table_entry(copy):
    replica = copy / "actors/election/replica.py"
    replica.write_text(replica.read_text() + RULE)
    change(
        copy / "actors/election/situations.py",
        "standby_cluster.compare_histories_with_the_remote,\n        replica.ignore",
        "standby_cluster.compare_histories_with_the_remote,\n"
        "        replica.look_out_of_the_window,\n        replica.ignore",
    )

    table = run(copy, "-m", "regnal", "rules")
    assert "look_out_of_the_window" in table
    assert "There is nothing else to do." in table
    faults = ("--fault", "40 kill_host @primary 5", "--journals", "story")
    run(copy, "-m", "regnal", "simulate", *faults)
    journals = (copy.parent / "story").glob("*/*.jsonl")
    assert any('"rule":"look_out_of_the_window"' in j.read_text() for j in journals)


@pytest.mark.slow
def test_new_dcs_needs_only_a_package_and_a_registry_entry(copy):
    folder = copy / "bridges/dcs/attic"
    folder.mkdir()
    (folder / "backend.py").write_text(BACKEND)
    (folder / "store.py").write_text(STORE)
    registry = copy / "configuration/dcs_types.py"
    change(
        registry,
        "\nDCS_TYPES",
        "from regnal.bridges.dcs.attic.backend import ATTIC\nDCS_TYPES",
    )
    change(registry, '"consul": CONSUL,', '"attic": ATTIC, "consul": CONSUL,')
    (copy.parent / "ctl.yml").write_text("scope: demo\nattic: {door: front}\n")

    ctl = ("-c", "from regnal.cli.ctl.commands import main; main()", "-c", "ctl.yml")
    assert "the front door is locked" in run(copy, *ctl, "list")
    assert "the back door is locked" in run(
        copy, *ctl, "list", REGNAL_ATTIC_DOOR="back"
    )
