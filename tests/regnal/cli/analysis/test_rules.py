"""`regnal rules` prints all rules of the election, or those of one situation."""

import json
import re

import pytest
from click.testing import CliRunner

from regnal.actors.election.lease_renewal import PERIODIC_TASKS
from regnal.actors.election.rules import RULES
from regnal.cli.main import regnal


def run(*arguments):
    return CliRunner().invoke(regnal, ["rules", *arguments])


def test_every_rule_and_task_is_printed():
    names = [rule.__name__ for rule in RULES]
    names += ["without_stale_reinitialize", *(one.__name__ for one in PERIODIC_TASKS)]
    assert set(names) <= set(run().stdout.split())
    assert [row["rule"] for row in json.loads(run("-f", "json").stdout)] == names


def test_table_of_a_healthy_leader_is_short():
    text = run("primary-with-lease").stdout
    assert len(re.findall(r"^ +\d+  ", text, re.MULTILINE)) <= 50
    assert max(map(len, text.splitlines())) <= 100
    assert text.index("step_down_when_another_leads") < text.index("keep_leading")
    assert "promote_with_the_lease" not in text


def test_table_of_a_leader_shows_what_demotes_it_and_renews_and_releases_its_lease():
    text = run("primary-with-lease").stdout
    assert re.search(r"step_down_when_another_leads +-> DemotePostgres\n", text)
    assert re.search(r"renew_lease +-> .*RenewLeader\n", text)
    assert re.search(r"release_expired_lease +-> ReleaseLeader\n", text)
    assert "keep_leading\n" in text


@pytest.mark.parametrize("form", ["text", "mermaid", "json"])
def test_rules_that_need_a_shutdown_appear_only_in_its_situation(form):
    leader = run("primary-with-lease", "-f", form).stdout
    assert "complete_the_shutdown" not in leader
    assert "RenewLeader" in leader
    assert "complete_the_shutdown" in run("shutting-down", "-f", form).stdout


def test_json_names_the_tables_of_a_rule():
    rows = json.loads(run("paused", "-f", "json").stdout)
    tables = {row["rule"]: row["tables"] for row in rows}
    assert tables["claim_the_sync_key"] == ["paused", "standby-with-lease"]
    assert tables["renew_lease"] == ["periodic"]
    assert "follow_the_leader" not in tables


def test_unknown_situation_is_rejected_with_the_choices():
    result = run("leader")
    assert result.exit_code == 2
    assert "primary-with-lease" in result.stderr
