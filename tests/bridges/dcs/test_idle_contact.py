"""Where an idle member skips its writes, the watch reports its contact with the DCS (P-REST-01)."""

import threading
from contextlib import closing
from typing import Any

import pytest

from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.conftest import options_for
from tests.servers.etcd import needs_etcd
from tests.waiting import TIMEOUT


@pytest.mark.server
@pytest.mark.parametrize(
    ("servers_name", "interval"),
    [
        pytest.param("etcd3", "etcd.watch.IDLE_PROBE_AFTER", marks=needs_etcd),
        ("consul-stand-in", "consul.watch.BLOCKING_QUERY_WAIT"),
        ("kubernetes-stand-in", "kubernetes.watch.IDLE_PROBE_AFTER"),
    ],
)
def test_idle_watch_reports_responses(
    dcs_name: str,
    servers: Any,
    scope: str,
    interval: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(f"regnal.bridges.dcs.{interval}", 1.0)
    responded = threading.Semaphore(0)
    with options_for(dcs_name, servers, scope, "ours") as options:
        dcs = open_dcs(
            dcs_name,
            options,
            namespace="service",
            scope=scope,
            member="ours",
            ttl=30.0,
            read_timeout=ReadTimeout(on_response=responded.release),
        )
    with closing(dcs), BackgroundWatch(dcs):
        for _ in range(2):  # the first may be the initial read
            assert responded.acquire(timeout=TIMEOUT)
