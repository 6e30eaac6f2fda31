"""The program `regnalctl ui`, and a user's steps on its pages."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from regnal.demo.cluster import DemoMember
from tests.servers.chromium import Browser
from tests.servers.ports import free_port
from tests.waiting import TIMEOUT


class RunningConsole(NamedTuple):
    url: str
    """The address of the list of clusters, with a trailing slash."""

    password: str


@contextmanager
def console_command(
    member: DemoMember, directory: Path, *scopes: str
) -> Iterator[RunningConsole]:
    """Run `regnalctl ui --allow-actions` with a copy of the member's configuration. With the
    original, it would count as a process of the member, and be killed with it.
    """
    configuration = shutil.copy(member.configuration, directory / "regnalctl.yml")
    program = "from regnal.cli.ctl.commands import main; main()"
    options = ("--listen", str(free_port()), "--allow-actions")
    command = (sys.executable, "-c", program, "-c", configuration, "ui", *options)
    with subprocess.Popen([*command, *scopes], stdout=subprocess.PIPE, text=True) as ui:
        try:
            assert ui.stdout is not None
            url, password = (ui.stdout.readline().split()[-1] for _ in range(2))
            yield RunningConsole(url, password)
        finally:
            ui.terminate()
            ui.wait(TIMEOUT)


def wait_for_text(browser: Browser, selector: str, text: str) -> str:
    """Wait until the element contains the text, and return all of its text."""
    script = "return document.querySelector(arguments[0])?.textContent ?? ''"
    try:
        browser.wait(repr(text), lambda: text in browser.run(script, selector))
    except AssertionError as error:
        error.add_note(browser.run("return document.body.innerText"))
        raise
    return str(browser.run(script, selector))


def click_button(browser: Browser, label: str) -> None:
    """Wait until the action of the cluster with this label is enabled, and click it."""
    script = (
        "const found = [...document.querySelectorAll('#cluster-buttons button:enabled')]"
        ".find((one) => one.textContent.startsWith(arguments[0])); found?.click(); return found"
    )
    browser.wait(label, lambda: browser.run(script, label))


def sign_in(browser: Browser, console: RunningConsole) -> None:
    """Fill in the dialog, which an action has opened."""
    browser.wait("the sign-in", lambda: browser.count("#account[open]"))
    for field, value in (("#username", "regnal"), ("#password", console.password)):
        browser.run(
            "document.querySelector(arguments[0]).value = arguments[1]", field, value
        )
    browser.click("#account-go")
    browser.wait("the account", lambda: not browser.count("#account[open]"))


def confirm(browser: Browser) -> None:
    browser.wait(
        "the confirmation", lambda: browser.count("#action[open] #action-go:enabled")
    )
    browser.click("#action-go")
