"""Administrative REST requests: both products reject the same ones in the same way.

REST-17 to REST-23, REST-39, SCHED-01, SCHED-04. docs/wire-contract.md 4.13 lists the
intended differences.
"""

import json
from typing import Any

import pytest

from tests.contract.comparison import request_both
from tests.contract.product import NAMES, ProductCluster, basic_auth

pytestmark = pytest.mark.server

WRITE_REQUESTS = (
    *(("PATCH", "/config"), ("PUT", "/config"), ("POST", "/reload")),
    *(("POST", "/switchover"), ("POST", "/failover"), ("DELETE", "/switchover")),
    *(("POST", "/restart"), ("DELETE", "/restart"), ("POST", "/reinitialize")),
    ("POST", "/failsafe"),
)
UNKNOWN = (
    *(("POST", "/nonsense"), ("PUT", "/nonsense"), ("PATCH", "/nonsense")),
    *(("DELETE", "/config"), ("POST", "/config"), ("POST", "/primary"), ("FOO", "/")),
)
BAD_CREDENTIALS = (
    None,
    basic_auth("operator", "wrong"),
    basic_auth("", ""),
    *("Basic nonsense", "Bearer token"),
)
WITH_A_BODY = (
    *(("PATCH", "/config"), ("PUT", "/config")),
    *(("POST", "/switchover"), ("POST", "/failover")),
)
PAST, LATER = "2020-01-01T00:00:00+00:00", "2099-01-01T00:00:00+00:00"
NO_ZONE = "2099-01-01T00:00:00"
REJECTED: tuple[tuple[str, dict[str, Any]], ...] = (
    ("/switchover", {"candidate": "b"}),
    ("/switchover", {"leader": None, "candidate": "b"}),
    ("/switchover", {"leader": "b"}),
    ("/switchover", {"leader": "a", "candidate": "a"}),
    ("/switchover", {"leader": "a", "candidate": "nobody"}),
    ("/switchover", {"leader": "a", "member": "nobody"}),
    ("/switchover", {"leader": "a", "scheduled_at": PAST}),
    ("/switchover", {"leader": "a", "scheduled_at": NO_ZONE}),
    ("/switchover", {"leader": "a", "scheduled_at": "soon"}),
    ("/failover", {"leader": "a"}),
    ("/failover", {"candidate": "nobody"}),
    ("/failover", {"leader": "b", "candidate": "a"}),
    ("/failover", {"candidate": "b", "scheduled_at": LATER}),
    ("/restart", {"role": "nonsense"}),
    ("/restart", {"role": "standby_leader"}),
    ("/restart", {"postgres_version": "14.0"}),
    ("/restart", {"restart_pending": True}),
    ("/restart", {"timeout": -1}),
    ("/restart", {"timeout": "nonsense"}),
    ("/restart", {"unknown": 1}),
    ("/restart", {"schedule": PAST}),
    ("/restart", {"schedule": NO_ZONE}),
    ("/restart", {"schedule": "soon"}),
)


@pytest.mark.parametrize("foreign", BAD_CREDENTIALS)
def test_bad_credentials_are_rejected(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster, foreign: str | None
) -> None:
    """REST-39, SEC: for every write request."""
    headers = {} if foreign is None else {"Authorization": foreign}
    for member in NAMES:
        for method, path in WRITE_REQUESTS:
            regnal_result, patroni_result = request_both(
                regnal_cluster,
                patroni_cluster,
                member,
                method,
                path,
                body="{}",
                headers=headers,
                as_operator=False,
            )
            assert regnal_result == patroni_result, (member, method, path)
            assert regnal_result.status == 401


@pytest.mark.parametrize(("method", "path"), UNKNOWN)
def test_unknown_route_is_rejected(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    method: str,
    path: str,
) -> None:
    regnal_result, patroni_result = request_both(
        regnal_cluster, patroni_cluster, "a", method, path, body="{}"
    )
    assert regnal_result == patroni_result


@pytest.mark.parametrize("body", [None, "", "nonsense", "{", "[]", "1", '"text"'])
def test_invalid_body_is_rejected(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster, body: str | None
) -> None:
    for method, path in WITH_A_BODY:
        if (method, body) == ("PUT", "[]"):
            continue
        regnal_result, patroni_result = request_both(
            regnal_cluster, patroni_cluster, "a", method, path, body=body
        )
        assert regnal_result.status == patroni_result.status, (method, path)
        assert regnal_result.status in (400, 411)


@pytest.mark.parametrize(("path", "document"), REJECTED)
def test_impossible_request_is_rejected(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    path: str,
    document: dict[str, Any],
) -> None:
    for member in NAMES:
        regnal_result, patroni_result = request_both(
            regnal_cluster, patroni_cluster, member, "POST", path, body=document
        )
        assert regnal_result == patroni_result, member
        assert regnal_result.status >= 400


def test_scheduled_restart_can_be_created_and_deleted(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    for method, document, status in (
        ("POST", {"schedule": LATER}, 202),
        ("POST", {"schedule": LATER}, 409),
        ("DELETE", None, 200),
        ("DELETE", None, 404),
    ):
        body = None if document is None else json.dumps(document)
        regnal_result, patroni_result = request_both(
            regnal_cluster, patroni_cluster, "b", method, "/restart", body=body
        )
        assert regnal_result == patroni_result
        assert regnal_result.status == status


def test_config_patch_matches_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    """REST-17: null removes a key, unknown keys are kept, and a no-op writes nothing."""
    for document in (
        {"maximum_lag_on_failover": 2000000, "postgresql": {"parameters": {"x.y": 1}}},
        {"maximum_lag_on_failover": None},
        {"unknown": {"a": None, "b": 1}},
        {"unknown": None, "postgresql": {"parameters": {"x.y": None}}},
        {"unknown": None},
    ):
        for member in NAMES:
            regnal_result, patroni_result = request_both(
                regnal_cluster,
                patroni_cluster,
                member,
                "PATCH",
                "/config",
                body=document,
            )
            assert regnal_result == patroni_result, document
            assert regnal_result.status == 200
