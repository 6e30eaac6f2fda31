"""The REST API over TLS: both products accept the same clients.

REST-33, REST-36 to REST-38, CTL-05. The configuration is reloaded without a restart.
"""

import http.client
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.tls_client import create_client_context
from tests.contract.comparison import run_both
from tests.contract.product import SCOPE, ProductCluster, wait
from tests.servers.certificates import CertificateAuthority, create_ca

pytestmark = pytest.mark.server

REQUESTS = (
    *(("GET", path) for path in ("/patroni", "/primary", "/replica", "/cluster")),
    *(("HEAD", "/replica"), ("OPTIONS", "/primary"), ("GET", "/liveness")),
    *(("POST", "/reload"), ("DELETE", "/restart"), ("POST", "/switchover")),
)
COMMANDS = (f"reload {SCOPE} b --force", f"flush {SCOPE} b restart --force")
NO_CONNECTION = "no connection"


@pytest.fixture(scope="module")
def signer(environment: Path) -> CertificateAuthority:
    return create_ca(_folder(environment / "trusted"), is_strict=True)


@pytest.fixture(scope="module")
def clients(
    environment: Path, signer: CertificateAuthority
) -> dict[str, ssl.SSLContext]:
    """Client contexts with a trusted certificate, with none, and with one from another
    CA.
    """
    contexts = {
        name: create_client_context(str(signer.certificate))
        for name in ("known", "nobody", "stranger")
    }
    contexts["known"].load_cert_chain(*signer.issue("client"))
    other_ca = create_ca(_folder(environment / "elsewhere"), "another authority")
    contexts["stranger"].load_cert_chain(*other_ca.issue("client"))
    return contexts


@pytest.fixture(
    params=[
        pytest.param("none", marks=pytest.mark.slow),
        pytest.param("optional", marks=pytest.mark.slow),
        "required",
    ]
)
def mode(
    request: pytest.FixtureRequest,
    signer: CertificateAuthority,
    clients: dict[str, ssl.SSLContext],
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
) -> Iterator[str]:
    """Apply each `verify_client` mode to both members of both clusters."""
    certfile, keyfile = map(str, signer.issue("server"))
    known, its_key = map(str, signer.issue("ctl"))
    cafile = str(signer.certificate)
    server = {"certfile": certfile, "keyfile": keyfile, "cafile": cafile}
    client = {"cacert": cafile, "certfile": known, "keyfile": its_key}
    for side in (regnal_cluster, patroni_cluster):
        side.reconfigure(restapi={**server, "verify_client": request.param}, ctl=client)
        side.tls = clients["known"]
    for side in (regnal_cluster, patroni_cluster):
        wait(
            "TLS",
            lambda side=side: side.is_healthy() and advertises_scheme(side, "https"),
        )
    yield request.param
    for side in (regnal_cluster, patroni_cluster):
        side.reconfigure(
            restapi=dict.fromkeys((*server, "verify_client")), ctl=dict.fromkeys(client)
        )
        side.tls = None
    for side in (regnal_cluster, patroni_cluster):
        wait(
            "no TLS",
            lambda side=side: side.is_healthy() and advertises_scheme(side, "http"),
        )


@pytest.mark.slow
def test_client_verification_matches_patroni(
    mode: str,
    clients: dict[str, ssl.SSLContext],
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
) -> None:
    """REST-37, REST-38: with and without the password."""
    statuses = {}
    for name, context in clients.items():
        regnal_cluster.tls = patroni_cluster.tls = context
        for method, path in REQUESTS:
            for is_operator in (True, False):
                regnal_result, patroni_result = leader_statuses(
                    regnal_cluster,
                    patroni_cluster,
                    method,
                    path,
                    body="{}",
                    as_operator=is_operator,
                )
                assert regnal_result == patroni_result, (
                    name,
                    method,
                    path,
                    is_operator,
                )
                statuses[name, path, is_operator] = regnal_result
    regnal_cluster.tls = patroni_cluster.tls = clients["known"]
    assert statuses["known", "/reload", True] == 202
    assert statuses["known", "/reload", False] == 401
    assert statuses["nobody", "/reload", True] == {
        "none": 202,
        "optional": 403,
        "required": NO_CONNECTION,
    }.get(mode)


@pytest.mark.slow
def test_ctl_presents_its_client_certificate(
    mode: str, regnal_cluster: ProductCluster, patroni_cluster: ProductCluster
) -> None:
    for command in COMMANDS:
        regnal_result, patroni_result = run_both(
            regnal_cluster, patroni_cluster, *command.split()
        )
        assert regnal_result == patroni_result
        assert regnal_result.status == 0


def leader_statuses(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    method: str,
    path: str,
    **more: Any,
) -> tuple[object, object]:
    """Return each leader's response status, or `NO_CONNECTION`."""

    def send_request(side: ProductCluster) -> object:
        try:
            return side.request("a", method, path, **more).status
        except OSError, http.client.HTTPException:  # TLS 1.3 rejects late
            return NO_CONNECTION

    return send_request(regnal_cluster), send_request(patroni_cluster)


def advertises_scheme(side: ProductCluster, scheme: str) -> bool:
    """Return True if every member's `api_url` has this scheme."""
    members = side.request("a", "GET", "/cluster").json()["members"]
    return {one["api_url"].partition(":")[0] for one in members} == {scheme}


def _folder(path: Path) -> Path:
    path.mkdir()
    return path
