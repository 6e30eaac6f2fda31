"""Adding a rule, a DCS backend, a tag or a message changes one place, as CONTRIBUTING.md describes.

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

TAGGED_FAILOVER = """
from pathlib import Path

from regnal.replay.simulation.world import SimulatedCluster
from tests.regnal.configuration.builders import document, load_config
from tests.scenarios.simulated.builders import ACTORS, wait_for_another_primary

def fail_over(**tags):
    settings = load_config(document(tags=tags), directory=Path()).settings
    overrides = {"c": {"tags": settings.tags}}
    world = SimulatedCluster(("a", "b", "c"), ACTORS, overrides=overrides)
    world.start("a")
    world.run(10)
    world.start("b", "c")
    world.run(30)
    world.kill_host("a")
    seconds = wait_for_another_primary(world, "a", 90)
    return *world.primaries, seconds

preferred, usual = fail_over(failover_priority=5)
elected, seconds = fail_over(failover_priority=5, draining="yes")
print("c is preferred:", preferred == "c")
print("c is not elected:", elected != "c")
print("the others do not wait for c:", seconds < usual + 1)
"""

MESSAGE = """
from typing import Literal

from regnal.messages.base import Observation

class DoorOpened(Observation):
    kind: Literal["door_opened"] = "door_opened"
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


@pytest.mark.slow
def test_new_tag_needs_only_a_field_and_an_option(copy):
    tags = copy / "messages/cluster.py"
    change(tags, "    nostream: bool", "    draining: bool = False\n    nostream: bool")
    change(tags, "not self.nofailover", "not self.draining and not self.nofailover")
    change(
        copy / "configuration/schema_daemon.py",
        '"nostream": Option(',
        '"draining": Option(Boolean()), "nostream": Option(',
    )

    path = os.pathsep.join((str(copy.parent), str(Path(__file__).parents[1])))
    assert run(copy, "-c", TAGGED_FAILOVER, PYTHONPATH=path).splitlines() == [
        "c is preferred: True",
        "c is not elected: True",
        "the others do not wait for c: True",
    ]


@pytest.mark.slow
def test_new_message_needs_only_a_class(copy):
    (copy / "messages/doors.py").write_text(MESSAGE)
    program = "from regnal.journal.decoding import MESSAGE_TYPES; print(*MESSAGE_TYPES)"
    assert "door_opened" in run(copy, "-c", program).split()
