"""Output and exit status of `regnal replay verify` and `regnal replay state`."""

import json
import re
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from regnal.cli.main import regnal
from regnal.journal.bundle_output import BundleInput, BundleMetadata, write_bundle
from regnal.journal.snapshot_migrations import migrate_state
from tests.journal.corruption import contents_of, rewritten, write
from tests.replay.recorded_cluster import record_takeover

pytestmark = pytest.mark.heavy

DEMO_JOURNALS = Path(__file__).parents[3] / "journals" / "0.1.0-demo"
"""A demo: the cluster is created, a host is lost, a switchover, the end."""

LATER_DEMO = DEMO_JOURNALS.with_name("0.1.0-fencing")
"""The same demo, recorded by a later version."""

LATER = "2026-11-28T06:42:55"


def run(*arguments: object) -> Result:
    return CliRunner().invoke(regnal, ["replay", *map(str, arguments)])


def documents(*arguments: object) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = json.loads(run(*arguments, "--json").stdout)
    return found


@pytest.fixture(scope="module")
def sound(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the new leader's journal, written by the current actors."""
    return record_takeover(tmp_path_factory.mktemp("takeover")) / "pg2"


@pytest.fixture
def other(sound: Path, tmp_path: Path) -> Path:
    """Return the same journal with one election rule renamed."""
    changed = rewritten(
        contents_of(sound), lambda _, body: body.replace(TAKEOVER_RULE, RENAMED_RULE)
    )
    return write(changed, tmp_path / "other")


TAKEOVER_RULE, RENAMED_RULE = b"acquire_as_the_best_candidate", b"dither"


def test_verify_shows_each_difference_as_a_diff_and_fails(other: Path) -> None:
    result = run("verify", other)
    assert result.exit_code == 1
    lines = result.output.splitlines()
    assert re.search(r"\d+ steps and \d+ states compared: 1 differ", lines[0])
    assert any(
        re.fullmatch(r"  record \d+  2027-01-15 08:01:\S+  election received \w+", line)
        for line in lines
    )
    assert '    - rule: "dither"' in lines
    assert f'    + rule: "{TAKEOVER_RULE.decode()}"' in lines
    assert "\x1b[" not in result.output


def test_verify_says_that_another_version_wrote_a_journal_that_differs() -> None:
    result = run("verify", DEMO_JOURNALS / "pg2")
    assert result.exit_code == 1
    assert re.search(
        r"Regnal 0\.1\.0 wrote this journal, and this version \(.+\) decides differently",
        result.output,
    )


def test_verify_json_contains_every_difference(other: Path) -> None:
    (document,) = documents("verify", other)
    assert document["member"] == "pg2"
    assert document["steps"] > 100
    (rule,) = document["differences"]
    assert (rule["actor"], rule["what"]) == ("election", "rule")
    assert rule["changes"] == [
        {"path": "", "recorded": "dither", "replayed": TAKEOVER_RULE.decode()}
    ]


def test_verify_succeeds_if_the_replay_matches(
    sound: Path,
) -> None:
    result = run("verify", sound)
    assert result.exit_code == 0, result.output
    assert result.output.endswith("states compared: the same\n")


def test_verify_reads_a_bundle(sound: Path, tmp_path: Path) -> None:
    bundle = tmp_path / "bundle.tar.gz"
    write_bundle(bundle, [BundleInput(sound)], BundleMetadata(made_at="", made_by=""))
    result = run("verify", bundle)
    assert result.exit_code == 0, result.output
    assert "pg2 (" in result.output


def test_verify_reports_damage_and_uses_the_rest_of_the_journal(
    sound: Path, tmp_path: Path
) -> None:
    directory = write(contents_of(sound), tmp_path / "damaged")
    (segment,) = directory.iterdir()
    lines = segment.read_bytes().splitlines(keepends=True)
    lines[100] = lines[100].replace(b'"at":', b'"at":7', 1)
    segment.write_bytes(b"".join(lines))
    result = run("verify", directory)
    assert result.exit_code == 0, result.output
    assert "record 101 was modified after it was written" in result.output


def test_verify_fails_if_nothing_can_be_compared(tmp_path: Path) -> None:
    segment = tmp_path / "journal-000000000001.jsonl"
    segment.write_bytes(b"nonsense\n")
    assert run("verify", tmp_path).exit_code == 1
    assert "nothing that can be compared" in run("verify", tmp_path).output
    missing = run("verify", tmp_path / "none")
    assert missing.exit_code == 2
    assert "none" in missing.output


def test_state_shows_the_cluster_as_each_member_saw_it() -> None:
    result = run("state", DEMO_JOURNALS, "--at", LATER)
    assert result.exit_code == 0, result.output
    assert "pg2 at record" in result.output
    assert "leader      pg1" in result.output
    assert "PostgreSQL  standby, accepting, standby, timeline 1" in result.output
    assert "\nelection\n" in result.output


def test_state_prints_shared_facts_only_once() -> None:
    brief, full = (
        run("state", DEMO_JOURNALS / "pg2", "--at", LATER, *more)
        for more in ((), ("--full",))
    )
    assert brief.output.count("\n  settings: ") == 1
    assert full.output.count("\n  settings: ") > 1


def test_state_at_a_record_includes_that_step() -> None:
    before, after = (
        documents("state", DEMO_JOURNALS / "pg2", "--at", record, "-a", "election")[0]
        for record in (557, 558)
    )
    assert list(after["actors"]) == ["election"]
    assert (before["record"], after["record"]) == (557, 558)
    assert before["actors"] != after["actors"] or before["cluster"] == after["cluster"]
    assert after["member"] == "pg2"
    assert after["cluster"]["settings"]["ttl"] == 20


def test_rebuilt_state_matches_the_recorded_snapshots() -> None:
    """The rebuilt state matches the snapshots at the start of pg2's second segment."""
    content = contents_of(LATER_DEMO / "pg2")["journal-000000000202.jsonl"]
    records = [json.loads(line) for line in content.splitlines()]
    snapshots = [one for one in records if one["kind"] == "snapshot"][:8]
    (last,) = documents("state", LATER_DEMO / "pg2", "--at", snapshots[-1]["n"])
    for snapshot in snapshots:
        rebuilt = last["actors"][snapshot["actor"]]["state"]
        recorded = migrate_state(snapshot["actor"], snapshot["state"])
        assert matches_old_state(recorded, rebuilt)


def matches_old_state(old: Any, new: Any) -> bool:
    """Return True if `new` equals `old`, ignoring fields that were added later."""
    if isinstance(old, dict):
        return all(matches_old_state(old[name], new[name]) for name in old)
    return bool(old == new)


def test_state_defaults_to_the_end_of_the_journal() -> None:
    found = documents("state", DEMO_JOURNALS)
    assert [one["member"] for one in found] == ["pg1", "pg2", "pg3"]
    assert all(one["kind"] == "seal" for one in found)


@pytest.mark.parametrize(
    ("arguments", "status", "reported"),
    [
        (("--at", "yesterday"), 2, "'yesterday' is not a valid time"),
        (("--at", "0"), 2, "records are numbered from 1"),
        (("--at", "9000", "-m", "pg1"), 1, "no record 9000: the last one is 696"),
        (
            ("--at", "5"),
            2,
            "use --member to choose whose record 5 to show (pg1, pg2, pg3)",
        ),
        (("--at", "2020-01-01"), 1, "the journal begins at 2026-11-28T06:42:3"),
        (("-m", "pg9"), 1, "there is no journal of pg9, only of pg1, pg2, pg3"),
        (("-a", "elector"), 2, "'elector' is not one of"),
    ],
)
def test_state_reports_invalid_arguments(
    arguments: tuple[str, ...], status: int, reported: str
) -> None:
    result = run("state", DEMO_JOURNALS, *arguments)
    assert result.exit_code == status
    assert reported in result.output
