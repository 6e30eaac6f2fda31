"""Count the requests of an idle member, including those of its watch (P-DCS-05, P-DCS-06)."""

import queue
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.dcs.etcd.watch import EtcdWatch
from regnal.runtime.open_dcs import open_dcs
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.waiting import FOREVER, TIMEOUT

pytestmark = [pytest.mark.server, needs_etcd]

TTL = 30.0
STEP = 0.25
STEPS_PER_CYCLE = 40


class SteppedClock:
    """A clock that advances only after the watch has done all that is due."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._now = 1000.0
        self._waits: queue.SimpleQueue[float] = queue.SimpleQueue()
        monkeypatch.setattr(EtcdWatch, "_read_timeout", self._read_timeout)

    def __call__(self) -> float:
        return self._now

    def step(self) -> None:
        self._now += STEP
        for _ in range(2):  # The first wait may follow checks at the previous time.
            while self._waits.get(timeout=TIMEOUT) != self._now:
                pass

    def _read_timeout(self, _: float) -> float:
        self._waits.put(self._now)
        return 0.001


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[EtcdCluster]:
    with EtcdCluster(tmp_path, size=1) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("is_leader", "is_shared", "renewals", "reads"),
    [
        pytest.param(True, False, 6, 6, id="leader"),
        pytest.param(False, False, 3, 6, id="replica"),
        # A higher revision may stem from a change that the watch has omitted.
        pytest.param(True, True, 6, 13, id="leader-on-shared-etcd"),
    ],
)
def test_requests_in_an_idle_minute(
    is_leader: bool,
    is_shared: bool,
    renewals: int,
    reads: int,
    etcd: EtcdCluster,
    scope: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("regnal.bridges.dcs.http.supervision.PROBE_AFTER", FOREVER)
    clock, requests = SteppedClock(monkeypatch), Counter[str]()
    dcs: Any = open_dcs(
        "etcd3",
        {"hosts": etcd.hosts},
        namespace="service",
        scope=scope,
        member="ours",
        ttl=TTL,
        clock=clock,
    )
    send = dcs._client.servers.send_to

    def count(server: str, path: str, *arguments: Any) -> Any:
        requests[path] += 1
        return send(server, path, *arguments)

    dcs.touch_member("ours", "{}", TTL, clock() + TIMEOUT)
    if is_leader:
        assert dcs.acquire_leader("ours", TTL, clock() + TIMEOUT).granted
    with closing(dcs), BackgroundWatch(dcs):
        for cycle in range(8):
            if cycle == 2:
                monkeypatch.setattr(dcs._client.servers, "send_to", count)
            for _ in range(STEPS_PER_CYCLE):
                clock.step()
            if is_shared:
                etcd.post("/kv/put", {"key": "eA==", "value": "eA=="})
            if is_leader:
                assert dcs.renew_leader("ours", TTL, clock() + TIMEOUT).granted
            dcs.touch_member("ours", "{}", TTL, clock() + TIMEOUT)
    assert requests == {
        "/lease/keepalive": renewals,
        "/kv/range": reads,
        "/cluster/member/list": 3,
    }
