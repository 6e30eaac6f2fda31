"""Output and exit status of `regnal replay what-if`."""

import json
import re
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.cli.main import regnal
from regnal.replay.rendering.what_if import format_what_if
from tests.replay.what_if.analysis import run_what_if

pytestmark = pytest.mark.heavy

ROOT = Path(__file__).parents[4]
DEMO_JOURNALS = ROOT / "tests" / "journals" / "0.1.0-demo"


def run(*arguments: object) -> Result:
    return CliRunner().invoke(regnal, ["replay", "what-if", *map(str, arguments)])


@pytest.mark.slow
def test_first_differing_decision_is_reported_with_its_consequences() -> None:
    result = run(DEMO_JOURNALS, "--down", "pg2@06:42:58", "-i", "reign-10")
    assert result.exit_code == 1
    output = result.stdout
    assert "What if pg2 were down from 06:42:58.000 on" in output
    assert "pg3 would request the leader key at 06:43:02.370." in output
    assert "- leave_the_race_to_a_better_one" in output
    assert "+ acquire_as_the_best_candidate" in output
    assert "+ candidate pg2: pg2 did not respond" in output
    assert "after record 327: acquire_leader is not in the recording" in output
    assert "\x1b[" not in output, "no colours where there is no terminal"


@pytest.mark.slow
def test_changed_lease_expiry_is_reported_even_if_decisions_are_the_same() -> None:
    result = run(DEMO_JOURNALS, "--set", "ttl=40", "-i", "reign-10")
    assert result.exit_code == 0
    assert "No decision would differ at first, but the lease of pg1" in result.stdout
    text = " ".join(result.stdout.split())
    assert "20.0 s later; the recorded decisions apply only until" in text
    outage = re.search(
        r"otherwise (\S+) to (\S+) s \(simulated\); recorded: 16.9 s", text
    )
    assert outage, text
    # The recorded outage, 20 s more for the lease, and the time of an election.
    assert 36.9 <= float(outage[1]) < float(outage[2]) < 44


@pytest.mark.slow
def test_no_difference_is_shown_if_no_setting_changes() -> None:
    changed = run_what_if(DEMO_JOURNALS, "ttl=40")
    assert "DIFFER" in format_what_if(changed, width=100)
    unchanged = changed.model_copy(update={"verdict": "unchanged"})
    assert "DIFFER" not in format_what_if(unchanged, width=100)


def test_setting_that_the_daemon_would_correct_is_reported() -> None:
    result = run(DEMO_JOURNALS, "--set", "ttl=15")
    assert result.exit_code == 0
    assert (
        "This changes no setting that a decision depends on: ttl 15 is less than 20"
        in (result.stdout)
    )


@pytest.mark.slow
def test_json_has_the_documented_keys() -> None:
    result = run(
        DEMO_JOURNALS, "--set", "pg3:tags.nofailover=true", "--json", "-i", "reign-10"
    )
    assert result.exit_code == 1
    report = json.loads(result.stdout)
    assert report["format"] == 1
    assert report["verdict"] == "differs"
    assert report["incident"] == "reign-10"
    assert report["first"]["member"] == "pg3"
    assert report["first"]["now"]["rule"] == "stay_out_of_the_race"
    (pg3,) = (one for one in report["members"] if one["member"] == "pg3")
    assert [tags["nofailover"] for tags in pg3["settings"]["tags"]] == [False, True]
    assert pg3["end"]["why"] == "recording"
    assert set(report) == {
        "question",
        "format",
        "changes",
        "downs",
        "since",
        "until",
        "incident",
        "incident_began",
        "outcome",
        "verdict",
        "first",
        "end",
        "consequences",
        "members",
        "assumed",
        "echoes",
        "warnings",
        "troubles",
    }


@pytest.mark.parametrize(
    ("arguments", "reported"),
    [
        ((), "specify what to change: --set, --down or --code"),
        (("--set", "ttl=x"), "ttl: 'x' is not a number"),
        (("--set", "tll=3"), "tll: is not a known option"),
        (("--set", "pg9:ttl=30"), "there is no member pg9: there are pg1, pg2, pg3"),
        (("--down", "pg9"), "there is no member pg9"),
        (("--down", "pg2@soon"), "'soon' is not a valid time"),
        (("--set", "ttl=30", "-i", "nope"), "there is no incident 'nope'"),
        (
            ("--set", "ttl=30", "-i", "latest", "--since", "1h"),
            "give --incident, or --since and --until, not both",
        ),
        (
            ("--code", str(ROOT), "--set", "ttl=30"),
            "--code cannot be combined with --set",
        ),
        (("--code", str(ROOT / "docs")), "there is no Regnal"),
        (("--code", "/nowhere"), "does not exist"),
    ],
)
def test_invalid_arguments_exit_with_status_2(
    arguments: tuple[str, ...], reported: str
) -> None:
    result = run(DEMO_JOURNALS, *arguments)
    assert result.exit_code == 2, result.output
    assert reported in " ".join(result.stderr.split())
    assert "Traceback" not in result.output


def test_missing_journal_exits_with_status_2(tmp_path: Path) -> None:
    result = run(tmp_path, "--set", "ttl=30")
    assert result.exit_code == 2
    assert "Traceback" not in result.output


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a copy of this source tree."""
    for name in ("regnal", "actors", "bridges", "journal", "messages", "replay"):
        shutil.copytree(
            ROOT / name,
            tmp_path / name,
            symlinks=True,
            ignore=shutil.ignore_patterns("__pycache__"),
        )
    return tmp_path


@pytest.mark.slow
def test_another_version_is_compared_step_by_step(checkout: Path) -> None:
    race = checkout / "actors" / "election" / "race.py"
    code = race.read_text()
    race.write_text(code.replace("DELAY_PER_RANK = 0.5", "DELAY_PER_RANK = 0.7"))
    result = run(DEMO_JOURNALS / "pg3", "--code", checkout, "--json")
    assert result.exit_code == 1, result.output
    report = json.loads(result.stdout)
    assert (report["verdict"], report["count"]) == ("differs", 1)
    (first,) = report["differences"]
    assert (first["member"], first["record"], first["actor"]) == (
        "pg3",
        327,
        "election",
    )
    assert first["here"]["rule"] == first["there"]["rule"]
    text = run(DEMO_JOURNALS / "pg3", "--code", checkout).stdout
    assert "pg3: first at record 327" in text
    assert "said[0].at" in text


def test_version_too_old_for_comparison_is_reported(checkout: Path) -> None:
    replay = checkout / "regnal" / "cli" / "analysis" / "replay.py"
    replay.write_text(replay.read_text().replace('"steps": Lazy', '"walk": Lazy'))
    result = run(DEMO_JOURNALS / "pg3", "--code", checkout)
    assert result.exit_code == 2
    assert "too old to be compared with" in " ".join(result.stderr.split())
