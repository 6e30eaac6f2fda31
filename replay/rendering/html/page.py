"""Assemble an incident report into one self-contained HTML page.

    head        the verdict, key figures, phases and evidence
    timeline    drawn by chart.py, and made zoomable by the scripts
    events      all events, each with its facts
    account     the sections of the outline

The page's Content Security Policy allows only its own script and style, and no network
access. Text that escaped the HTML escaping could therefore do no harm.
"""

from base64 import b64encode
from hashlib import sha256
from importlib.resources import files

from regnal.replay.explain.report import Story
from regnal.replay.rendering.html.chart import render_chart
from regnal.replay.rendering.html.controls import (
    render_dock,
    render_overview,
    render_page_controls,
    render_search,
    render_shortcuts,
    render_timeline_controls,
)
from regnal.replay.rendering.html.data import serialize_chart
from regnal.replay.rendering.html.events import render_event_list
from regnal.replay.rendering.html.head import render_header, render_phases
from regnal.replay.rendering.html.legend import PATTERNS, render_legend
from regnal.replay.rendering.html.markup import Markup, join, tag
from regnal.replay.rendering.html.rows import ChartData, build_chart_data
from regnal.replay.rendering.html.sections import SectionRenderer, section_id
from regnal.replay.rendering.outline import Outline, ReportSection, build_outline

STYLES = ("page.css", "timeline.css", "print.css")
SCRIPTS = (
    "clock.js",
    "report.js",
    "view.js",
    "drawing.js",
    "arrows.js",
    "events.js",
    "page.js",
    "timeline.js",
)
"""The script files, which are concatenated into one module in dependency order."""

HEADER_SECTIONS = ("verdict", "phases")
"""Sections that appear at the top of the page, and are not repeated below the timeline."""


def render_html(report: Story, *, is_full: bool = False) -> str:
    """Render the report as a complete HTML document."""
    chart_data = build_chart_data(report)
    content = build_outline(report, is_full=is_full)
    style = Markup("\n".join(map(_read_asset, STYLES)))
    script = Markup("\n".join(map(_read_asset, SCRIPTS)))
    document = tag(
        "html",
        tag(
            "head",
            tag("meta", charset="utf-8"),
            tag(
                "meta",
                http_equiv="Content-Security-Policy",
                content=_build_csp(style, script),
            ),
            tag("meta", name="viewport", content="width=device-width, initial-scale=1"),
            tag("meta", name="color-scheme", content="light dark"),
            tag("meta", name="referrer", content="no-referrer"),
            tag("meta", name="generator", content="Regnal"),
            tag(
                "title",
                f"{report.cluster}, {content.title}".removeprefix(", "),
            ),
            tag("style", style),
        ),
        tag(
            "body",
            tag("a", "Skip to the timeline", href="#timeline", class_="skip"),
            PATTERNS,
            _render_navigation(report, content),
            tag("main", _render_main(report, content, chart_data)),
            render_dock(),
            render_shortcuts(),
            tag(
                "script",
                serialize_chart(report, chart_data),
                type="application/json",
                id="report",
            ),
            tag("script", script, type="module"),
        ),
        lang="en",
    )
    return f"<!DOCTYPE html>\n{document}\n"


def _render_main(report: Story, content: Outline, chart_data: ChartData) -> Markup:
    renderer = SectionRenderer(chart_data)
    sections = list(enumerate(content.sections))
    header_sections = [
        _render_phase_section(report, one)
        if one.code == "phases"
        else renderer.section(one, number)
        for number, one in sections
        if one.code in HEADER_SECTIONS
    ]
    return join(
        render_header(report),
        tag("div", header_sections, class_="grounds"),
        _render_timeline(chart_data),
        _render_events(chart_data),
        (
            renderer.section(one, number)
            for number, one in sections
            if one.code not in HEADER_SECTIONS
        ),
        _render_footer(report),
    )


def _render_footer(report: Story) -> Markup:
    """Render the footer: each member's software versions, and the incident's other IDs."""
    running: dict[str, list[str]] = {}
    for member in report.members:
        versions = ", ".join(f"{name} {one}" for name, one in member.versions.items())
        running.setdefault(versions or "versions unknown", []).append(member.member)
    return tag(
        "footer",
        (
            tag("p", f"{', '.join(members)}: {versions}")
            for versions, members in running.items()
        ),
        tag("p", f"Other incident IDs: {', '.join(report.aliases)}.")
        if report.aliases
        else "",
        class_="foot",
    )


def _render_navigation(report: Story, content: Outline) -> Markup:
    """Render the navigation bar: the incident ID, section links and page controls."""
    anchors = [("timeline", "Timeline"), ("all-events", "Events")] + [
        (section_id(one, number), one.title.partition(",")[0])
        for number, one in enumerate(content.sections)
        if one.code not in (*HEADER_SECTIONS, "view")
    ]
    return tag(
        "nav",
        tag(
            "span",
            tag("b", report.name),
            " ",
            tag("span", report.cluster),
            class_="which",
        ),
        tag(
            "ul",
            (tag("li", tag("a", name, href=f"#{anchor}")) for anchor, name in anchors),
        ),
        render_page_controls(),
        class_="top",
        aria_label="Page",
    )


def _render_phase_section(report: Story, section: ReportSection) -> Markup:
    return tag(
        "section",
        tag("h2", section.title),
        render_phases(report),
        class_="account phases",
        id="phases",
    )


def _render_timeline(chart_data: ChartData) -> Markup:
    return tag(
        "section",
        tag("h2", "Timeline"),
        render_timeline_controls(),
        tag(
            "div",
            render_overview(),
            render_chart(chart_data),
            class_="picture",
        ),
        render_legend(),
        class_="timeline",
        id="timeline",
    )


def _render_events(chart_data: ChartData) -> Markup:
    return tag(
        "section",
        tag("h2", "All events"),
        render_search(len(chart_data.points)),
        render_event_list(chart_data),
        class_="all-events",
        id="all-events",
    )


def _build_csp(style: str, script: str) -> str:
    return "; ".join(
        (
            "default-src 'none'",
            f"script-src '{_hash(script)}'",
            f"style-src '{_hash(style)}'",
            "base-uri 'none'",
            "form-action 'none'",
            "require-trusted-types-for 'script'",
            "trusted-types 'none'",
        )
    )


def _hash(text: str) -> str:
    return f"sha256-{b64encode(sha256(text.encode()).digest()).decode()}"


def _read_asset(name: str) -> str:
    return (files("regnal.replay.rendering.html") / name).read_text(encoding="utf-8")
