"""Poll each member's verdict and health check, as monitoring and a load balancer would."""

import contextlib
import re
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

import urllib3

from regnal.demo.cluster import REST_TIMEOUT, DemoCluster, DemoMember

POLL_INTERVAL = 0.5

VERDICT = re.compile(r"^regnal_cluster_verdict\S* (\d)", re.MULTILINE)
FINDING = re.compile(r'^regnal_cluster_finding\{.*?code="(\w+)"', re.MULTILINE)


@dataclass(frozen=True, slots=True)
class StatusSample:
    """A member's responses between two monotonic times."""

    member: str
    began: float
    ended: float
    primary: int
    """The status of `GET /primary`, or 0 if there was no response."""

    is_safe: bool = False
    """False also if the member gave no verdict."""

    findings: tuple[str, ...] = ()


@contextlib.contextmanager
def watching_status(cluster: DemoCluster) -> Iterator[list[StatusSample]]:
    """Yield a list that grows until the context ends."""
    samples: list[StatusSample] = []
    stopping = threading.Event()

    def watch(member: DemoMember) -> None:
        with urllib3.PoolManager(timeout=REST_TIMEOUT, retries=False) as http:
            while not stopping.wait(POLL_INTERVAL):
                samples.append(_poll(cluster, member, http))

    threads = [threading.Thread(target=watch, args=(one,)) for one in cluster.members]
    for thread in threads:
        thread.start()
    try:
        yield samples
    finally:
        stopping.set()
        for thread in threads:
            thread.join()


def _poll(
    cluster: DemoCluster, member: DemoMember, http: urllib3.PoolManager
) -> StatusSample:
    began, status, metrics = time.monotonic(), 0, ""
    with contextlib.suppress(urllib3.exceptions.HTTPError):
        status = http.request("GET", cluster.url(member, "primary")).status
        metrics = http.request("GET", cluster.url(member, "metrics")).data.decode()
    return StatusSample(
        member.name,
        began,
        time.monotonic(),
        status,
        is_safe=VERDICT.findall(metrics) == ["0"],
        findings=tuple(FINDING.findall(metrics)),
    )
