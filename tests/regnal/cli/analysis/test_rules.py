"""`regnal rules` prints all rules of the election, or those of one situation."""

import json

from click.testing import CliRunner

from regnal.actors.election.rules import RULES
from regnal.cli.main import regnal


def run(*arguments):
    return CliRunner().invoke(regnal, ["rules", *arguments])


def test_every_rule_is_printed():
    names = [rule.__name__ for rule in RULES]
    assert set(names) <= set(run().stdout.split())
    assert [row["rule"] for row in json.loads(run("-f", "json").stdout)] == names


def test_rules_of_a_healthy_leader_fit_on_two_screens():
    text = run("primary-with-lease").stdout
    assert len(text.splitlines()) <= 60
    assert text.index("step_down_when_another_leads") < text.index("keep_leading")
    assert "promote_with_the_lease" not in text


def test_json_names_the_tables_of_a_rule():
    rows = json.loads(run("paused", "-f", "json").stdout)
    tables = {row["rule"]: row["tables"] for row in rows}
    assert tables["claim_the_sync_key"] == ["paused", "standby-with-lease"]
    assert "follow_the_leader" not in tables


def test_unknown_situation_is_rejected_with_the_choices():
    result = run("leader")
    assert result.exit_code == 2
    assert "primary-with-lease" in result.stderr
