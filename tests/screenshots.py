"""Write the manual's pictures of the console from a real failover: `python -m tests.screenshots`."""

import tempfile
from pathlib import Path

from regnal.cli.sample import RECOMMENDED_SETTINGS
from tests.pages import ROOT
from tests.servers.chromium import chromium
from tests.servers.members import EmbeddedRaft, running_cluster

PICTURES = {
    "page-light.png": ("light", 1200, 1010),
    "page-dark.png": ("dark", 1200, 1010),
    "page-small.png": ("light", 390, 1200),
}


def use_sample_settings(member, document):
    document["bootstrap"]["dcs"].update(RECOMMENDED_SETTINGS)


def main():
    with (
        tempfile.TemporaryDirectory() as profile,
        chromium(Path(profile)) as browser,
        running_cluster(
            EmbeddedRaft(), use_sample_settings, synchronous=True
        ) as scenario,
    ):
        scenario.wait_for_commits(1500)
        former = scenario.leader()
        scenario.cluster.kill(former)
        successor = scenario.wait_for_another_leader(former)
        browser.open(scenario.cluster.url(successor, "ui"))
        scenario.wait("the diagnosis", lambda: "cause: " in browser.text("#incidents"))
        for name, (scheme, width, height) in PICTURES.items():
            browser.media(scheme=scheme)
            browser.size(width, height)
            browser.wait_until_drawn()
            browser.driver.save_screenshot(ROOT / "docs" / "images" / name)


if __name__ == "__main__":
    main()
