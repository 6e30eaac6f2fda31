"""The HTML report is complete without JavaScript and never treats journal text as
markup.
"""

import json
import re
from base64 import b64encode
from hashlib import sha256
from html import unescape

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.replay.explain.report import Story
from regnal.replay.rendering.html.chart import format_tick
from regnal.replay.rendering.html.markup import join, tag
from regnal.replay.rendering.html.page import render_html
from regnal.replay.rendering.html.points import build_points
from regnal.replay.rendering.html.values import (
    format_duration,
    render_facts,
    render_show_command,
)
from tests.examples import examples
from tests.replay.rendering.documents import Document, read
from tests.replay.rendering.reports import (
    demo_report,
    empty_report,
    hostile_report,
    lasting_hours,
    short_report,
    with_a_missing_journal,
    with_changes,
    with_many_members,
    without_a_successor,
)

pytestmark = pytest.mark.heavy

VARIANTS = (
    demo_report,
    without_a_successor,
    with_a_missing_journal,
    lasting_hours,
    with_many_members,
    empty_report,
)


def page(report: Story, *, is_full: bool = False) -> Document:
    return read(render_html(report, is_full=is_full))


def test_short_heading_is_followed_by_the_summary() -> None:
    report = demo_report()
    document = page(report)
    assert document.one("h1").text.startswith(
        "The leader changed (pg1, then pg2), with"
    )
    assert document.one("p", class_="lead").text == f"{report.verdict.sentence}."


def test_key_figures_are_shown() -> None:
    figures = page(demo_report()).one("dl", class_="figures").text
    assert "no writes for16.93 s" in figures
    assert "WAL lost15.8 MiB" in figures
    assert "pg1 → pg2on timeline 2" in figures
    assert "requested bynone" in figures


@pytest.mark.slow
def test_requester_is_shown() -> None:
    figures = page(demo_report("reign-33")).one("dl", class_="figures").text
    assert "requested by127.0.0.1" in figures


def test_no_outage_is_drawn_if_writes_continued() -> None:
    document = page(demo_report("replica-pg3-115"))
    assert "writes were not interrupted" in document.one("dl", class_="figures").text
    # The only one is in the legend.
    assert len(document.all("rect", class_="no-writes")) == 1


@pytest.mark.parametrize("variant", VARIANTS)
def test_every_event_is_in_the_list_with_its_facts(variant: object) -> None:
    assert callable(variant)
    report: Story = variant()
    document = page(report)
    items = {
        item.attributes["id"]: item.text
        for item in document.all("li")
        if re.fullmatch(r"e\d+", item.attributes.get("id", ""))
    }
    points = build_points(report)
    assert len(items) == len(points) >= len(report.events)
    for number, point in enumerate(points):
        assert point.text in items[f"e{number}"]
        assert point.what in items[f"e{number}"]
        assert f"--after {point.at.record - 1} -n 1" in items[f"e{number}"]


def test_causal_chain_link_without_an_event_is_still_drawn() -> None:
    report = demo_report()
    points = build_points(report)
    drawn = {(one.member, one.at.record, one.what) for one in points}
    assert {(one.member, one.at.record, one.what) for one in report.chain} <= drawn
    assert len(points) > len(report.events)
    links = [one.link for one in points if one.link is not None]
    assert sorted(links) == list(range(1, len(report.chain) + 1))


def test_causes_and_effects_reference_each_other() -> None:
    points = build_points(demo_report())
    assert any(one.effects for one in points)
    for number, point in enumerate(points):
        for effect in point.effects:
            assert points[effect].cause == number


def test_facts_are_rendered_as_nested_tables() -> None:
    facts = {
        "candidates": [{"member": "pg2", "received_lsn": 67280608}, {"member": "pg3"}],
        "reason": {"code": "CANDIDATE_NOT_REACHABLE", "parameters": []},
        "leader_gone_at": 958.782,
        "nothing": None,
        "allowed": True,
    }
    document = read(render_facts(facts))
    assert len(document.all("table")) == 2
    text = document.elements[0].text
    assert "0/4029EE0" in text
    assert "boot clock" in text
    assert [one.text for one in document.all("th", scope="col")] == [
        "member",
        "received lsn",
    ]


def test_deeply_nested_facts_are_shown_as_json() -> None:
    deep: dict[str, object] = {}
    for _ in range(60):
        deep = {"in": deep}
    assert len(read(render_facts(deep)).all("table")) < 10


def test_missing_journal_is_noted() -> None:
    document = page(with_a_missing_journal())
    notes = [one.text for one in document.all("span", class_="note")]
    assert "its journal is missing" in notes
    assert "the journal of pg3 is missing" in document.one("main").text


def test_ongoing_outage_extends_to_the_end_of_the_journals() -> None:
    document = page(without_a_successor())
    assert "to the end of the journals" in document.one("dl", class_="figures").text
    shading = document.all("rect", class_="no-writes")[0]
    left = float(shading.attributes["x"].rstrip("%"))
    width = float(shading.attributes["width"].rstrip("%"))
    assert left + width == pytest.approx(100)


def test_last_known_state_is_distinguished_from_observed_state() -> None:
    """The daemon of pg1 was gone, so its role is only the last one that it recorded."""
    tracks = page(demo_report()).all("svg", class_="track")
    by_label = {one.attributes["aria-label"].partition(":")[0]: one for one in tracks}
    assert "primary, last known" in by_label["pg1, role"].text
    assert "last known" not in by_label["pg1, daemon"].text
    assert "last known" not in by_label["pg2, role"].text


def test_full_report_is_not_truncated() -> None:
    report = demo_report()
    long = with_changes(report, chain=report.chain * 5)
    assert "and 10 more" in page(long).one("main").text
    assert "and 10 more" not in page(long, is_full=True).one("main").text


def test_content_security_policy_allows_only_inline_resources() -> None:
    document = page(demo_report())
    policy = document.one("meta", content="default-src").attributes["content"]
    script = document.one("script", type="module").text
    style = document.one("style").text
    assert f"script-src '{_hash(script)}'" in policy
    assert f"style-src '{_hash(style)}'" in policy
    assert "default-src 'none'" in policy
    assert "unsafe" not in policy
    assert not any("style" in one.attributes for one in document.elements)


def test_page_references_no_external_file() -> None:
    text = render_html(demo_report())
    document = read(text)
    assert not any("src" in one.attributes for one in document.elements)
    assert all(
        one.attributes["href"].startswith("#")
        for one in document.elements
        if "href" in one.attributes
    )
    assert not re.search(r"@import|url\(\s*[\"']?[^#\"']", document.one("style").text)


def test_every_internal_link_has_a_target() -> None:
    document = page(demo_report())
    ids = [one.attributes["id"] for one in document.elements if "id" in one.attributes]
    assert len(ids) == len(set(ids))
    assert {
        one.attributes["href"][1:]
        for one in document.elements
        if "href" in one.attributes
    } <= set(ids)


ATTACKS = (
    "</script><script>alert(1)</script>",
    "<!--<script>",
    "]]><img src=x onerror=alert(1)>",
    '" onmouseover="alert(1)',
    "' autofocus onfocus='alert(1)",
    "javascript:alert(1)",
    "</style></title></textarea>",
    "&lt;script&gt; &#60;b&#62; &amp;",
    "\u2028\u2029\u202e\x00\x1b[2J\ud800\ufffe",
    "${alert(1)} {{7*7}} `x`",
)


@given(
    st.one_of(
        st.sampled_from(ATTACKS),
        st.text(max_size=40),
        st.text(alphabet="<>&\"'/!-=; \n\t`", max_size=40),
    )
)
@examples(20)
def test_no_text_of_a_journal_becomes_markup(text: str) -> None:
    attacked = render_html(hostile_report(text, short_report()))
    harmless = render_html(hostile_report("x" * len(text), short_report()))
    assert read(attacked).structure == read(harmless).structure
    attacked.encode()  # Must be encodable for writing to a file.


@pytest.mark.parametrize("text", ATTACKS)
def test_journal_text_is_displayed_literally(text: str) -> None:
    document = page(hostile_report(text))
    assert unescape(join(text)) in document.one("p", class_="lead").text
    data = document.one("script", id="report").text
    assert "<" not in data
    assert "\u2028" not in data
    assert json.loads(data)["points"][0][-1].endswith(text)


def test_member_name_is_quoted_in_suggested_commands() -> None:
    reference = (
        demo_report().chain[0].at.model_copy(update={"member": "$(rm -rf ~); x"})
    )
    assert (
        "'$(rm -rf ~); x.journal'"
        in read(render_show_command(reference)).elements[0].text
    )


def test_invisible_characters_are_shown_as_code_points() -> None:
    assert join("a\u202eb\x00") == "a⟨U+202E⟩b⟨U+0000⟩"
    assert join("ä\n\t→ 漢") == "ä\n\t→ 漢"


def test_attributes_are_omitted_bare_or_escaped() -> None:
    written = tag(
        "a", "x", href=None, hidden=True, title='"', class_="b", disabled=False
    )
    assert written == '<a hidden title="&quot;" class="b">x</a>'


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.0, "0 ms"),
        (0.0004, "0.4 ms"),
        (0.226, "0.23 s"),
        (16.9339, "16.93 s"),
        (245.0, "4 min 05 s"),
        (7800.0, "2 h 10 min"),
        (90000.0, "1 d 01 h"),
    ],
)
def test_duration_is_formatted_with_at_most_two_units(
    seconds: float, text: str
) -> None:
    assert format_duration(seconds) == text


@pytest.mark.parametrize(
    ("seconds", "step", "text"),
    [
        (0.0, 5.0, "+0 s"),
        (16.84, 0.01, "+16.84 s"),
        (-2.0, 1.0, "\N{MINUS SIGN}2 s"),
        (90.0, 30.0, "+1:30 min"),
        (61.5, 0.5, "+1:01.5 min"),
        (7200.0, 3600.0, "+2:00 h"),
    ],
)
def test_a_tick_has_as_many_digits_as_its_step(
    seconds: float, step: float, text: str
) -> None:
    assert format_tick(seconds, step) == text


def _hash(text: str) -> str:
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"
