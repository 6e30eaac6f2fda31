"""Serve the console of a `FixedCluster` from a member's real REST API."""

import contextlib
import json
import time
from collections.abc import Iterator

from selenium.webdriver import Keys

from regnal.actors.rest.cluster import cluster_document
from regnal.bridges.http.options import RestOptions
from tests.actors.builders import settings
from tests.bridges.http.api_harness import (
    PLAIN,
    Responder,
    RunningApi,
    boot_clock,
    primary,
    serving,
)
from tests.regnal.console.clusters import (
    FixedCluster,
    cluster_view,
    leader,
    standby,
    sync_key,
)
from tests.servers.chromium import Browser

HOSTILE = "<img src=x onerror=alert(1)>"


@contextlib.contextmanager
def serving_cluster(
    cluster: FixedCluster,
    options: RestOptions = PLAIN,
    responder: Responder = lambda message: None,
) -> Iterator[RunningApi]:
    with serving(options, responder=responder, console=cluster.console) as api:
        own = {"state": "running", "role": "primary", "server_version": 150010}
        api.publish(
            primary(
                document=json.dumps(own),
                cluster=cluster_document(cluster.view, cluster.settings),
                cluster_is_known=True,
                store_known=cluster.has_dcs,
                dcs_last_seen=int(time.time()),
                heartbeat_at=boot_clock(),
                ttl=300.0,
            )
        )
        yield api


def submit_password(browser: Browser, username: str, password: str) -> None:
    """Fill in the dialog for signing in, and press Enter."""
    browser.wait("the dialog", lambda: browser.is_shown("#account"))
    for name, value in (("username", username), ("password", password)):
        browser.run("$(arguments[0]).value = ''", name)
        browser.focus(f"#{name}")
        browser.press(value)
    browser.press(Keys.ENTER)


def sign_in(browser: Browser, username: str, password: str) -> None:
    browser.wait("the button to sign in", lambda: browser.is_shown("#sign-in"))
    browser.click("#sign-in")
    submit_password(browser, username, password)
    browser.wait("the sign-in", lambda: not browser.is_shown("#account"))


def large_cluster() -> FixedCluster:
    """Return 30 members at three sites, with cascades, failures, and HTML in names."""
    sites = ("frankfurt", "dublin", f"{HOSTILE}site")
    cascades = {13: "pg10", 16: "pg13", 17: "pg4", 20: "pg26", 26: "pg20"}
    members = [
        standby(
            f"pg{number}",
            lag=number**3 * 90,
            site=sites[number % 3],
            tags={"replicatefrom": cascades[number]} if number in cascades else {},
        )
        for number in range(2, 28)
    ]
    members += [
        leader(site=sites[0]),
        standby(HOSTILE, site=sites[1], tags={HOSTILE: HOSTILE, "nofailover": True}),
        standby("constructor", site=sites[2], state="stopped", replication_state=None),
        standby("a-very-long-member-name-" * 3, site=sites[0], pending_restart=True),
    ]
    return FixedCluster(
        cluster_view(*members, sync=sync_key("pg2", "pg3", quorum=1)),
        settings(synchronous_mode="quorum"),
        unresponsive={"pg7"},
    )
