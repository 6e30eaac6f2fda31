"""Write the pictures of the demo and the console from real runs: `python -m tests.screenshots`."""

import html
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from selenium.webdriver.common.by import By

from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.pages import ROOT
from tests.servers.chromium import chromium
from tests.servers.members import EmbeddedRaft, running_cluster

IMAGES = ROOT / "docs" / "images"
TERMINAL = (
    '<!doctype html><meta charset="utf-8"><pre style="display: inline-block; margin: 0; '
    'padding: 20px; font: 14px/1.3 monospace; color: #e6edf3; background: #161b22">{}</pre>'
)
CHART_SPAN = 150
"""Seconds of data in the chart, with a failover in the middle."""

PICTURES = {
    "page-light.png": ("light", 1200, 1000),
    "page-dark.png": ("dark", 1200, 1000),
    "page-small.png": ("light", 390, 1200),
}


def use_sample_settings(member, document):
    document["bootstrap"]["dcs"].update(RECOMMENDED_SETTINGS)


def capture_demo(browser, directory):
    output = subprocess.check_output(
        [sys.executable, "-m", "regnal", "demo"], text=True
    )
    # The first line and the last paragraph only name local paths.
    excerpt = output.partition("\n")[2].rpartition("\n\n")[0]
    page = directory / "demo.html"
    page.write_text(TERMINAL.format(html.escape(f"$ make demo\n{excerpt}")))
    browser.size(1200, 1000)
    browser.open(page)
    browser.driver.find_element(By.TAG_NAME, "pre").screenshot(str(IMAGES / "demo.png"))


def capture_console(browser):
    with running_cluster(
        EmbeddedRaft(), use_sample_settings, synchronous=True
    ) as scenario:
        chart_full_at = time.monotonic() + CHART_SPAN
        time.sleep(CHART_SPAN / 2)
        former = scenario.leader()
        scenario.cluster.kill(former)
        successor = scenario.wait_for_another_leader(former)
        scenario.heal()
        time.sleep(max(0, chart_full_at - time.monotonic()))
        browser.open(scenario.cluster.url(successor, "ui"))
        scenario.wait("the diagnosis", lambda: "cause: " in browser.text("#incidents"))
        scenario.wait("the chart", lambda: browser.count("#writes-legend li"))
        for name, (scheme, width, height) in PICTURES.items():
            browser.media(scheme=scheme)
            browser.size(width, height)
            browser.wait_until_drawn()
            browser.driver.save_screenshot(IMAGES / name)


def main():
    with tempfile.TemporaryDirectory() as name, chromium(Path(name)) as browser:
        capture_demo(browser, Path(name))
        capture_console(browser)


if __name__ == "__main__":
    main()
