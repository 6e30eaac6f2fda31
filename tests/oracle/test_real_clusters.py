"""The check of real clusters notices a report that is too short, and only that."""

import socket
from threading import current_thread
from types import SimpleNamespace

import psycopg2
import pytest

from tests.oracle.real_clusters import WitnessingWriter, find_short_outages
from tests.oracle.truth import Period


def listed(began, seconds, accuracy="measured"):
    return SimpleNamespace(
        outage_began=began,
        outage=seconds,
        outage_accuracy=accuracy,
        has_caveats=False,
        sentence="",
    )


@pytest.mark.parametrize(
    ("outages", "is_short"),
    [
        ([listed(100, 9.5)], False),
        ([listed(103, 7)], True),
        ([listed(103, 7, "at_most")], True),
        ([listed(103, 7, "at_least")], False),
        ([listed(100, 4), listed(104, 6)], False),
    ],
)
def test_report_must_cover_the_rejections(outages, is_short):
    assert any(find_short_outages(outages, [Period(100, 110)])) == is_short


@pytest.mark.server
@pytest.mark.parametrize("is_silent", [False, True])
def test_only_rejections_count(is_silent):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if is_silent:
            server.listen()
        port = server.getsockname()[1]
        writer = WitnessingWriter(f"host=127.0.0.1 port={port} connect_timeout=2")
        writer._thread = current_thread()
        with pytest.raises(psycopg2.OperationalError):
            writer._connect()
    assert bool(writer.rejected) != is_silent
