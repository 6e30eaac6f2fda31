"""`regnal testcase` turns an incident into a test that fails if an actor's decision
changes.
"""

import ast
import json
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.actors.election.rules import ELECTION
from regnal.actors.election.state import Election
from regnal.actors.registry import ACTORS
from regnal.actors.step import Step
from regnal.cli.main import regnal
from regnal.journal.reader import JournalRecord, scan
from regnal.journal.verification import verify
from regnal.messages.base import Message
from regnal.messages.envelope import Envelope
from regnal.replay.playback.rebuild import rebuild
from regnal.replay.playback.slice import mask_record, slice_journal
from regnal.replay.testcase import differences
from tests.journal.builders import TOY, Member, records
from tests.replay.playback.test_verify import member_with_cycles, verify_replay
from tests.replay.recorded_cluster import record_takeover

pytestmark = pytest.mark.heavy

DEMO_JOURNALS = Path(__file__).parents[3] / "journals" / "0.1.0-fencing"

TAKEOVER_RULE = "acquire_as_the_best_candidate"
"""The rule by which the successor took over."""


def run(*arguments: object) -> Result:
    return CliRunner().invoke(regnal, ["testcase", *map(str, arguments)])


@pytest.fixture(scope="module")
def written(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the test file generated for a lost host."""
    file = tmp_path_factory.mktemp("made") / "test_lost_host.py"
    result = run("reign-10", DEMO_JOURNALS, "-o", file)
    assert result.exit_code == 0, result.output
    assert f"{file.with_name('lost_host')}: pg1 (" in result.output
    return file


@pytest.fixture(scope="module")
def current_version(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a test file generated from journals written by the current actors."""
    journals = record_takeover(tmp_path_factory.mktemp("takeover"))
    file = tmp_path_factory.mktemp("made") / "test_takeover.py"
    result = run("latest", journals, "-o", file)
    assert result.exit_code == 0, result.output
    return file


def test_generated_test_passes(current_version: Path) -> None:
    done = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-q",
            "-p",
            "no:cacheprovider",
            current_version,
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "3 passed" in done.stdout


@pytest.mark.slow
def test_generated_docstring_describes_the_incident_and_decisions(
    written: Path,
) -> None:
    text = written.read_text()
    docstring = ast.get_docstring(ast.parse(text)) or ""
    assert docstring.startswith(
        "The daemon and PostgreSQL on pg2 ended together; pg1 noticed the outage immediately"
    )
    assert f"12:12:44.338  pg1  {TAKEOVER_RULE}: acquire_leader" in docstring
    assert max(map(len, text.splitlines())) <= 88


def test_generated_test_fails_with_a_diff_when_an_actor_changes(
    current_version: Path,
) -> None:
    pg2 = current_version.with_name("takeover") / "pg2"
    assert differences(pg2) == ""

    def handle_with_renamed_rule(
        before: Election, state: Election, received: Envelope[Message]
    ) -> Step[Election]:
        step = ELECTION.handle(before, state, received)
        return replace(step, rule="dither") if step.rule == TAKEOVER_RULE else step

    changed = replace(ELECTION, handle=handle_with_renamed_rule)
    actors = [changed if one.name == ELECTION.name else one for one in ACTORS]
    diff = differences(pg2, (), actors)
    assert f'    - rule: "{TAKEOVER_RULE}"\n    + rule: "dither"' in diff
    number = int(diff.split()[1])
    assert differences(pg2, [number], actors) == ""
    assert "record 3 no longer differs" in differences(pg2, [3, number], actors)


def test_journal_slice_can_be_verified_and_explained(written: Path) -> None:
    for member in ("pg1", "pg2", "pg3"):
        verdict = verify(written.with_name("lost_host") / member)
        assert verdict.is_intact, verdict
    listed = CliRunner().invoke(
        regnal, ["explain", "-l", "-f", "json", str(written.with_name("lost_host"))]
    )
    assert "reign-10" in [one["name"] for one in json.loads(listed.stdout)]


def test_slice_preserves_record_numbers_and_states(tmp_path: Path) -> None:
    whole = tmp_path / "whole"
    member = Member(whole).open()
    for _ in range(120):
        member.run_heartbeat()
    member.ledger.close()
    original = {record.n: record for record in records(whole)}
    part = tmp_path / "part"
    assert slice_journal(whole, range(300, 320), part, (TOY,)) == 20
    found = [item for item in scan(part) if isinstance(item, JournalRecord)]
    assert [one.n for one in found[-20:]] == list(range(300, 320))
    assert found[0].fields["why"] == "slice"
    for one in found[-20:]:
        assert {**one.fields, "hash": ""} == {**original[one.n].fields, "hash": ""}
    for number in (300, 310, 319):
        was, now = (rebuild(d, (TOY,), number).actors for d in (whole, part))
        assert was == now
    result = verify_replay(part)
    assert result.is_same
    assert not result.troubles
    assert not result.doubtful
    assert result.passed == 0


def test_slice_near_the_start_of_a_journal_starts_at_the_first_record(
    tmp_path: Path,
) -> None:
    member_with_cycles(tmp_path / "whole").ledger.close()
    slice_journal(tmp_path / "whole", range(5, 12), tmp_path / "part", (TOY,))
    assert records(tmp_path / "part") == records(tmp_path / "whole")[:11]


def test_secrets_are_masked_in_every_field() -> None:
    text = '{"authentication": {"password": "s3c\\"ret", "username": "rewind"}}'
    record = {
        "conn_url": "postgres://admin:s3cret@10.0.0.1:5432/postgres",
        "config": text,
        "settings": {"password": "s3cret", "token": None, "ttl": 30},
        "list": ["host=pg1 password=s3cret user=x"],
    }
    serialized = json.dumps(mask_record(record))
    assert "s3c" not in serialized
    assert mask_record(record)["settings"] == {
        "password": "***",
        "token": None,
        "ttl": 30,
    }
    assert json.loads(mask_record(record)["config"]) == {
        "authentication": {"password": "***", "username": "rewind"}
    }


@pytest.mark.parametrize(
    ("arguments", "status", "reported"),
    [
        (("reign-11", DEMO_JOURNALS), 1, "there is no incident 'reign-11'"),
        (("reign-11", DEMO_JOURNALS), 1, "there are: cluster-pg2-80, replica-pg3-111"),
        (
            ("reign-10", DEMO_JOURNALS, "-o", "lost.py"),
            2,
            "the name must begin with test_",
        ),
        (
            ("reign-10", DEMO_JOURNALS, "-o", "test_x.txt"),
            2,
            "is not a valid test file name",
        ),
        (
            ("reign-10", DEMO_JOURNALS, "-o", "/nowhere/test_x.py"),
            1,
            "cannot be written",
        ),
        (("reign-10", "/nowhere"), 2, "/nowhere"),
    ],
)
def test_invalid_arguments_are_reported(
    arguments: tuple[object, ...], status: int, reported: str
) -> None:
    result = run(*arguments)
    assert result.exit_code == status, result.output
    assert reported in result.output


def test_existing_test_file_is_not_overwritten(written: Path) -> None:
    result = run("reign-10", DEMO_JOURNALS, "-o", written)
    assert result.exit_code == 1
    assert "exists already" in result.output
