"""The first line of a report, and the absence of internal values."""

import pytest

from regnal.replay.explain.message_text import describe_record
from regnal.replay.explain.report import Outage
from regnal.replay.rendering.html.page import render_html
from regnal.replay.rendering.markdown import render_markdown
from regnal.replay.rendering.text import render_text
from tests.replay.rendering.reports import demo_report

pytestmark = pytest.mark.heavy

OUTAGE = Outage(since=1.0, until=5.0, seconds=4.0, certainty="measured", how="")


@pytest.mark.parametrize(
    ("fields", "ending"),
    [
        ({}, ", with no writes for 4.00 s."),
        ({"certainty": "at_least"}, ", with no writes for at least 4.00 s."),
        ({"is_unconfirmed": True}, "."),
        ({"commits_still_wait": True}, "."),
        ({"until": None}, "."),
    ],
)
def test_first_line_has_only_a_duration_without_reservations(fields, ending):
    outage = OUTAGE.model_copy(update=fields)
    report = demo_report().model_copy(update={"outage": outage})
    expected = f"{report.name}: the leader changed (pg1, then pg2){ending}\n"
    head, summary, *_ = render_text(report, width=200).split("\n\n")
    assert head.startswith(expected)
    assert " ".join(summary.split()) == f"{report.verdict.sentence}."
    assert render_markdown(report).startswith(f"# {expected}")


def test_values_of_the_cause_rule_are_not_shown():
    report = demo_report()
    verdict = report.verdict.model_copy(update={"facts": {"same_boot": True}})
    report = report.model_copy(update={"verdict": verdict})
    assert "same boot" not in render_html(report)
    assert "same boot" not in render_text(report, width=200, is_full=True)


def test_decision_has_only_facts_that_a_reader_understands():
    facts = {"was_primary": True, "value": "", "position": 255, "lease_left": 2.5}
    text = describe_record("promote+bind_the_guard", facts, is_decision=True)
    assert (
        text == "promote; bind the guard (WAL position 0/FF, 2.5 s of the lease left)"
    )
