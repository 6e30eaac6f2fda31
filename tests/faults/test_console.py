"""The console in a real browser, on another host than the members."""

import shutil
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest
from selenium.webdriver import Keys

from tests.bridges.http.console_page import sign_in, submit_password
from tests.faults.lab import Lab, running_lab
from tests.faults.network import needs_namespaces
from tests.servers.chromium import browser_skip_reason, chromium, install_certificates

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]

USERNAME, PASSWORD = "ann", "pä:ss%41"
REPORT_LINK = "#incidents tbody tr:first-child a"
ACKNOWLEDGE = "#incidents tbody button"


def set_password(member, document):
    document["restapi"]["authentication"] = {"username": USERNAME, "password": PASSWORD}


def wait_for_text(lab, browser, selector, text):
    lab.scenario.wait(
        f"{text!r} in {selector}",
        lambda: browser.count(selector) and text in browser.text(selector),
    )


def open_console(lab, browser, member):
    browser.open(lab.cluster.url(member, "ui"))
    wait_for_text(lab, browser, "#verdict h1", "2 of 2 standbys")


def read_report(lab, browser):
    """Return the text of the page to which the newest incident's link leads."""
    lab.scenario.wait("the incident", lambda: browser.count(REPORT_LINK))
    with browser.following(REPORT_LINK):
        lab.scenario.wait("the report", lambda: browser.count("h1"))
        return browser.text("body")


def switch_over_with_the_keyboard(lab, browser, candidate):
    browser.click("#cluster-buttons button")
    choice = f"#action input[value={candidate.name}]:enabled"
    lab.scenario.wait("the candidate", lambda: browser.count(choice))
    browser.focus(choice)
    browser.press(Keys.ENTER)
    assert browser.text("#action :focus") == f"Switch over to {candidate.name}"
    browser.press(Keys.ENTER)
    wait_for_text(lab, browser, "#action-result", "Successfully")
    browser.click("#action-cancel")
    lab.scenario.wait_until_healthy()
    assert lab.scenario.leader() is candidate


class TestWithAPassword:
    @pytest.fixture(scope="class")
    @staticmethod
    def lab():
        with running_lab(modify=set_password) as running:
            yield running

    @pytest.fixture
    def browser(self, lab, tmp_path):
        lab.heal()
        with chromium(tmp_path) as running:
            yield running

    def test_scheduled_switchover_is_canceled_only_after_a_notice(self, lab, browser):
        def schedule():
            lab.scenario.ctl(
                "switchover", "--force", "--scheduled", "2999-01-01T12:00Z"
            )
            wait_for_text(lab, browser, "#schedule", "2999-01-01")

        leader, standby = lab.scenario.leader(), lab.scenario.replicas()[0]
        open_console(lab, browser, standby)
        sign_in(browser, USERNAME, PASSWORD)
        schedule()
        browser.click("#cluster-buttons button")
        wait_for_text(lab, browser, "#action-notice", "is scheduled")
        browser.click("#action-notice button")
        browser.click("#action-go")
        wait_for_text(lab, browser, "#action-result", "scheduled switchover deleted")
        browser.click("#action-cancel")
        lab.scenario.wait("the removal", lambda: not browser.text("#schedule"))
        assert "2999" not in lab.scenario.ctl("list")
        assert lab.scenario.leader() is leader

        schedule()
        switch_over_with_the_keyboard(lab, browser, standby)
        assert "2999" not in lab.scenario.ctl("list")
        assert leader.name in read_report(lab, browser)

    def test_report_of_another_members_incident_needs_no_second_password(
        self, lab, browser
    ):
        serving, affected = lab.scenario.replicas()
        open_console(lab, browser, serving)
        sign_in(browser, USERNAME, PASSWORD)
        lab.cut_from_dcs(affected)
        title = f"{affected.name} could not use the DCS"
        wait_for_text(lab, browser, "#incidents", title)

        # The serving member cannot find the journal of a member without a key.
        wait_for_text(lab, browser, "#members .absent", affected.name)
        # The next refresh drops the unsettled incident, so an earlier one can be first.
        links = "return [...document.querySelectorAll('#incidents a')].map((one) => one.text)"
        assert not any(title in text for text in browser.run(links))
        lab.heal()
        wait_for_text(lab, browser, REPORT_LINK, title)
        assert affected.name in read_report(lab, browser)

    def test_network_cut_is_an_error_for_a_sign_in_and_an_acknowledgment(
        self, lab, browser
    ):
        former = lab.scenario.leader()
        lab.lose_host(former)
        lab.scenario.wait_for_another_leader(former)
        lab.heal()
        serving = next(one for one in lab.scenario.replicas() if one is not former)
        open_console(lab, browser, serving)
        lab.scenario.wait("the open incident", lambda: browser.count(ACKNOWLEDGE))
        first_title = browser.run(
            "return document.querySelector(arguments[0]).title", ACKNOWLEDGE
        )
        button = f"{ACKNOWLEDGE}[title='{first_title}']"

        lab.isolate(serving)
        browser.click(button)
        browser.click("#sign-in")
        submit_password(browser, USERNAME, "wrong")
        wait_for_text(lab, browser, "#account-result", "Could not check the password")
        wait_for_text(lab, browser, "#acknowledge-result", "No response")
        assert browser.is_shown("#account")

        lab.heal()
        submit_password(browser, USERNAME, "wrong")
        wait_for_text(lab, browser, "#account-result", "password is incorrect")
        submit_password(browser, USERNAME, PASSWORD)
        browser.wait("the sign-in", lambda: not browser.is_shown("#account"))
        browser.click(button)
        lab.scenario.wait("the acknowledgment", lambda: not browser.count(button))
        browser.wait("the result", lambda: not browser.text("#acknowledge-result"))


def create_client_certificate(lab: Lab, directory: Path) -> Path:
    """Create a user's certificate with the commands of the manual."""

    def run(*command: str) -> None:
        subprocess.run(command, cwd=directory, capture_output=True, check=True)

    store = lab.directory / "certificates"
    run(sys.executable, "-m", "regnal", "certificates", f"--directory={store}", "ann")
    with tarfile.open(store / "ann.tar") as archive:
        archive.extractall(directory)
    export = ("-in", "tls/host.pem", "-out", "ann.p12", "-passout", "pass:")
    run("openssl", "pkcs12", "-export", *export)
    return directory / "ann.p12"


@pytest.mark.skipif(not shutil.which("certutil"), reason="needs libnss3-tools")
def test_with_tls_only_a_browser_with_a_certificate_acts_and_reads_reports(tmp_path):
    with running_lab("raft", tls=True) as lab:
        authority = lab.directory / "tls" / "authority.crt"
        former, (serving, other) = lab.scenario.leader(), lab.scenario.replicas()
        own = create_client_certificate(lab, tmp_path)
        install_certificates(tmp_path / "ann", authority, own)
        with chromium(tmp_path / "ann") as browser:
            open_console(lab, browser, serving)
            switch_over_with_the_keyboard(lab, browser, other)
            wait_for_text(lab, browser, "#events", "leader")
            assert former.name in read_report(lab, browser)
            assert not browser.is_shown("#sign-in")
            browser.click(f"#members a[data-member={other.name}]")
            wait_for_text(lab, browser, "#self", other.name)

        install_certificates(tmp_path / "guest", authority)
        with chromium(tmp_path / "guest") as browser:
            open_console(lab, browser, serving)
            assert "regnal certificates" in read_report(lab, browser)
            browser.click("#cluster-buttons button")
            wait_for_text(lab, browser, "#action", "client certificate required")
            assert browser.count("#action-go:disabled")
            browser.click("#action-cancel")
            browser.click("#cluster-buttons button:last-child")
            browser.click("#action-go")
            wait_for_text(lab, browser, "#action", "Refused: client certificate")
        assert "pause" not in lab.scenario.dynamic()
