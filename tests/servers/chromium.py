"""Headless Chromium, for testing Regnal's HTML pages."""

import base64
import json
import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from selenium.webdriver import Chrome, ChromeOptions
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.action_chains import ActionChains

from tests.waiting import TIMEOUT

DEADLINE = TIMEOUT
"""Seconds to wait for a page to act on its own, allowing for a busy machine."""

QUIET_FLAGS = (
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    # These features start renderer processes that no test uses.
    (
        "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,"
        "WebUIReloadButton,PreloadTopChromeWebUI,SpareRendererForSitePerProcess"
    ),
    "--disable-sync",
    "--hide-scrollbars",
)
"""Flags that disable all background activity."""


SELECT_ANY_CERTIFICATE = {
    "profile.content_settings.exceptions.auto_select_certificate": {
        "https://*,*": {"setting": {"filters": [{}]}}
    }
}
"""Preferences that replace the dialog in which a user selects the client certificate."""


def browser_skip_reason() -> str | None:
    """Return the reason why no browser is available, or None."""
    missing = [name for name in ("chromium", "chromedriver") if not shutil.which(name)]
    if missing:
        return f"needs {' and '.join(missing)} (Debian: apt-get install chromium chromium-driver)"
    return None


class Browser:
    """One tab, steered over the DevTools protocol."""

    def __init__(self, driver: Chrome) -> None:
        self.driver = driver

    def open(self, page: Path | str, fragment: str = "") -> None:
        """Load a file or URL in a fresh page."""
        self.driver.get("about:blank")
        self.console()
        self.requests()
        address = page.as_uri() if isinstance(page, Path) else page
        self.driver.get(f"{address}{fragment}")

    def command(self, name: str, **parameters: Any) -> Any:
        return self.driver.execute_cdp_cmd(name, parameters)

    def run(self, script: str, *arguments: Any) -> Any:
        """Run a script in the page and return its result."""
        return self.driver.execute_script(script, *arguments)

    def text(self, selector: str) -> str:
        return str(
            self.run(
                "return document.querySelector(arguments[0]).textContent", selector
            )
        )

    def count(self, selector: str) -> int:
        return int(
            self.run("return document.querySelectorAll(arguments[0]).length", selector)
        )

    def box(self, selector: str) -> dict[str, float]:
        found: dict[str, float] = self.run(
            "return document.querySelector(arguments[0]).getBoundingClientRect().toJSON()",
            selector,
        )
        return found

    def is_shown(self, selector: str) -> bool:
        return bool(
            self.run(
                "const one = document.querySelector(arguments[0]);"
                "return one.checkVisibility() && one.getClientRects().length > 0",
                selector,
            )
        )

    def focus(self, selector: str) -> None:
        self.run("document.querySelector(arguments[0]).focus()", selector)

    def press(self, *keys: str) -> None:
        ActionChains(self.driver, duration=0).send_keys(*keys).perform()

    def click(self, selector: str) -> None:
        self.run("document.querySelector(arguments[0]).click()", selector)

    @contextmanager
    def following(self, selector: str) -> Iterator[None]:
        """Click a link that opens a new tab, and steer that tab until the block ends."""
        driver = self.driver
        first, known = driver.current_window_handle, set(driver.window_handles)
        self.click(selector)
        (tab,) = self.wait("the tab", lambda: set(driver.window_handles) - known)
        driver.switch_to.window(tab)
        try:
            yield
        finally:
            driver.close()
            driver.switch_to.window(first)

    def wait(self, description: str, condition: Callable[[], Any]) -> Any:
        """Wait until `condition` returns a true value, and return it."""
        deadline = time.monotonic() + DEADLINE
        while True:
            found = condition()
            if found:
                return found
            assert time.monotonic() < deadline, f"timed out waiting for {description}"
            time.sleep(0.05)

    def follow(self, fragment: str) -> None:
        """Go to another fragment of the page, and wait until the page has shown it."""
        self.driver.execute_async_script(
            "const [fragment, done] = arguments, before = location.hash;"
            "addEventListener('hashchange', () => done(), {once: true});"
            "location.hash = fragment;"
            "if (location.hash === before) done()",
            fragment,
        )
        self.wait_until_drawn()

    def wait_until_drawn(self) -> None:
        """Waits until the page has drawn what it planned to."""
        self.driver.execute_async_script(
            "const done = arguments[0];"
            "requestAnimationFrame(() => requestAnimationFrame(() => done()))"
        )

    def console(self) -> list[str]:
        """Return the console messages since the last call, including CSP violations."""
        return [str(entry["message"]) for entry in self._log("browser")]

    def requests(self) -> list[str]:
        """Return the URLs requested since the last call."""
        messages = [
            json.loads(entry["message"])["message"]
            for entry in self._log("performance")
        ]
        return [
            str(one["params"]["request"]["url"])
            for one in messages
            if one["method"] == "Network.requestWillBeSent"
        ]

    def _log(self, kind: str) -> list[dict[str, Any]]:
        entries: list[dict[str, Any]] = self.driver.get_log(kind)  # type: ignore[no-untyped-call]  # selenium's
        return entries

    def size(self, width: int, height: int) -> None:
        self.command(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )

    def media(self, kind: str = "", *, scheme: str = "light") -> None:
        """Emulate a media type and color scheme, with animations disabled."""
        self.command(
            "Emulation.setEmulatedMedia",
            media=kind,
            features=[
                {"name": "prefers-color-scheme", "value": scheme},
                {"name": "prefers-reduced-motion", "value": "reduce"},
            ],
        )

    def print_to_pdf(self) -> bytes:
        """Return the page printed as PDF."""
        response = self.command(
            "Page.printToPDF", printBackground=True, preferCSSPageSize=True
        )
        return base64.b64decode(response["data"])

    def accessibility_tree(self) -> list[tuple[str, str]]:
        """Return the role and name of each accessible node. Works without scripts."""
        nodes = self.command("Accessibility.getFullAXTree")["nodes"]
        return [
            (str(node["role"]["value"]), str(node.get("name", {}).get("value", "")))
            for node in nodes
            if not node.get("ignored")
        ]


def pdf_page_count(pdf: bytes) -> int:
    return len(re.findall(rb"/Type\s*/Page\b(?!s)", pdf))


def install_certificates(
    directory: Path, authority: Path, client: Path | None = None
) -> None:
    """Make the browser with this profile directory trust an authority, and give it a client
    certificate in PKCS #12 format, without a password.
    """
    store = directory / ".pki" / "nssdb"
    store.mkdir(parents=True)
    commands = [
        ("certutil", "-N", "--empty-password"),
        ("certutil", "-A", "-n", "authority", "-t", "C,,", "-i", authority),
        *([("pk12util", "-i", client, "-W", "")] if client else []),
    ]
    for command in commands:
        subprocess.run([*command, "-d", f"sql:{store}"], check=True)


@contextmanager
def chromium(directory: Path) -> Iterator[Browser]:
    """Start a browser with an empty profile in `directory`, which is also its home."""
    options = ChromeOptions()
    options.add_experimental_option("prefs", SELECT_ANY_CERTIFICATE)
    for argument in (*QUIET_FLAGS, f"--user-data-dir={directory}"):
        options.add_argument(argument)
    if os.geteuid() == 0:
        options.add_argument("--no-sandbox")  # root has none to offer
    options.set_capability(
        "goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"}
    )
    environment = os.environ | {"HOME": str(directory)}
    service = Service(shutil.which("chromedriver"), env=environment)
    driver = Chrome(options=options, service=service)
    try:
        browser = Browser(driver)
        browser.size(1280, 900)
        browser.media()
        yield browser
    finally:
        driver.quit()
