"""The shipped HAProxy configuration finds members by name, and follows DNS if asked to."""

import contextlib
import shutil
import signal
import subprocess

import pytest

from tests.faults.lab import hold_for
from tests.faults.network import Network, needs_namespaces
from tests.servers.haproxy import CONFIGURATION, OBSERVABLE_HAPROXY, read_servers
from tests.waiting import wait_for

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    needs_namespaces,
    pytest.mark.skipif(not shutil.which("dnsmasq"), reason="dnsmasq is not installed"),
]

MOUNTS = (
    'for file in hosts resolv.conf; do mount --bind $file /etc/$file; done; exec "$@"'
)
DEFAULT_HOLD = 30
"""Seconds after which HAProxy would disable a server that the name server does not know."""


@pytest.mark.parametrize("follows", [False, True])
def test_names_from_any_name_server_or_the_hosts_file_stay_in_use(tmp_path, follows):
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    (tmp_path / "hosts").write_text("127.0.0.21 member1\n")
    zone = tmp_path / "zone"
    zone.write_text("127.0.0.22 member2\n")
    file = tmp_path / "haproxy.cfg"
    legends = "stats enable\n    stats show-legends"
    text = CONFIGURATION.read_text().replace("stats enable", legends)
    file.write_text(text if follows else text.replace("20d", "1s"))

    with Network() as network, contextlib.ExitStack() as cleanup:
        host = network.add("app")

        def start(*command):
            private = ("unshare", "--mount", "sh", "-ec", MOUNTS, "sh")
            process = subprocess.Popen(
                [*host.enter(), *private, *command], cwd=tmp_path
            )
            cleanup.enter_context(process)
            cleanup.callback(process.terminate)
            return process

        def addresses():
            """Return those of the servers that are not disabled."""
            rows = read_servers(host.address, "primary")
            return [
                row["addr"] for row in rows if not row["status"].startswith("MAINT")
            ]

        options = ("--no-daemon", "--no-resolv", "--no-hosts", "--local=//")
        names = start("dnsmasq", *options, "--conf-file=", f"--addn-hosts={zone}")
        start(
            "env",
            *["FOLLOW_DNS=1"] * follows,
            *OBSERVABLE_HAPROXY,
            "-db",
            "-q",
            "-f",
            file,
        )
        wait_for(
            "HAProxy", lambda: addresses() == ["127.0.0.21:5432", "127.0.0.22:5432"]
        )
        hold_for(DEFAULT_HOLD + 5)
        assert addresses() == ["127.0.0.21:5432", "127.0.0.22:5432"]
        if not follows:
            return
        zone.write_text("127.0.0.32 member2\n127.0.0.33 member3\n")
        names.send_signal(signal.SIGHUP)
        moved = ["127.0.0.21:5432", "127.0.0.32:5432", "127.0.0.33:5432"]
        wait_for("the new addresses", lambda: addresses() == moved)
