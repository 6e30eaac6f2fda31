"""The manual's search, in a real browser, finds the section that answers a query."""

import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.pages import ROOT
from tests.servers.chromium import Browser, browser_skip_reason, chromium

pytestmark = [
    pytest.mark.slow,
    pytest.mark.server,
    pytest.mark.skipif(bool(browser_skip_reason()), reason=str(browser_skip_reason())),
]

ANSWERS = {
    "CRITICAL: system ID mismatch, node pg1 belongs to a different cluster: 71 != 72": (
        "troubleshoot.html#system-id-mismatch"
    ),
    "INFO: waiting for leader to bootstrap": "troubleshoot.html#waiting-for-leader",
    "ERROR: requested WAL segment 000000010000000000000003 has already been removed": (
        "troubleshoot.html#requested-wal-segment"
    ),
    "following a different leader because i am not the healthiest node": (
        "troubleshoot.html#not-the-healthiest-node"
    ),
    "ERROR: failed to update leader lock": "troubleshoot.html#failed-to-update",
    "etcdserver: mvcc: database space exceeded": "troubleshoot.html#etcdserver-mvcc",
    "regnal.service: start operation timed out.": "troubleshoot.html#systemd-start",
    "FATAL: requested timeline 3 is not a child of this server's history": (
        "troubleshoot.html#diverged-from"
    ),
    "WARNING: Loop time exceeded, rescheduling immediately.": (
        "troubleshoot.html#the-daemon-did-not-run"
    ),
    "daemon cannot log in": "troubleshoot.html#password-authentication-failed",
    "existing data directory": "configuration.html#convert-an-existing",
    "edit-config -p max_connections": "configuration.html#change-a-postgresql-parameter",
    "How do I add a node?": "operate.html#add-a-member",
    "restart order of members": "operate.html#restart-all-members",
    "promote standby cluster": "two-sites.html#promote-a-standby-cluster",
}
"""The start of the address of the section that answers each query."""

RESULTS = "#mkdocs-search-results a"


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Build and serve the manual, and yield its URL."""
    directory = tmp_path_factory.mktemp("site")
    build = [sys.executable, "-m", "mkdocs", "build", "--strict", "-d", directory]
    subprocess.run(build, cwd=ROOT, check=True)
    handler = partial(SimpleHTTPRequestHandler, directory=directory)
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def browser(site: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Browser]:
    """Open the search page only once, because each load builds the index."""
    with chromium(tmp_path_factory.mktemp("profile")) as running:
        running.open(f"{site}search.html?q=failover")
        running.wait("the index", lambda: running.count(RESULTS))
        yield running


def search(browser: Browser, query: str) -> list[str]:
    """Paste the query into the search field, and return the URLs of the results."""
    browser.run(
        "document.getElementById('mkdocs-search-results').replaceChildren();"
        "const field = document.getElementById('mkdocs-search-query');"
        "field.value = arguments[0];"
        "field.dispatchEvent(new KeyboardEvent('keyup'))",
        query,
    )
    links = "return [...document.querySelectorAll(arguments[0])].map(one => one.href)"
    return browser.wait("the results", lambda: browser.run(links, RESULTS))


@pytest.mark.parametrize("query", ANSWERS)
def test_answer_is_in_the_top_three(browser: Browser, site: str, query: str) -> None:
    first = search(browser, query)[:3]
    assert any(url.startswith(site + ANSWERS[query]) for url in first), first
