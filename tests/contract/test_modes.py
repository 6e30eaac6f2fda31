"""Synchronous, quorum and failsafe mode, and pause, compared with Patroni.

REST-01, REST-07, REST-08, P-QUORUM-10, P-REST, P-FSAFE-04, P-FSAFE-05, PAUSE-02,
PAUSE-14.
"""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from regnal.demo.binaries import postgres_directory, unprivileged_user
from tests.contract.comparison import assert_eventually_equal, request_both, run_both
from tests.contract.product import NAMES, ProductCluster, wait
from tests.contract.test_read_requests import CHECKS, DOCUMENTS

pytestmark = pytest.mark.server


@pytest.mark.slow_cases
@pytest.mark.parametrize(
    ("mode", "role"), [(True, "sync_standby"), ("quorum", "quorum_standby")]
)
def test_synchronous_modes_match_patroni(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    mode: object,
    role: str,
) -> None:
    def is_on(side: ProductCluster) -> bool:
        return side.states().get("b") == (role, "streaming") and role in member_status(
            side, "b"
        )

    with configured(
        (regnal_cluster, patroni_cluster), {"synchronous_mode": mode}, is_on
    ):
        assert_endpoints_match(regnal_cluster, patroni_cluster)
        for document in ({"leader": "a", "candidate": "nobody"}, {"leader": "b"}):
            regnal_result, patroni_result = request_both(
                regnal_cluster,
                patroni_cluster,
                "a",
                "POST",
                "/switchover",
                body=document,
            )
            assert regnal_result == patroni_result
            assert regnal_result.status == 412


@pytest.mark.slow
def test_failsafe_mode_matches_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    """The key lists all members. A replica accepts a failsafe request; a leader rejects
    it.
    """
    with configured(
        (regnal_cluster, patroni_cluster),
        {"failsafe_mode": True},
        accepts_failsafe_request,
    ):
        for side in (regnal_cluster, patroni_cluster):
            wait("the key", lambda side=side: all(lists_both(side, n) for n in NAMES))
        for member in NAMES:
            regnal_result, patroni_result = request_both(
                regnal_cluster,
                patroni_cluster,
                member,
                "POST",
                "/failsafe",
                body=FAILSAFE_REQUEST,
            )
            assert regnal_result._replace(headers={}) == patroni_result._replace(
                headers={}
            ), member
            assert set(regnal_result.headers) == set(patroni_result.headers), member
            regnal_result, patroni_result = request_both(
                regnal_cluster, patroni_cluster, member, "GET", "/failsafe"
            )
            assert regnal_result == patroni_result


@pytest.mark.slow
def test_pause_with_manually_stopped_server_matches_patroni(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    """PAUSE-02, PAUSE-10, REST-18: a restart starts it again."""
    with configured(
        (regnal_cluster, patroni_cluster),
        {"pause": True},
        lambda side: all("pause" in member_status(side, member) for member in NAMES),
    ):
        assert_endpoints_match(regnal_cluster, patroni_cluster)
        for path, document, status in (
            ("/switchover", {"leader": "a"}, 400),
            ("/restart", {"schedule": "2099-01-01T00:00:00+00:00"}, 500),
        ):
            regnal_result, patroni_result = request_both(
                regnal_cluster, patroni_cluster, "a", "POST", path, body=document
            )
            assert regnal_result == patroni_result
            assert regnal_result.status == status
        regnal_result, patroni_result = run_both(
            regnal_cluster, patroni_cluster, "switchover", "--leader", "a", "--force"
        )
        assert regnal_result == patroni_result
        assert (regnal_result.status, "details: 400" in regnal_result.output) == (
            0,
            True,
        )
        for side in (regnal_cluster, patroni_cluster):
            stop_postgres(side, "b")
            wait(
                "b is down",
                lambda side=side: member_status(side, "b")["state"] == "stopped",
            )
            wait(
                "the cluster to list b as stopped",
                lambda side=side: side.states()["b"][1] == "stopped",
            )
        assert_endpoints_match(regnal_cluster, patroni_cluster)
        regnal_result, patroni_result = request_both(
            regnal_cluster, patroni_cluster, "b", "POST", "/restart", body="{}"
        )
        assert regnal_result == patroni_result
        assert regnal_result.status == 200


@contextmanager
def configured(
    sides: tuple[ProductCluster, ...],
    change: dict[str, Any],
    is_on: Callable[[ProductCluster], bool],
) -> Iterator[None]:
    """Apply this configuration change to both clusters, and revert it afterwards."""
    try:
        for side in sides:
            side.request("a", "PATCH", "/config", change)
        for side in sides:
            wait(f"{side.name}: {change}", lambda side=side: is_on(side))
        yield
    finally:
        for side in sides:
            side.request("a", "PATCH", "/config", dict.fromkeys(change))
        for side in sides:
            wait("the change to be reverted", lambda side=side: not is_on(side))
            side.wait_until_healthy()


def assert_endpoints_match(
    regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    for member in NAMES:
        for path in (*CHECKS, *DOCUMENTS):
            assert_eventually_equal(
                lambda member=member, path=path: request_both(
                    regnal_cluster, patroni_cluster, member, "GET", path
                ),
                (member, path),
            )
    assert_eventually_equal(lambda: run_both(regnal_cluster, patroni_cluster, "list"))


def member_status(side: ProductCluster, member: str) -> dict[str, Any]:
    """Return the member's status document."""
    document: dict[str, Any] = side.request(member, "GET", "/patroni").json()
    return document


FAILSAFE_REQUEST = {"name": "a", "conn_url": "postgres://a", "api_url": "http://a"}


def accepts_failsafe_request(side: ProductCluster) -> bool:
    return side.request("b", "POST", "/failsafe", FAILSAFE_REQUEST).status == 200


def lists_both(side: ProductCluster, member: str) -> bool:
    response = side.request(member, "GET", "/failsafe")
    return response.status == 200 and set(response.json()) == set(NAMES)


def stop_postgres(side: ProductCluster, member: str) -> None:
    """Stop PostgreSQL with pg_ctl, as an administrator would."""
    user = unprivileged_user()
    subprocess.run(
        [
            postgres_directory() / "pg_ctl",
            *("-D", side.members[member].home / "data", "-m", "fast", "-w", "stop"),
        ],
        stdout=subprocess.DEVNULL,
        user=user.uid,
        group=user.gid,
        extra_groups=None if user.uid is None else [],
        check=True,
    )
