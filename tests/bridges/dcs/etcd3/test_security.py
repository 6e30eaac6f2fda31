"""etcd with authentication, and over TLS with certificates on both sides."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from click.testing import CliRunner

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.etcd3 import transport
from regnal.bridges.dcs.interface import (
    DCS,
    DCSDenied,
    DCSUnavailable,
    ReconfigurableDCS,
)
from regnal.cli.certificates import certificates_command
from regnal.runtime.open_dcs import open_dcs, open_reader
from tests.bridges.dcs.background_watch import BackgroundWatch
from tests.bridges.dcs.members import BridgeMember, assert_recovers_with
from tests.pages import blocks_under
from tests.regnal.cli.test_certificates import UnpackedArchive
from tests.servers.certificates import Certificates, make_certificates
from tests.servers.etcd import EtcdCluster, needs_etcd
from tests.waiting import TIMEOUT

pytestmark = [pytest.mark.server, needs_etcd]

TTL = 30.0


class User(NamedTuple):
    name: str
    password: str


LOGIN = ("username", "password")
ROOT = User("root", "secret-of-root")
MEMBER = User("member", "secret-of-member")
GUEST = User("guest", "secret-of-guest")


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EtcdCluster]:
    """A cluster with authentication. MEMBER can write /service/, and GUEST can read it."""
    folder = tmp_path_factory.mktemp("guarded")
    # A token expires after two seconds without use.
    with EtcdCluster(folder, size=1, arguments=("--auth-token-ttl=2",)) as cluster:
        for user in (ROOT, MEMBER, GUEST):
            cluster.post("/auth/user/add", user._asdict())
            cluster.post("/auth/role/add", {"name": user.name})
            grant = {"user": user.name, "role": user.name}
            cluster.post("/auth/user/grant", grant)
        for name, permission_type in (("member", "READWRITE"), ("guest", "READ")):
            permission = {
                "permType": permission_type,
                "key": "L3NlcnZpY2Uv",  # /service/
                "range_end": "L3NlcnZpY2Uw",
            }
            cluster.post("/auth/role/grant", {"name": name, "perm": permission})
        cluster.post("/auth/enable", {})
        yield cluster


def open_client(
    cluster: EtcdCluster, scope: str, user: User | None, **options: str
) -> DCS:
    credentials = {"username": user.name, "password": user.password} if user else {}
    return open_dcs(
        "etcd3",
        {"hosts": cluster.hosts, **credentials, **options},
        namespace="service",
        scope=scope,
        member="ours",
        ttl=TTL,
    )


def deadline_in(seconds: float = TIMEOUT) -> float:
    return boottime() + seconds


def root_token(cluster: EtcdCluster) -> str:
    response = cluster.post("/auth/authenticate", ROOT._asdict())
    return str(response["token"])


def test_everything_works_with_a_password(guarded: EtcdCluster, scope: str) -> None:
    dcs = open_client(guarded, scope, MEMBER)
    dcs.connect(deadline_in())
    with BackgroundWatch(dcs) as watching:
        assert dcs.touch_member("ours", "{}", TTL, deadline_in()).written
        assert dcs.check_servers(TTL).keeps_majority()
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        assert dcs.renew_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")


def test_an_observer_needs_an_account_that_may_read(
    guarded: EtcdCluster, scope: str
) -> None:
    options = {"hosts": guarded.hosts, **dict(zip(LOGIN, GUEST, strict=True))}
    reader = open_reader("etcd3", options, namespace="service", scope=scope)
    with BackgroundWatch(reader) as watching:
        dcs = open_client(guarded, scope, MEMBER)
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")
        assert reader.read(deadline_in()).leader_name == "ours"
        dcs.close()
    with pytest.raises(DCSDenied, match="permission denied"):
        open_client(guarded, scope, GUEST).acquire_leader("guest", TTL, deadline_in())


def test_reload_applies_a_new_password(guarded: EtcdCluster, scope: str) -> None:
    """CFG-12, SEC-07: the member keeps the lock."""
    before, after = User("changing", "former"), User("changing", "present")
    root = root_token(guarded)
    guarded.post("/auth/user/add", before._asdict(), root)
    guarded.post("/auth/user/grant", {"user": before.name, "role": "member"}, root)
    dcs = open_client(guarded, scope, before)
    assert isinstance(dcs, ReconfigurableDCS)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted

    guarded.post("/auth/user/changepw", after._asdict(), root_token(guarded))
    with pytest.raises(DCSDenied):
        dcs.renew_leader("ours", TTL, deadline_in())
    dcs.reconfigure({"hosts": guarded.hosts, **dict(zip(LOGIN, after, strict=True))})
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted

    third = User("changing", "third")
    guarded.post("/auth/user/changepw", third._asdict(), root_token(guarded))
    member = BridgeMember("ours", dcs)
    assert_recovers_with(
        member, {"hosts": guarded.hosts, **dict(zip(LOGIN, third, strict=True))}
    )
    member.bridge.stop()


def test_wrong_password_is_rejected_immediately(
    guarded: EtcdCluster, scope: str
) -> None:
    """DCS-ETCD3-04: this is the only DCS error that stops the daemon at startup."""
    dcs = open_client(guarded, scope, User("member", "wrong"))
    started_at = boottime()
    with pytest.raises(DCSDenied, match="invalid user ID or password") as raised:
        dcs.connect(deadline_in(30.0))
    assert boottime() - started_at < 5.0
    assert "wrong" not in str(raised.value)
    dcs.close()


def test_missing_password_is_rejected_immediately(
    guarded: EtcdCluster, scope: str
) -> None:
    dcs = open_client(guarded, scope, None)
    with pytest.raises(DCSDenied, match="set username and password"):
        dcs.connect(deadline_in(30.0))
    dcs.close()


def test_keys_outside_the_permitted_prefix_are_denied(guarded: EtcdCluster) -> None:
    dcs = open_dcs(
        "etcd3",
        {"hosts": guarded.hosts, "username": "member", "password": MEMBER.password},
        namespace="foreign",
        scope="demo",
        member="ours",
        ttl=TTL,
    )
    with pytest.raises(DCSDenied, match="permission denied"):
        dcs.read(deadline_in(30.0))
    with pytest.raises(DCSDenied, match="permission denied"):
        dcs.watch(lambda view: None)
    dcs.close()


def test_password_is_ignored_if_authentication_is_disabled(
    etcd: EtcdCluster, scope: str
) -> None:
    dcs = open_client(etcd, scope, MEMBER)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    dcs.close()


def test_invalidated_token_is_renewed(guarded: EtcdCluster, scope: str) -> None:
    """P-DCS-04: a restart of etcd invalidates all tokens."""
    dcs = open_client(guarded, scope, MEMBER)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    (server,) = guarded.servers
    server.kill()
    guarded.start(server)
    guarded.wait_until_ready()
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted
    dcs.close()


def test_token_is_renewed_after_a_change_of_users(
    guarded: EtcdCluster, scope: str
) -> None:
    """P-DCS-04: etcd then rejects the token with `revision of auth store is old`."""
    dcs = open_client(guarded, scope, MEMBER)
    assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
    token = root_token(guarded)
    guarded.post("/auth/user/add", {"name": f"new-{scope}", "password": "x"}, token)
    assert dcs.touch_member("ours", "{}", TTL, deadline_in()).written
    assert dcs.renew_leader("ours", TTL, deadline_in()).granted
    dcs.close()


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module")
def encrypted(
    tmp_path_factory: pytest.TempPathFactory, certificates: Certificates
) -> Iterator[EtcdCluster]:
    files = (certificates.ca, *certificates.server)
    folder = tmp_path_factory.mktemp("encrypted")
    with EtcdCluster(folder, size=1, tls=files) as cluster:
        yield cluster


def test_everything_works_over_tls(
    encrypted: EtcdCluster, certificates: Certificates, scope: str
) -> None:
    dcs = open_client(
        encrypted,
        scope,
        None,
        protocol="https",
        cacert=str(certificates.ca),
        cert=str(certificates.client[0]),
        key=str(certificates.client[1]),
    )
    dcs.connect(deadline_in(10.0))
    with BackgroundWatch(dcs) as watching:
        assert dcs.touch_member("ours", "{}", TTL, deadline_in()).written
        assert dcs.check_servers(TTL).keeps_majority()
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")
        dcs.release_leader("ours", None, deadline_in())
        watching.clear()
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")


def test_server_certificate_from_another_ca_is_not_trusted(
    encrypted: EtcdCluster, certificates: Certificates, scope: str
) -> None:
    dcs = open_client(
        encrypted,
        scope,
        None,
        protocol="https",
        cert=str(certificates.client[0]),
        key=str(certificates.client[1]),
    )
    with pytest.raises(DCSUnavailable, match="certificate verify failed"):
        dcs.connect(deadline_in(2.0))
    dcs.close()


def test_connection_fails_without_a_client_certificate(
    encrypted: EtcdCluster, certificates: Certificates, scope: str
) -> None:
    ca = str(certificates.ca)
    dcs = open_client(encrypted, scope, None, protocol="https", cacert=ca)
    with pytest.raises(DCSUnavailable):
        dcs.connect(deadline_in(1.0))
    dcs.close()


def test_renewed_certificate_is_used_for_the_next_connection(
    encrypted: EtcdCluster, certificates: Certificates, scope: str, tmp_path: Path
) -> None:
    """WAIT-06: this needs no reload and also applies to the watch."""
    foreign = make_certificates(tmp_path)
    dcs = open_client(
        encrypted,
        scope,
        None,
        protocol="https",
        cacert=str(certificates.ca),
        cert=str(foreign.client[0]),
        key=str(foreign.client[1]),
    )
    with pytest.raises(DCSUnavailable):
        dcs.connect(deadline_in(1.0))
    for file in certificates.client:
        shutil.copy(file, tmp_path)
    with BackgroundWatch(dcs) as watching:
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        watching.until(lambda view: view.leader_name == "ours")


def test_rejected_login_is_not_repeated_at_once(guarded, scope, monkeypatch) -> None:
    urls, send = [], transport.send

    def recording(web, method, url, *arguments):
        urls.append(url)
        return send(web, method, url, *arguments)

    monkeypatch.setattr(transport, "send", recording)
    monkeypatch.setattr(transport, "LOGIN_INTERVAL", 60.0)
    dcs = open_client(guarded, scope, User("member", "wrong"))
    for _ in range(5):
        with pytest.raises(DCSDenied, match="invalid user ID or password"):
            dcs.connect(deadline_in())
    dcs.close()
    assert sum(url.endswith("/authenticate") for url in urls) == 1


def enable_authentication(dcs) -> None:
    for path, request in (
        ("/auth/user/add", ROOT._asdict()),
        ("/auth/user/grant", {"user": "root", "role": "root"}),
        ("/auth/enable", {}),
    ):
        dcs._client.call(path, request, deadline_in())


def test_member_with_a_certificate_logs_in_once_authentication_is_enabled(
    tmp_path: Path, scope: str
) -> None:
    """DCS-ETCD3-04: etcd then denies a request instead of asking for a token."""
    certificates = make_certificates(tmp_path, with_common_name=False)
    files = (certificates.ca, *certificates.server)
    with EtcdCluster(tmp_path, size=1, tls=files) as cluster:
        cert, key = map(str, certificates.client)
        tls = {"cacert": str(certificates.ca), "cert": cert, "key": key}
        dcs = open_client(cluster, scope, ROOT, protocol="https", **tls)
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        enable_authentication(dcs)
        assert dcs.renew_leader("ours", TTL, deadline_in()).granted
        dcs.close()


def test_certificate_that_the_manual_creates_works_with_accounts(
    tmp_path: Path, scope: str
) -> None:
    directory = tmp_path / "certificates"
    arguments = ["--directory", str(directory), "pg1=127.0.0.1"]
    assert CliRunner().invoke(certificates_command, arguments).exit_code == 0
    script = blocks_under("stores.md", "Enable etcd authentication")[0]
    script = script.replace("/root/certificates", str(directory))
    subprocess.run(["sh", "-ec", script], check=True, capture_output=True)
    archive = UnpackedArchive(directory, "pg1").path
    ca, server = directory / "authority.crt", archive / "tls" / "etcd.pem"
    tls = {"cacert": ca, "cert": "etcd-client.crt", "key": "etcd-client.key"}
    tls = {name: str(directory / file) for name, file in tls.items()}
    with EtcdCluster(tmp_path, size=1, tls=(ca, server, server)) as cluster:
        dcs = open_client(cluster, scope, ROOT, protocol="https", **tls)
        assert dcs.acquire_leader("ours", TTL, deadline_in()).granted
        enable_authentication(dcs)
        assert dcs.renew_leader("ours", TTL, deadline_in()).granted
        dcs.close()
