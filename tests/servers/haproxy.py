"""HAProxy and the configuration that the packages contain."""

import contextlib
import csv
import os
import shutil
import urllib.request

from tests.pages import ROOT

HAPROXY = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
CONFIGURATION = ROOT / "deploy" / "haproxy" / "haproxy.cfg"
OBSERVABLE_HAPROXY = ("env", "PUBLISH_STATISTICS=1", str(HAPROXY))
"""The command for an HAProxy whose statistics `read_servers` can reach on a test host."""


def read_servers(address, section):
    """Return the statistics of the section's members, or none if HAProxy does not respond."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with (
        contextlib.suppress(OSError),
        opener.open(f"http://{address}:7000/;csv") as response,
    ):
        rows = csv.DictReader(response.read().decode().splitlines())
        return [
            row
            for row in rows
            if row["# pxname"] == section
            and row["svname"] not in ("FRONTEND", "BACKEND")
        ]
    return []
