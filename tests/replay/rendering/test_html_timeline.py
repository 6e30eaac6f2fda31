"""The report's timeline in a real browser: keyboard, pointer, arrows and layout."""

import re
from itertools import pairwise
from pathlib import Path
from urllib.parse import quote

import pytest
from selenium.webdriver.common.keys import Keys

from regnal.replay.rendering.html.points import ChartPoint, build_points
from regnal.replay.rendering.html.rows import TimeRange, compute_time_range
from tests.replay.rendering.conftest import Opener
from tests.replay.rendering.reports import (
    demo_report,
    with_many_members,
    without_a_successor,
)
from tests.servers.chromium import Browser

pytestmark = pytest.mark.server


def visible_range(browser: Browser) -> tuple[float, float]:
    """Return the visible time range from the URL, in seconds since the outage started."""
    browser.click("[data-does=copy]")
    found = re.search(r"t=([-\d.]+),([-\d.]+)", browser.run("return location.hash"))
    assert found is not None, "only the opening view has no range in its link"
    return float(found[1]), float(found[2])


def row_of(browser: Browser, point: ChartPoint) -> str:
    """Return the selector of the row that contains the point's mark."""
    number = browser.run(
        "const data = JSON.parse(document.getElementById('report').textContent);"
        "return data.points.find((point) => point.at(-1) === arguments[0])[1]",
        point.id,
    )
    return f"[data-row='{number}']"


def window_of_demo() -> TimeRange:
    return compute_time_range(demo_report(), build_points(demo_report()))


def test_the_timeline_opens_on_the_outage(opened: Opener) -> None:
    report = demo_report()
    browser = opened(report.model_copy(update={"ended": report.ended + 300}))
    plot, shading = browser.box(".ticks"), browser.box(".under .no-writes")
    assert plot["left"] < shading["left"] < shading["right"] <= plot["right"]
    assert shading["width"] >= 0.66 * plot["width"]


@pytest.mark.slow
def test_keys_zoom_and_pan_the_timeline(demo: Browser) -> None:
    whole = visible_range(demo)
    demo.focus("#chart")
    demo.press("+")
    closer = visible_range(demo)
    assert closer[1] - closer[0] == pytest.approx((whole[1] - whole[0]) / 2, rel=1e-3)
    demo.press(Keys.ARROW_RIGHT)
    later = visible_range(demo)
    assert later[0] > closer[0]
    assert later[1] - later[0] == pytest.approx(closer[1] - closer[0], rel=1e-3)
    demo.press("-")
    demo.press("-")
    assert visible_range(demo) == pytest.approx(whole)
    demo.press("+", "+", "0")
    assert visible_range(demo) == pytest.approx(whole)


def test_the_wheel_zooms_where_the_pointer_is(demo: Browser) -> None:
    whole = visible_range(demo)
    demo.run(
        """
        const chart = document.getElementById("chart");
        const box = chart.querySelector(".ticks").getBoundingClientRect();
        chart.dispatchEvent(new WheelEvent("wheel", {
            deltaY: -300, ctrlKey: true, clientX: box.left + 1, clientY: box.top + 200,
            bubbles: true, cancelable: true,
        }));
        """
    )
    closer = visible_range(demo)
    assert closer[0] == pytest.approx(whole[0], abs=0.01)
    assert closer[1] < whole[1]


def test_the_pointer_drags_the_timeline(demo: Browser) -> None:
    demo.focus("#chart")
    demo.press("+")
    before = visible_range(demo)
    track = demo.box(".ticks")
    x, y = track["left"] + track["width"] / 2, track["bottom"] + 25
    demo.run("document.getElementById('chart').scrollIntoView()")
    y = demo.box(".ticks")["bottom"] + 12
    for kind, at in (
        ("mousePressed", x),
        ("mouseMoved", x - 100),
        ("mouseReleased", x - 100),
    ):
        demo.command(
            "Input.dispatchMouseEvent",
            type=kind,
            x=at,
            y=y,
            button="left",
            buttons=1,
            clickCount=1,
        )
    after = visible_range(demo)
    moved = 100 / track["width"] * (before[1] - before[0])
    assert after[0] - before[0] == pytest.approx(moved, rel=0.05)


def test_pinch_gesture_zooms(demo: Browser) -> None:
    before = visible_range(demo)
    demo.run("document.getElementById('chart').scrollIntoView()")
    track = demo.box(".ticks")
    y, middle = track["bottom"] + 12, track["left"] + track["width"] / 2

    def touch(kind: str, spread: float) -> None:
        touch_points = [
            {"x": middle + side * spread, "y": y, "id": number}
            for number, side in enumerate((-1, 1))
        ]
        demo.command(
            "Input.dispatchTouchEvent",
            type=kind,
            touchPoints=touch_points if spread else [],
        )

    touch("touchStart", 60)
    touch("touchMove", 120)
    touch("touchEnd", 0)
    after = visible_range(demo)
    assert after[1] - after[0] == pytest.approx((before[1] - before[0]) / 2, rel=0.1)


def test_enter_opens_the_facts_of_an_event_and_escape_closes_them(
    demo: Browser,
) -> None:
    demo.focus("#chart")
    demo.press("j", "j", Keys.ENTER)
    second = build_points(demo_report())[1]
    assert demo.is_shown("#dock .facts")
    assert second.text in demo.text("#opened")
    assert second.what in demo.text("#dock .body")
    assert f"--after {second.at.record - 1} -n 1" in demo.text("#dock .command")
    assert demo.run("return document.activeElement.id") == "opened"
    demo.press("k")
    assert build_points(demo_report())[0].text in demo.text("#opened")
    demo.press(Keys.ESCAPE)
    assert not demo.is_shown("#dock")
    assert demo.run("return document.activeElement.id") == "chart"


def test_tab_moves_through_the_event_list_and_enter_opens_an_event(
    demo: Browser,
) -> None:
    demo.focus("#e0 summary")
    demo.press(Keys.TAB)
    assert demo.run("return document.activeElement.closest('li').id") == "e1"
    assert demo.count("#e1.selected") == 1
    demo.press(Keys.ENTER)
    assert demo.is_shown("#e1 .facts")
    assert demo.count(".over .ring") == 1


def test_a_mark_is_opened_by_a_click(demo: Browser) -> None:
    point = next(one for one in build_points(demo_report()) if one.part == "process")
    selector = row_of(demo, point)
    demo.run(
        "document.querySelector(arguments[0]).scrollIntoView({ block: 'center' })",
        selector,
    )
    demo.wait_until_drawn()
    box = demo.box(f"{selector} .track")
    x = box["left"] + box["width"] * window_of_demo().percent_of(point.timestamp) / 100
    for kind in ("mousePressed", "mouseReleased"):
        demo.command(
            "Input.dispatchMouseEvent",
            type=kind,
            x=x,
            y=box["top"] + 10,
            button="left",
            clickCount=1,
        )
    assert point.text in demo.text("#opened")


def test_arrows_connect_the_causal_chain_and_the_selected_event(demo: Browser) -> None:
    points = build_points(demo_report())
    links = sorted((one.link, one) for one in points if one.link is not None)
    chain = [one for _, one in links]
    demo.wait_until_drawn()
    # Links within one row are closer than a mark's width and need no arrow.
    between = [pair for pair in pairwise(chain) if pair[0].part != pair[1].part]
    assert demo.count(".over .of-chain") == len(between) > 3

    path = demo.run(
        "return [...document.querySelectorAll('.of-chain')].at(-1).getAttribute('d')"
    )
    x, y = (float(number) for number in path.split()[-2:])
    plot, row = demo.box(".ticks"), demo.box(row_of(demo, chain[-1]))
    share = window_of_demo().percent_of(chain[-1].timestamp) / 100
    assert x == pytest.approx(share * plot["width"], abs=10)
    assert y == pytest.approx(row["top"] + 10 - demo.box("#chart")["top"], abs=2)

    demo.press("c")
    demo.wait_until_drawn()
    assert demo.count(".over .of-chain") == 0
    selected = next(one for one in points if one.cause is not None and one.effects)
    demo.follow(f"#e={quote(selected.id, safe='')}")
    demo.wait("arrows", lambda: demo.count(".over .of-effect") == len(selected.effects))
    assert demo.count(".over .of-cause") >= 1


def test_outage_is_shaded_at_the_right_position(demo: Browser) -> None:
    report, window = demo_report(), window_of_demo()
    assert report.outage is not None
    assert report.outage.until is not None
    for fragment, since, until in (
        ("", window.since, window.until),
        ("#t=-1.5,20", window.zero - 1.5, window.zero + 20),
    ):
        demo.follow(fragment)
        plot, shading = demo.box(".ticks"), demo.box(".under .no-writes")
        for edge, timestamp in (
            ("left", report.outage.since),
            ("right", report.outage.until),
        ):
            share = (timestamp - since) / (until - since)
            expected = plot["left"] + share * plot["width"]
            assert shading[edge] == pytest.approx(expected, abs=1)
        chart = demo.box("#chart")
        assert shading["bottom"] >= chart["bottom"] - 1, (
            "the shading must cover all rows"
        )


def test_a_link_is_followed_although_the_page_writes_its_address_meanwhile(demo):
    demo.driver.execute_async_script(
        "addEventListener('hashchange', () => arguments[0]());"
        "location.hash = '#t=1,2';"
        "document.querySelector('[data-does=copy]').click()"
    )
    assert visible_range(demo) == (1, 2)


def test_an_outage_that_did_not_end_is_shaded_to_the_edge(opened: Opener) -> None:
    browser = opened(without_a_successor())
    assert browser.box(".under .no-writes")["right"] >= browser.box(".ticks")["right"]


def test_link_selects_a_time_range_and_an_event(browser: Browser, pages: Path) -> None:
    point = next(one for one in build_points(demo_report()) if one.link == 3)
    browser.open(pages / "demo.html", f"#t=16.5,17.5&e={quote(point.id, safe='')}")
    browser.wait_until_drawn()
    assert visible_range(browser) == (16.5, 17.5)
    assert browser.count(".events .selected") == 1
    assert point.text in browser.text(".events .selected")


INVALID_FRAGMENTS = (
    "#t=1",
    "#t=a,b&e=",
    "#t=9,1",
    "#e=%22%3E%3Cimg%3E",
    "#t=1e999,2",
    "#e99999",
    "#é",
)


@pytest.mark.slow
def test_invalid_link_is_ignored(demo: Browser, pages: Path) -> None:
    demo.open(pages / "demo.html", INVALID_FRAGMENTS[0])
    opening = demo.text("#visible")
    assert "NaN" not in opening
    for fragment in INVALID_FRAGMENTS:
        demo.follow(fragment)
        assert demo.text("#visible") == opening
        assert demo.count(".ring, img") == 0


def test_search_shows_only_events_that_match_all_words(demo: Browser) -> None:
    expected = [
        one for one in build_points(demo_report()) if one.what == "peers_probed"
    ]
    demo.focus("#search")
    demo.press("peers_probed pg2")
    demo.wait_until_drawn()
    matching = [
        one for one in expected if "pg2" in f"{one.member} {one.facts} {one.text}"
    ]
    assert demo.count(".events li[id]:not([hidden])") == len(matching)
    assert demo.text("#found").startswith(f"{len(matching)} of ")
    assert demo.count(".live .faded") > 0


def test_a_member_can_be_folded(demo: Browser) -> None:
    rows = "return [...document.querySelectorAll('.row')].filter((row) => row.checkVisibility()).length"
    before = demo.run(rows)
    demo.click(".fold")
    demo.wait_until_drawn()
    assert demo.run(rows) < before - 5
    assert demo.run("return document.querySelector('.fold').ariaExpanded") == "false"


def test_members_that_never_led_are_folded_in_a_large_cluster(opened: Opener) -> None:
    browser = opened(with_many_members(7))
    assert browser.count(".group") == 7
    assert browser.count(".group.folded") == 5
    assert browser.count(".group.folded .row.kept") == 5
    last = next(
        one
        for one in reversed(build_points(with_many_members(7)))
        if one.member == "pg7"
    )
    browser.follow(f"#e={quote(last.id, safe='')}")
    browser.wait(
        "the member to be unfolded", lambda: browser.count(".group.folded") == 4
    )
    assert browser.console() == []
