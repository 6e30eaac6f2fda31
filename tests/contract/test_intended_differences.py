"""Intended differences from Patroni (docs/wire-contract.md 4.13 and 12,
docs/configuration.md).
"""

import pytest

from tests.contract.comparison import request_both
from tests.contract.product import ProductCluster

pytestmark = pytest.mark.server

DIFFERENCES = (
    ("PATCH", "/config", '{"ttl": 20, "ttl": 20}', 400, 200),
    ("POST", "/switchover", {"leader": 5}, 400, 412),
    ("POST", "/switchover", {"leader": "a", "scheduled_at": 5}, 400, 422),
    ("POST", "/restart", {"role": "master"}, 503, 400),
    ("POST", "/failsafe", "nonsense", 400, 502),
    ("HEAD", "/patroni", None, 200, 503),
    ("OPTIONS", "/liveness", None, 200, 503),
)
"""Requests to the replica, with Regnal's status and Patroni's."""


@pytest.mark.parametrize(
    ("method", "path", "body", "regnal_status", "patroni_status"), DIFFERENCES
)
def test_documented_status_differences_still_exist(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    method: str,
    path: str,
    body: object,
    regnal_status: int,
    patroni_status: int,
) -> None:
    """If a difference disappears, remove it here and from the documentation."""
    regnal_result, patroni_result = request_both(
        regnal_cluster, patroni_cluster, "b", method, path, body=body
    )
    assert (regnal_result.status, patroni_result.status) == (
        regnal_status,
        patroni_status,
    )
