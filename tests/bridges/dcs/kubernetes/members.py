"""Open the DCS as a member, against the simulated API server of the fixture `api`."""

from typing import Any

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS
from regnal.bridges.interface import Clock
from regnal.runtime.open_dcs import open_dcs
from tests.servers.fake_kubernetes import KubernetesApi
from tests.waiting import TIMEOUT

TTL = 30.0
LABELS = {"application": "regnal"}
RUNNING = '{"role":"%s","state":"running"}'


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def open_dcs_for(
    member: str | None = "pg-0", clock: Clock = boottime, **options: Any
) -> DCS:
    return open_dcs(
        "kubernetes",
        {"labels": LABELS, **options},
        namespace="default",
        scope="demo",
        member=member,
        ttl=TTL,
        clock=clock,
    )


def metadata_of(api: KubernetesApi, kind: str, name: str) -> dict[str, Any]:
    found: dict[str, Any] = api.objects[kind, name]["metadata"]
    return found
