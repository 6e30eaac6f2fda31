"""The HTML report in a real browser: display, accessibility, printing and script
injection.
"""

from pathlib import Path

import pytest
from selenium.webdriver.common.keys import Keys

from tests.replay.rendering.conftest import Opener
from tests.replay.rendering.reports import (
    demo_report,
    hostile_report,
    with_many_events,
)
from tests.servers.chromium import Browser, pdf_page_count

pytestmark = pytest.mark.server


def test_page_logs_no_errors_and_fetches_nothing(demo: Browser, pages: Path) -> None:
    demo.wait_until_drawn()
    assert demo.requests() == [(pages / "demo.html").as_uri()]
    assert demo.is_shown(".toolbar")
    assert demo.count(".live .bar") > 20
    assert demo.count(".live .mark") > 10
    assert not demo.is_shown(".static")


def test_dark_theme_follows_the_system_or_the_toggle(demo: Browser) -> None:
    script = "return getComputedStyle(document.documentElement).backgroundColor"
    light = demo.run(script)
    demo.media(scheme="dark")
    dark = demo.run(script)
    assert light != dark
    demo.click("[data-does=theme]")
    assert demo.run(script) == light
    demo.click("[data-does=theme]")
    demo.media(scheme="light")
    assert demo.run(script) == dark


def test_times_can_be_shown_in_the_local_time_zone(demo: Browser) -> None:
    demo.command("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
    try:
        demo.click("[data-does=zone]")
        assert "12:12:45.532 UTC+05:30" in demo.text(".when")
        demo.click("[data-does=zone]")
        assert "06:42:45.532 UTC" in demo.text(".when")
    finally:
        demo.command("Emulation.setTimezoneOverride", timezoneId="")


@pytest.mark.slow
def test_printout_is_complete_and_has_no_controls(demo: Browser) -> None:
    demo.focus("#chart")
    demo.press("+", "+")
    pdf = demo.print_to_pdf()
    assert len(pdf) > 50_000
    assert 4 <= pdf_page_count(pdf) <= 8  # fonts differ between machines
    demo.media("print", scheme="dark")
    try:
        assert demo.run("return matchMedia('print').matches")
        for selector in (".controls", ".overview", ".live", "#dock", ".show"):
            assert not demo.is_shown(selector)
        assert demo.is_shown(".static .bar")
        assert demo.count(".chain details:not([open])") == 0
        paper = demo.run(
            "return getComputedStyle(document.documentElement).backgroundColor"
        )
        assert paper == "rgb(255, 255, 255)"
    finally:
        demo.media()


def test_page_is_complete_without_javascript(browser: Browser, pages: Path) -> None:
    browser.command("Emulation.setScriptExecutionDisabled", value=True)
    try:
        browser.open(pages / "demo.html")
        accessible_names = browser.accessibility_tree()
    finally:
        browser.command("Emulation.setScriptExecutionDisabled", value=False)
    text = " ".join(name for _, name in accessible_names)
    report = demo_report()
    assert report.verdict.remedy in text
    for item in (*report.events, *report.chain, *report.candidates):
        assert getattr(item, "text", "") in text
    assert "pg1, role: primary, last known from -2.000 s for 21.24 s" in text
    assert not [
        name for role, name in accessible_names if role in ("button", "searchbox")
    ]


def test_every_control_has_an_accessible_name(demo: Browser) -> None:
    demo.wait_until_drawn()
    roles = ("application", "button", "checkbox", "link", "searchbox")
    names = [name for role, name in demo.accessibility_tree() if role in roles]
    assert len(names) > 20
    assert all(names)


def test_question_mark_shows_the_keyboard_shortcuts(demo: Browser) -> None:
    demo.press("?")
    assert demo.is_shown("dialog table")
    demo.press(Keys.ESCAPE)
    assert not demo.is_shown("dialog table")


@pytest.mark.slow
def test_page_never_scrolls_horizontally(demo: Browser) -> None:
    for width in (360, 768, 3840):
        demo.size(width, 800)
        demo.wait_until_drawn()
        assert demo.run("return document.documentElement.scrollWidth") <= width
        assert demo.box(".ticks")["width"] > width / 2


ATTACK = (
    "</script><script>window.attacked = 1</script>"
    "\"'><img src=x onerror='window.attacked = 1'><svg onload='window.attacked = 1'>"
    "<!--<script></style><iframe srcdoc='x'></iframe>\u2028\u0000"
)


def test_journal_text_is_never_executed(opened: Opener) -> None:
    browser = opened(hostile_report(ATTACK))
    browser.focus("#chart")
    browser.press("j", Keys.ENTER)
    browser.click(".moments a[data-event]")
    browser.run(
        "document.querySelectorAll('details').forEach((one) => { one.open = true })"
    )
    browser.wait_until_drawn()
    assert browser.run("return window.attacked === undefined")
    assert browser.count("img, iframe, svg[onload], [onerror]") == 0
    assert browser.count("script") == 2
    assert browser.is_shown("#dock .facts")
    assert "<img src=x" in browser.text("#opened")
    assert len(browser.requests()) == 1
    assert browser.console() == []


ZOOM = """
const done = arguments[0];
const chart = document.getElementById("chart");
const box = chart.getBoundingClientRect();
let turns = 0;
function frame() {
  if (turns === 32) { done(turns); return; }
  turns += 1;
  chart.dispatchEvent(new WheelEvent("wheel", {
    deltaY: turns <= 16 ? -60 : 60, ctrlKey: true, clientX: box.left + 600,
    clientY: box.top + 200, bubbles: true, cancelable: true,
  }));
  requestAnimationFrame(frame);
}
requestAnimationFrame(frame);
"""
"""Zooms in and out again, drawing a frame after each wheel event."""


@pytest.mark.slow
def test_page_is_usable_with_the_maximum_number_of_events(opened: Opener) -> None:
    browser = opened(with_many_events())
    assert browser.count(".events li[id]") == 4000
    browser.run("document.getElementById('timeline').scrollIntoView()")
    assert browser.driver.execute_async_script(ZOOM) == 32
    assert browser.console() == []
