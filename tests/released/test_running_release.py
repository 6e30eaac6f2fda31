"""A process of a release, or of this version, keeps working after its files have been replaced.

`tests/scenarios/test_package_upgrade.py` tests the same with a running cluster.
"""

import json
import os
import subprocess
import sys
import tarfile

import pytest

from regnal.bridges.postgres.guc.rules import load_rules
from tests.released.installation import (
    RELEASE,
    ROOT,
    WORKING_TREE,
    installed_release,
    upgrade,
)

pytestmark = pytest.mark.heavy

JOURNALS = ROOT / "tests" / "journals" / "38cfe64" / "switchover_rest.tar.gz"

PROGRAM = """
import io, json, re, sys, tarfile
from pathlib import Path

import regnal.cli.daemon, regnal.runtime.observer
from regnal.bridges.http.event_stream import EventQuery, _encode_frames
from regnal.bridges.pgbouncer.resume_timer import ResumeTimer
from regnal.bridges.postgres.guc.rules import load_rules
from regnal.journal.http_source import ServedJournal
from regnal.runtime.lazy_imports import LazyEventSource

def released_modules():
    return {name for name in sys.modules if name.partition(".")[0] == "regnal"}

journal, before = Path(sys.argv[1]), released_modules()
print("started", flush=True)
sys.stdin.readline()

def events(*names):
    source = LazyEventSource(journal, ("demo", journal.name), lambda: sys.maxsize, None)
    stream = b"".join(_encode_frames(source.events(EventQuery(0, None, False, names, ()))))
    lines = [line for line in stream.decode().split("\\n") if line.startswith(("id", "event"))]
    frames = list(zip(lines[::2], lines[1::2]))
    # The release also reports these for a standby.
    frames = [one for one in frames if not re.search(r"\\.(slot|synchronous_standbys)\\.", one[1])]
    # In a handover, the current code derives the election from a later record.
    elections = [kind for _, kind in frames if "leader.elected" in kind]
    return [frame for frame in frames if frame[1] not in elections] + elections

def bundle(until):
    source = ServedJournal(journal, None, lambda: 0, "regnal")
    archive = tarfile.open(fileobj=io.BytesIO(b"".join(source.archive(None, until))))
    manifest = json.load(archive.extractfile("manifest.json"))
    return [manifest["until"], [one["files"] for one in manifest["journals"]]]

timer = ResumeTimer(f"host={journal}")
timer.schedule(1000, ("app",))
timer.cancel()
timer._process.stdin.close()

print(json.dumps({
    "events": events(),
    "filtered events": events("leader.*"),
    "bundle": bundle(None),
    "bundle of an earlier time": bundle("2001-01-01T00:00:00Z"),
    "parameter rules": {name: repr(rules) for name, rules in load_rules().items()},
    "resume timer": timer._process.wait(),
    "imported": sorted(released_modules() - before),
}))
"""
"""Uses everything that the release loads or starts on demand. It waits for a line of input
after its own imports, as a daemon waits for the first request."""


@pytest.fixture(scope="module", params=[RELEASE, WORKING_TREE])
def release(request):
    return request.param


@pytest.fixture(scope="module")
def results(release, tmp_path_factory):
    """The results of `PROGRAM` without an upgrade and with one."""
    directory = tmp_path_factory.mktemp("journals")
    with tarfile.open(JOURNALS) as archive:
        archive.extractall(directory)
    journal = min(path.parent for path in directory.rglob("*.jsonl*"))
    with installed_release(release) as site_packages:
        unchanged = run_program(site_packages, journal, lambda: None)
        upgraded = run_program(site_packages, journal, lambda: upgrade(site_packages))
    return unchanged, upgraded


def run_program(site_packages, journal, after_start):
    with subprocess.Popen(
        [sys.executable, "-c", PROGRAM, str(journal)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        cwd=journal,
        env={**os.environ, "PYTHONPATH": str(site_packages)},
    ) as process:
        assert process.stdout.readline() == "started\n"
        after_start()
        output, _ = process.communicate("\n")
    assert process.returncode == 0
    return json.loads(output)


@pytest.mark.parametrize(
    "name",
    [
        "events",
        "filtered events",
        "bundle",
        "bundle of an earlier time",
    ],
)
def test_the_upgrade_does_not_change_a_result(results, name):
    unchanged, upgraded = results
    assert unchanged[name]
    assert upgraded[name] == unchanged[name]


def test_the_release_reads_the_current_parameter_rules(results):
    """The rules themselves change with PostgreSQL."""
    _, upgraded = results
    assert upgraded["parameter rules"] == {
        name: repr(rules) for name, rules in load_rules().items()
    }


def test_the_pooler_agent_can_still_start_its_resume_timer(results):
    _, upgraded = results
    assert upgraded["resume timer"] == 0


def test_current_modules_are_not_mixed_with_the_released_ones(results):
    _, upgraded = results
    assert upgraded["imported"] == []
