"""The console of a real cluster, in a real browser."""

import pytest

from tests.servers.chromium import browser_skip_reason, chromium
from tests.servers.members import synchronous_standbys

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]


@pytest.fixture(scope="module")
def synchronous():
    return True


def test_console_follows_a_switchover(cluster, tmp_path):
    former, (successor,) = cluster.leader(), synchronous_standbys(cluster)
    with chromium(tmp_path) as browser:

        def shows(selector, text):
            return browser.count(selector) and text in browser.text(selector)

        browser.open(cluster.cluster.url(former, "ui"))
        cluster.wait("the forecast", lambda: shows("#outcome", successor))
        assert shows(".node.leader b", former.name)
        assert shows(".node.sync b", successor)

        cluster.ctl("switchover", "--force")
        cluster.wait("the new primary", lambda: shows(".node.leader b", successor))
        cluster.wait("the incident", lambda: shows("#incidents", successor))
        assert cluster.leader().name == successor


def test_standby_shows_the_absent_leader_and_the_diagnosis(cluster, tmp_path):
    former = cluster.leader()
    cluster.cluster.kill(former)
    successor = cluster.wait_for_another_leader(former)
    (standby,) = (one for one in cluster.members if one not in (former, successor))
    with chromium(tmp_path) as browser:
        browser.open(cluster.cluster.url(standby, "ui"))
        cluster.wait("the absent member", lambda: browser.count(".node.absent"))
        assert browser.text(".node.absent b") == former.name
        row = "#incidents tbody tr"
        cluster.wait("the diagnosis", lambda: "cause: " in browser.text(row))
        assert f"failover from {former.name} to {successor.name}" in browser.text(row)
        browser.click(f"{row} button")
        cluster.wait("the acknowledgment", lambda: not browser.count(f"{row} button"))
        assert browser.text("#members .absent th") == former.name
        assert " of 2 standbys" in browser.text("#verdict.at_risk h1")
        cluster.ctl("edit-config", "--force", "-s", f"retired_members=[{former.name}]")
        cluster.wait("the retirement", lambda: not browser.count(".absent"))
