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
