"""Tests for ZooKeeper authentication: certificates, credentials and ACLs."""

import logging
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)
from kazoo.client import KazooClient
from kazoo.exceptions import NoAuthError
from kazoo.security import make_acl, make_digest_acl

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSUnavailable,
    ReconfigurableDCS,
    TakeoverDCS,
)
from regnal.messages.cluster import LeaderStatus
from regnal.runtime.open_dcs import open_dcs
from tests.servers.certificates import Certificates, make_certificates
from tests.servers.ports import free_port
from tests.servers.zookeeper import ZooKeeperEnsemble, needs_zookeeper
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_zookeeper]

TTL = 30.0

NETTY = ":".join(
    f"/usr/share/java/netty-{part}.jar"
    for part in ("buffer", "codec", "common", "handler", "resolver", "transport")
)
"""The libraries that ZooKeeper needs for TLS. Debian's class path omits some of them.
"""


AUTH = "org.apache.zookeeper.server.auth"

LOGINS = f"""
Server {{
    {AUTH}.DigestLoginModule required
    user_me="secret" user_new="secret";
}};
"""
"""The accounts that can log in with SASL."""


class SecuredEnsemble(NamedTuple):
    ensemble: ZooKeeperEnsemble
    certificates: Certificates
    secure_host: str


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredEnsemble]:
    folder = tmp_path_factory.mktemp("guarded")
    certificates = make_certificates(folder)
    certificate, key = certificates.server
    (folder / "store.pem").write_bytes(key.read_bytes() + certificate.read_bytes())
    port = free_port()
    options = (
        f"secureClientPort={port}",
        "secureClientPortAddress=127.0.0.1",
        f"ssl.keyStore.location={folder / 'store.pem'}",
        f"ssl.trustStore.location={certificates.ca}",
        "ssl.trustStore.type=PEM",
    )
    logins = folder / "logins"
    logins.write_text(LOGINS)
    properties = (
        f"-Djava.security.auth.login.config={logins}",
        f"-Dzookeeper.authProvider.1={AUTH}.SASLAuthenticationProvider",
        "-Dzookeeper.fips-mode=false",  # which otherwise forbids DIGEST-MD5
        f"-Xbootclasspath/a:{NETTY}",
        "-Dzookeeper.serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
    )
    with ZooKeeperEnsemble(folder, options=options, properties=properties) as ensemble:
        yield SecuredEnsemble(ensemble, certificates, f"127.0.0.1:{port}")


@pytest.fixture
def operator(guarded: SecuredEnsemble) -> Iterator[KazooClient]:
    """A client with a password and without a certificate."""
    client = KazooClient(guarded.ensemble.hosts[0], auth_data=[("digest", "me:secret")])
    client.start()
    yield client
    client.stop()
    client.close()


def deadline_in() -> float:
    return boottime() + TIMEOUT


def open_dcs_in(namespace: str, **options: Any) -> DCS:
    return open_dcs(
        "zookeeper", options, namespace=namespace, scope="demo", member="pg1", ttl=TTL
    )


def test_certificate_acl_protects_keys_from_other_clients(
    guarded: SecuredEnsemble, operator: KazooClient
) -> None:
    cert, key = guarded.certificates.client
    dcs = open_dcs_in(
        "certified",
        hosts=[guarded.secure_host],
        use_ssl=True,
        cacert=str(guarded.certificates.ca),
        cert=str(cert),
        key=str(key),
        set_acls={"CN=client": ["ALL"]},
    )
    assert dcs.write_config("{}", "absent", deadline_in()).written
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    assert dcs.read(deadline_in()).leader_name == "pg1"
    with pytest.raises(NoAuthError):
        operator.get("/certified/demo/config")
    dcs.close()


def test_account_needs_no_permission_outside_the_cluster_prefix(tmp_path: Path) -> None:
    """The root and the namespace are closed, and the keys belong to a digest account."""
    ours = make_digest_acl("db", "secret", all=True)
    closed = [make_digest_acl("admin", "admin", all=True)]
    with ZooKeeperEnsemble(tmp_path) as ensemble:
        admin = KazooClient(ensemble.hosts[0], auth_data=[("digest", "admin:admin")])
        admin.start(TIMEOUT)
        admin.create("/service", acl=closed)
        admin.create("/service/demo", acl=[ours])
        admin.set_acls("/", closed)
        dcs = open_dcs_in(
            "service",
            hosts=ensemble.hosts,
            auth_data={"digest": "db:secret"},
            set_acls={f"digest:{ours.id.id}": ["ALL"]},
        )
        dcs.connect(deadline_in())
        assert dcs.touch_member("pg1", "{}", TTL, deadline_in()).written
        assert dcs.write_status(LeaderStatus(optime=1), True, deadline_in()).written
        assert not dcs.renew_leader("pg1", TTL, deadline_in()).granted
        assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
        assert dcs.renew_leader("pg1", TTL, deadline_in()).granted
        assert dcs.read(deadline_in(), consistent=True).leader_name == "pg1"
        with pytest.raises(NoAuthError):
            admin.get("/service/demo/leader")
        dcs.delete_cluster(deadline_in())
        assert dcs.read(deadline_in()).members == ()
        dcs.close()
        admin.stop()
        admin.close()


def test_debug_log_contains_neither_cluster_key_nor_credentials(
    guarded: SecuredEnsemble, caplog: pytest.LogCaptureFixture
) -> None:
    key = "a1" * 32
    with caplog.at_level(logging.DEBUG):
        dcs = open_dcs_in(
            "logged", hosts=guarded.ensemble.hosts, auth_data={"digest": "me:secret"}
        )
        assert isinstance(dcs, TakeoverDCS)
        assert dcs.share_cluster_key(key, deadline_in()) == key
        assert dcs.read(deadline_in()).cluster_key_fingerprint is not None
        dcs.close()
    assert "/logged/demo/cluster_key" in caplog.text
    assert key not in caplog.text
    assert "me:secret" not in caplog.text


def test_renewed_certificate_is_used_for_the_next_connection(
    guarded: SecuredEnsemble, tmp_path: Path
) -> None:
    foreign = make_certificates(tmp_path)
    dcs = open_dcs_in(
        "renewed",
        hosts=[guarded.secure_host],
        use_ssl=True,
        cacert=str(guarded.certificates.ca),
        cert=str(foreign.client[0]),
        key=str(foreign.client[1]),
    )
    with pytest.raises(DCSUnavailable):
        dcs.connect(boottime() + 2.0)
    for file in guarded.certificates.client:
        shutil.copy(file, tmp_path)
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    dcs.close()


def test_acl_admits_only_clients_with_credentials(
    guarded: SecuredEnsemble, operator: KazooClient
) -> None:
    acl = [make_digest_acl("me", "secret", all=True)]
    operator.create("/known", acl=acl)
    hosts = guarded.ensemble.hosts
    anonymous = open_dcs_in("known", hosts=hosts)
    with pytest.raises(DCSDenied, match="access lists"):
        anonymous.write_config("{}", "absent", deadline_in())
    anonymous.close()
    authenticated = open_dcs_in("known", hosts=hosts, auth_data={"digest": "me:secret"})
    assert authenticated.write_config("{}", "absent", deadline_in()).written
    authenticated.close()


@pytest.mark.parametrize("scheme", ["digest", "sasl"])
def test_new_credentials_apply_without_a_new_session(
    guarded: SecuredEnsemble, operator: KazooClient, scheme: str
) -> None:
    """CFG-12, SEC-07: the member keeps the lock."""
    hosts = guarded.ensemble.hosts
    dcs = open_dcs_in(scheme, hosts=hosts, auth_data={scheme: "me:secret"})
    assert isinstance(dcs, ReconfigurableDCS)
    assert dcs.write_config("{}", None, deadline_in()).written
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    new = {
        "digest": make_digest_acl("new", "secret", all=True),
        "sasl": make_acl("sasl", "new", all=True),
    }
    for key in ("config", "leader"):
        operator.set_acls(f"/{scheme}/demo/{key}", [new[scheme]])
    with pytest.raises(DCSDenied):
        dcs.write_config('{"ttl": 30}', None, deadline_in())

    dcs.reconfigure({"hosts": hosts, "auth_data": {scheme: "new:secret"}})
    assert dcs.write_config('{"ttl": 30}', None, deadline_in()).written
    assert dcs.renew_leader("pg1", TTL, deadline_in()).granted
    dcs.close()


def test_password_of_the_private_key_can_change(
    guarded: SecuredEnsemble, tmp_path: Path
) -> None:
    cert, key = guarded.certificates.client
    encrypted_key = tmp_path / "sealed.key"

    def options(password: str) -> dict[str, Any]:
        loaded = load_pem_private_key(key.read_bytes(), None)
        encrypted_key.write_bytes(
            loaded.private_bytes(
                Encoding.PEM,
                PrivateFormat.PKCS8,
                BestAvailableEncryption(password.encode()),
            )
        )
        return {
            "hosts": [guarded.secure_host],
            "use_ssl": True,
            "cacert": str(guarded.certificates.ca),
            "cert": str(cert),
            "key": str(encrypted_key),
            "key_password": password,
        }

    dcs = open_dcs_in("sealed", **options("first"))
    assert isinstance(dcs, ReconfigurableDCS)
    assert dcs.acquire_leader("pg1", TTL, deadline_in()).granted
    dcs.reconfigure(options("second"))
    assert dcs.renew_leader("pg1", TTL, deadline_in()).granted
    assert dcs.touch_member("pg1", "{}", TTL, deadline_in()).written  # a new connection
    dcs.close()
