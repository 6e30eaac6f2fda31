"""Files written by released versions are still fully readable."""

import json
import shutil
from pathlib import Path

import pytest

from regnal.bridges.guard.fence_log import FenceLog
from regnal.bridges.webhook.dead_letters import DeadLetters
from regnal.configuration.dynamic_cache_file import read_cache_file
from regnal.events.cloudevents import Reporter
from regnal.journal.bundle_extract import unpack_bundle
from regnal.journal.hlc import HostClocks
from regnal.journal.incarnations import next_incarnation
from regnal.journal.outbox import Outbox
from regnal.journal.public_events import EventReader
from regnal.journal.reader import JournalRecord
from tests.released.leave_files import MEMBER, REPORTER

ELECTED = "regnal.leader.elected.v1"
LEADER_ONLY = ("regnal.slot.", "regnal.synchronous_standbys.")
"""The events that releases up to 0.4.0 also published for a standby."""

TESTS = Path(__file__).parents[1]
RELEASES = sorted(
    path.parent.name for path in (TESTS / "data" / "released").glob("*/files")
)


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture
def journal(release: str, tmp_path: Path) -> Path:
    """The directory of a journal, as that release left it."""
    # Each release has one bundle of a leader change that was requested over REST.
    (bundle,) = (TESTS / "journals" / release).glob("*_rest.tar.gz")
    unpack_bundle(bundle, tmp_path / "bundle")
    directory = tmp_path / "bundle" / MEMBER
    shutil.copytree(files_of(release) / "journal", directory, dirs_exist_ok=True)
    return directory


def files_of(release: str) -> Path:
    return TESTS / "data" / "released" / release / "files"


def test_publishing_resumes_at_the_saved_position(journal: Path) -> None:
    outbox = Outbox(journal, "nats-events", start_after=None)
    assert outbox.position > 0
    assert outbox.consumer_state is not None
    reader = EventReader(Reporter(*REPORTER), outbox.consumer_state)
    items = outbox.take()
    outbox.close()
    assert all(isinstance(item, JournalRecord) for item in items)
    events = [event.type for item in items for event in reader.read(item)]
    released = json.loads((journal / "events.json").read_text())
    expected = [kind for kind in released if not kind.startswith(LEADER_ONLY)]
    assert expected
    # In a handover, the election is now published when the successor acquires the key.
    published = [kind for kind in events if kind in expected]
    assert sorted(published, key=ELECTED.__eq__) == sorted(expected, key=ELECTED.__eq__)


def test_incarnation_number_is_incremented(journal: Path) -> None:
    kept = int((journal / "incarnation").read_text())
    assert next_incarnation(journal, HostClocks()) == kept + 1


def test_dead_letters_can_be_sent_again(journal: Path) -> None:
    (dead,) = DeadLetters(journal / "outbox" / "webhook-chat.dead.jsonl").all()
    assert (dead.letter.id, dead.letter.body, dead.why) == (
        "key-1",
        b'{"id":"1"}',
        "status 410",
    )


def test_guard_records_are_reported(journal: Path) -> None:
    events = list(FenceLog(journal / "guard.jsonl").unreported())
    assert [(one.postmaster_pid, one.late_by, one.left) for one in events] == [
        (4711, 0.25, 0),
        (4712, 0.5, 3),
    ]


def test_the_copy_of_the_dynamic_configuration_is_read(release: str) -> None:
    copy = read_cache_file(files_of(release) / "data")
    assert copy is not None
    assert json.loads(copy)["synchronous_mode"] is True
