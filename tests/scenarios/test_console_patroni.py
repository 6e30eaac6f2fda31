"""`regnalctl ui` for a real cluster of Patroni, in a real browser."""

import pytest

from regnal.demo.cluster import SCOPE
from tests.scenarios.test_mixed import PATRONI, MixedCluster
from tests.servers.chromium import browser_skip_reason, chromium
from tests.servers.console_command import (
    click_button,
    confirm,
    console_command,
    sign_in,
    wait_for_text,
)
from tests.servers.etcd import needs_etcd
from tests.servers.members import running_cluster

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_etcd,
    pytest.mark.skipif(PATRONI is None, reason="no Patroni is installed"),
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]


@pytest.fixture(scope="module")
def dcs_name():
    return "etcd3"


def test_console_shows_and_operates_a_cluster_of_patroni(dcs, tmp_path):
    with (
        running_cluster(dcs, kind=MixedCluster) as cluster,
        console_command(cluster.members[0], tmp_path) as console,
        chromium(tmp_path) as browser,
    ):
        former = cluster.leader()
        browser.open(console.url)
        card = wait_for_text(browser, ".card", "2 of 2 standbys stream")
        assert f"{former.name} is the leader" in card
        assert ("Patroni" in card, "Regnal" in card) == (True, False)

        browser.click(".card")
        wait_for_text(browser, "#scope", SCOPE)
        click_button(browser, "Switchover")
        sign_in(browser, console)
        confirm(browser)
        successor = cluster.wait_for_another_leader(former)
        wait_for_text(browser, "#action-result", f'switched over to "{successor.name}"')
        browser.click("#action-cancel")
        wait_for_text(browser, ".node.leader b", successor.name)
        wait_for_text(browser, "#incidents", f"{successor.name} was promoted")
        assert "Patroni records promotions" in browser.text("#incidents-note")

        # The keys of the lost leader remain for `ttl`.
        cluster.wait_until_healthy()
        cluster.cluster.kill(successor)
        click_button(browser, "Pause")
        confirm(browser)
        wait_for_text(browser, "#action-result", "Done.")
        cluster.wait(
            "the pause", lambda: cluster.cluster.get(former, "config").get("pause")
        )
