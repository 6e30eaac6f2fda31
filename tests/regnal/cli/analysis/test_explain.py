"""Output and exit status of `regnal explain`."""

import json
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.cli.main import regnal
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.investigation import Investigation
from tests.replay.scenarios import Scenario

pytestmark = pytest.mark.heavy

ROOT = Path(__file__).parents[4]
DEMO_JOURNALS = ROOT / "tests" / "journals" / "0.1.0-demo"
DEMONSTRATION = ROOT / "tests" / "data" / "demo.tar.gz"
"""Journals recorded by `make demo`."""


def run(*arguments: object) -> Result:
    return CliRunner().invoke(regnal, ["explain", *map(str, arguments)])


def json_report(*arguments: object) -> dict[str, object]:
    result = run(*arguments, "-f", "json")
    assert result.exit_code == 0, result.output
    document: dict[str, object] = json.loads(result.stdout)
    return document


def test_latest_unplanned_incident_is_explained_by_default() -> None:
    result = run(DEMO_JOURNALS)
    assert result.exit_code == 0
    assert (
        "The daemon and PostgreSQL on pg1 ended together; pg3 noticed the outage immediately; pg2 took over"
        in " ".join(result.output.split())
    )
    for title in ("HOW LONG IT TOOK", "KEY EVENTS", "WHAT TO DO"):
        assert title in result.output
    assert "\x1b[" not in result.output, "no colours where there is no terminal"
    everything = run(DEMO_JOURNALS, "--full").output
    for title in ("VERDICT", "HOW LONG IT TOOK", "THE CANDIDATES", "WHAT PG2 SAW"):
        assert title in everything


TWO_SCREENS = 2 * 24


@pytest.mark.parametrize("number", range(1, 7))
def test_default_report_fits_on_two_screens(
    number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    lines = run(DEMO_JOURNALS, "-i", number).output.splitlines()
    assert len(lines) <= TWO_SCREENS
    assert max(map(len, lines)) <= 80
    assert "--full" in lines[-2]


def test_readme_example_matches_the_output(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("COLUMNS", "100")
    shown = f"$ regnalctl explain\n{run(DEMONSTRATION).output}```"
    assert shown in (ROOT / "README.md").read_text(encoding="utf-8")


def test_since_and_until_filter_the_incidents() -> None:
    def names(*options: str) -> list[str]:
        rows = json.loads(run(DEMO_JOURNALS, "--list", "-f", "json", *options).stdout)
        return [row["name"] for row in rows]

    everything = names()
    cutoff = "2026-11-28T06:43:08"
    later, earlier = names("--since", cutoff), names("--until", cutoff)
    assert everything == [*earlier, *later]
    assert "reign-10" in earlier
    assert later


def test_planned_operation_is_not_explained_by_default() -> None:
    """The only incident is the initial clone of a member."""
    result = run(DEMO_JOURNALS, "--until", "2026-11-28T06:42:45")
    assert result.exit_code == 1
    assert "nothing has happened that needs an explanation" in result.output


@pytest.mark.parametrize("selector", ["reign-33", "5", "latest~0"])
def test_an_incident_is_found_by_name_and_by_number(selector: str) -> None:
    expected = "host_lost" if selector.startswith("latest") else "switchover"
    verdict = json_report(DEMO_JOURNALS, "-i", selector)["verdict"]
    assert isinstance(verdict, dict)
    assert verdict["cause"] == expected


def test_the_list_has_every_incident_with_its_verdict() -> None:
    rows = json.loads(run(DEMO_JOURNALS, "--list", "-f", "json").stdout)
    assert [row["cause"] for row in rows] == [
        "bootstrap",
        "replica_rebuilt",
        "replica_rebuilt",
        "host_lost",
        "switchover",
        "leader_shut_down",
    ]


def test_switchover_report_spans_members_and_names_the_requester() -> None:
    report = json_report(DEMO_JOURNALS, "-i", "reign-33")
    chain = report["chain"]
    assert isinstance(chain, list)
    members = [link["member"] for link in chain]
    assert members[0] == "pg2"
    assert members[-1] == "pg1"
    timestamps = [link["moment"] for link in chain]
    assert timestamps == sorted(timestamps)
    author = report["author"]
    assert isinstance(author, dict)
    assert (author["address"], author["through"]) == ("127.0.0.1", "pg2")


def test_missing_journal_of_the_former_leader_is_reported() -> None:
    report = json_report(DEMO_JOURNALS / "pg2", DEMO_JOURNALS / "pg3")
    verdict, problems = report["verdict"], report["troubles"]
    assert isinstance(verdict, dict)
    assert (verdict["cause"], verdict["certainty"]) == ("host_lost", "probable")
    assert verdict["missing"] == ["the journal of pg1, the former leader"]
    assert verdict["alternatives"] == ["daemon_killed"]
    assert isinstance(problems, list)
    assert any(one["code"] == "MEMBER_MISSING" for one in problems)


def test_damaged_journal_is_reported_and_the_rest_is_used(tmp_path: Path) -> None:
    shutil.copytree(DEMO_JOURNALS, tmp_path / "journals")
    (victim,) = (tmp_path / "journals" / "pg3").glob("*.gz")
    content = bytearray(victim.read_bytes())
    content[len(content) // 2] ^= 0xFF
    victim.write_bytes(bytes(content))
    report = json_report(tmp_path / "journals")
    assert isinstance(report["verdict"], dict)
    assert report["verdict"]["cause"] == "host_lost"
    assert isinstance(report["troubles"], list)
    assert any("pg3" in one["text"] for one in report["troubles"])


def test_an_incident_that_does_not_exist_is_an_error_with_a_remedy() -> None:
    result = run(DEMO_JOURNALS, "-i", "reign-999")
    assert result.exit_code == 1
    assert "--list" in result.output


def test_missing_journal_exits_with_status_2(tmp_path: Path) -> None:
    assert run(tmp_path).exit_code == 2
    assert run(tmp_path / "nowhere").exit_code == 2


def test_markdown_report_has_only_the_expected_markup() -> None:
    report = run(DEMO_JOURNALS, "-f", "markdown").output
    assert report.startswith("# reign-10: the leader changed")
    assert "### " not in report
    assert "## What we can change" in report
    assert "--full" not in report, "Markdown output is meant to be pasted unchanged"


def test_cause_list_contains_no_placeholders() -> None:
    assert "{member}" not in run("--causes").output
    assert "{member}" not in run("-f", "markdown", "--causes").output


def test_cause_list_and_schema_match_the_documentation() -> None:
    """Run `make lists` when this fails."""
    page = (ROOT / "docs" / "causes.md").read_text(encoding="utf-8")
    rows = [(code, *cause.for_member("_member_")) for code, cause in CAUSES.items()]
    assert [line for line in page.splitlines() if line.startswith("| `")] == [
        f"| `{code}` | {text} | {remedy} |" for code, text, _, remedy in rows
    ]
    assert run("-f", "markdown", "--causes").output.splitlines() == [
        "| code | what happened, and how it shows | remedy |",
        "| --- | --- | --- |",
        *(
            f"| `{code}` | {text}: {proof} | {remedy} |"
            for code, text, proof, remedy in rows
        ),
    ]
    schema = (ROOT / "docs" / "schemas" / "story.json").read_text(encoding="utf-8")
    assert run("--schema").output == schema
    assert set(json.loads(run("-f", "json", "--causes").output)) == set(CAUSES)


def test_the_list_counts_routine_events_and_keeps_the_numbers() -> None:
    bundle = ROOT / "tests" / "journals" / "38cfe64" / "host_lost_and_back.tar.gz"
    short, full = run(bundle, "--list").stdout, run(bundle, "--list", "--full").stdout
    assert short.split()[0] == "8"
    assert short.splitlines()[0] == full.splitlines()[0]
    assert "5 routine events are not shown" in short
    assert short.count("did not run for") == 2, "those of at least loop_wait"
    assert full.count("did not run for") == 4


@pytest.mark.parametrize("seconds", [0.8, 12.0])
def test_switchover_is_preferred_to_an_earlier_stall(seconds: float) -> None:
    scenario = Scenario("pg1", "pg2").mark(
        "pg2", 30.0, "stall_noticed", missing=seconds
    )
    scenario.mark(
        "pg1", 50.0, "election/begin_the_switchover", request={"leader": "pg1"}
    )
    scenario.lane("pg1", "postgres", 50.1, "stopping").leads("pg2", 51.0)
    investigation = Investigation({})
    investigation.evidence = scenario.evidence()
    assert investigation.find("latest").kind == "leader_changed"
