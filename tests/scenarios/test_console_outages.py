"""The console in a real browser, while members, the DCS or the whole cluster go away."""

import pytest

from regnal.demo.cluster import SCOPE
from tests.servers.chromium import browser_skip_reason, chromium
from tests.servers.console_command import (
    click_button,
    confirm,
    console_command,
    sign_in,
    wait_for_text,
)
from tests.servers.etcd import needs_etcd
from tests.servers.members import RETRY_TIMEOUT, TTL, remove_from_dcs, running_cluster

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_etcd,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]

LONG_RETRY_TIMEOUT = ("-s", "ttl=120", "-s", "retry_timeout=50")
"""Settings with which no daemon gives up on the DCS during a test."""


@pytest.fixture(scope="module")
def dcs_name():
    return "etcd3"


@pytest.fixture(scope="module")
def scenario(dcs):
    """One cluster for all tests. The last one removes it."""
    with running_cluster(dcs, synchronous=True) as running:
        yield running


@pytest.fixture
def browser(scenario, tmp_path):
    scenario.heal()
    with chromium(tmp_path) as running:
        yield running


def failover_row(browser, successor):
    """Wait for the row of the failover to this member, and return its cells."""
    script = (
        "return [...document.querySelectorAll('#incidents tbody tr')]"
        ".map((row) => [...row.cells].map((one) => one.textContent))"
        ".find((cells) => cells[1].startsWith('failover') && cells[1].includes(arguments[0]))"
    )
    return browser.wait("the row", lambda: browser.run(script, f"to {successor.name}"))


def test_reports_and_the_row_of_an_incident_outlast_its_diagnosis(scenario, browser):
    former, url = scenario.leader(), scenario.cluster.url
    scenario.cluster.kill(former)
    successor = scenario.wait_for_another_leader(former)
    (standby,) = (one for one in scenario.members if one not in (former, successor))

    browser.open(url(successor, "ui"))
    wait_for_text(browser, "#incidents a", "failover")
    report = browser.run("return document.querySelector('#incidents a').href")
    page = browser.driver.current_window_handle
    # A browser would make a tab wait for another one that has the same address.
    browser.run("for (const one of arguments) window.open(one)", report, f"{report}&")
    for tab in set(browser.driver.window_handles) - {page}:
        browser.driver.switch_to.window(tab)
        wait_for_text(browser, "body", successor.name)
        assert browser.run("return document.contentType") == "text/html"
        browser.driver.close()
    browser.driver.switch_to.window(page)

    scenario.wait("the cause", lambda: "cause: " in failover_row(browser, successor)[1])
    browser.click("#incidents button")
    wait_for_text(browser, "#incidents", "acknowledged by")
    before = failover_row(browser, successor)
    # The news takes seconds to spread. A request to the standby would hide that it does not.
    scenario.wait_for_commits(300)
    assert scenario.cluster.stop_daemon(successor) == 0
    browser.open(url(standby, "ui"))
    wait_for_text(browser, "#incidents-note", successor.name)
    after = failover_row(browser, successor)
    assert after[:4] == before[:4]
    assert after[4].removesuffix("Acknowledge") == before[4]


def test_action_reaches_the_cluster_while_the_leaders_daemon_is_down(
    scenario, browser, tmp_path
):
    leader, other = scenario.leader(), scenario.replicas()[0]
    with console_command(leader, tmp_path) as console:
        browser.open(f"{console.url}clusters/{SCOPE}/ui")
        click_button(browser, "Pause")
        scenario.cluster.kill_daemon(leader)
        confirm(browser)
        sign_in(browser, console)
        confirm(browser)
        wait_for_text(browser, "#action-result", "Done.")
    scenario.wait(
        "the pause", lambda: scenario.cluster.get(other, "config").get("pause")
    )
    scenario.cluster.start(leader)
    scenario.wait("the daemon", lambda: scenario.cluster.get(leader, "config"))
    scenario.ctl("resume", "--wait")


def test_pages_doubt_a_suspended_dcs_before_the_daemons_do(scenario, browser, tmp_path):
    scenario.ctl("edit-config", "--force", *LONG_RETRY_TIMEOUT)
    leader, standby = scenario.leader(), scenario.replicas()[0]
    with console_command(leader, tmp_path) as console:
        pages = (
            scenario.cluster.url(leader, "ui"),
            scenario.cluster.url(standby, "ui"),
            f"{console.url}clusters/{SCOPE}/ui",
        )
        for page in pages:
            browser.open(page)
            wait_for_text(browser, "#verdict h1", "Safe")
            scenario.dcs.stop(scenario)
            wait_for_text(browser, "#verdict", "the DCS cannot be reached")
            assert browser.count("#cluster-buttons button:enabled") == 0
            # These would show that the process has given up by itself.
            assert "No response from the DCS" not in browser.text("#verdict")
            for member in (leader, standby):
                assert scenario.cluster.get(member, "overview")["cluster_is_known"]
            scenario.dcs.resume(scenario)
            wait_for_text(browser, "#verdict h1", "Safe")
    usual = ("-s", f"ttl={TTL}", "-s", f"retry_timeout={RETRY_TIMEOUT}")
    scenario.ctl("edit-config", "--force", *usual)


def test_stopped_removed_and_misspelled_clusters_are_told_apart(
    scenario, browser, tmp_path
):
    first = scenario.members[0]
    scenario.ctl("switchover", "--force")
    with console_command(first, tmp_path, SCOPE, "dmeo") as console:
        browser.open(console.url)
        wait_for_text(browser, "#verdict", "has no cluster named dmeo")
        wait_for_text(browser, "#verdict h1", "1 of 1 cluster")
        browser.click(".card")
        wait_for_text(browser, "#incidents", "cause: ")

        scenario.cluster.stop()
        scenario.wait("the keys", lambda: browser.count("#members tr.absent") == 3)
        note = wait_for_text(browser, "#incidents-note", "no member is registered")
        assert "Patroni" not in note
        assert "cause: " in browser.text("#incidents")
        assert browser.text("#verdict h1") == "Down: no leader"

        remove_from_dcs(first)
        wait_for_text(browser, "#verdict h1", f"has no cluster named {SCOPE}")
        assert "respon" not in browser.text("#fresh")
        browser.open(console.url)
        wait_for_text(browser, "#verdict h1", "No cluster was found")
