"""`regnal certificates` (SEC-08). tests/manual also runs it as part of docs/start.md."""

import contextlib
import shutil
import ssl
import tarfile
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from regnal.cli.certificates import certificates_command

pytestmark = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="openssl is not installed"
)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    return tmp_path / "certificates"


def run(directory: Path, *arguments: str) -> Result:
    options = ["--directory", str(directory), *arguments]
    return CliRunner().invoke(certificates_command, options)


def contents(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.glob("*")}


class UnpackedArchive:
    """The unpacked certificate archive of one host."""

    def __init__(self, directory: Path, host: str) -> None:
        self.path = directory.parent / host
        with tarfile.open(directory / f"{host}.tar") as tar:
            for entry in tar:
                if entry.isfile():
                    file = self.path / entry.name
                    file.parent.mkdir(parents=True, exist_ok=True)
                    content = tar.extractfile(entry)
                    assert content is not None
                    file.write_bytes(content.read())

    def context(self, purpose: ssl.Purpose) -> ssl.SSLContext:
        """Return a context with the strictest verification that any Python version
        uses.
        """
        ca_file = self.path / "tls" / "authority.crt"
        context = ssl.create_default_context(purpose, cafile=ca_file)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(self.path / "tls" / "host.pem")
        return context


def handshake(server: UnpackedArchive, client: UnpackedArchive, name: str) -> None:
    """Perform a mutual TLS handshake that checks `name`. Raises ssl.SSLError on
    failure.
    """
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    server_context = server.context(ssl.Purpose.CLIENT_AUTH)
    client_context = client.context(ssl.Purpose.SERVER_AUTH)
    sides = [
        client_context.wrap_bio(to_client, to_server, server_hostname=name),
        server_context.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(4):
        for side in sides:
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
    assert all(side.getpeercert() for side in sides)


def test_hosts_with_the_same_ca_authenticate_each_other(directory: Path) -> None:
    result = run(directory, "pg1=10.0.0.11,pg1.example.com", "pg2=fe80::2")
    assert result.exit_code == 0, result.output
    pg1, pg2 = UnpackedArchive(directory, "pg1"), UnpackedArchive(directory, "pg2")
    for name in ("pg1", "10.0.0.11", "pg1.example.com", "localhost", "127.0.0.1"):
        handshake(pg1, pg2, name)
    handshake(pg2, pg1, "fe80::2")
    with pytest.raises(ssl.SSLError, match="IP address mismatch"):
        handshake(pg2, pg1, "10.0.0.11")


def test_host_with_another_ca_is_rejected(directory: Path) -> None:
    other = directory.parent / "other" / "certificates"
    assert run(directory, "pg1").exit_code == run(other, "pg1").exit_code == 0
    with pytest.raises(ssl.SSLError, match="verify failed"):
        handshake(
            UnpackedArchive(directory, "pg1"), UnpackedArchive(other, "pg1"), "pg1"
        )


def test_each_key_is_readable_only_by_its_service(directory: Path) -> None:
    """SEC-08: when root unpacks the archive, tar sets the owners and modes."""
    run(directory, "pg1")
    with tarfile.open(directory / "pg1.tar") as tar:
        found = {entry.name: (entry.uname, entry.mode) for entry in tar}
    assert found == {
        "tls": ("root", 0o755),
        "tls/authority.crt": ("root", 0o644),
        "tls/host.pem": ("postgres", 0o600),
        "tls/etcd.pem": ("etcd", 0o600),
    }
    modes = {path.name: path.stat().st_mode & 0o777 for path in directory.iterdir()}
    assert modes == {"authority.key": 0o600, "authority.crt": 0o644, "pg1.tar": 0o600}


def test_renewed_certificates_keep_their_names_and_ca(
    directory: Path,
) -> None:
    run(directory, "pg1=10.0.0.11", "pg2=10.0.0.12,fe80::2")
    pg1, before = UnpackedArchive(directory, "pg1"), contents(directory)
    renewal = run(directory, "--renew", "pg2")
    assert renewal.exit_code == 0
    assert "fe80::2" in renewal.output
    assert "0:0:0" not in renewal.output
    changed = contents(directory).items() - before.items()
    assert [name for name, _ in changed] == ["pg2.tar"]
    for name in ("pg2", "10.0.0.12", "fe80::2"):
        handshake(UnpackedArchive(directory, "pg2"), pg1, name)
    assert run(directory, "--renew").exit_code == 0
    assert contents(directory)["pg1.tar"] != before["pg1.tar"]


def test_renewal_changes_an_address(directory):
    run(directory, "pg1=10.0.0.11", "pg2=10.0.0.12")
    renewal = run(directory, "--renew", "pg1=10.0.0.21")
    assert "pg1.tar: for pg1, 10.0.0.21; until" in renewal.output
    handshake(
        UnpackedArchive(directory, "pg1"),
        UnpackedArchive(directory, "pg2"),
        "10.0.0.21",
    )


@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["pg3", "pg1=10.0.0.11"], "`--renew pg1` replaces it"),
        (["--renew", "pg3"], "pg3.tar"),
        (["--renew", "pg3=10.0.0.13"], "pg3.tar"),
        (["pg3=10.0.0.13:2379"], "without a port"),
        (["pg3", "pg3"], "more than once"),
        (["../pg3"], "neither a host name nor an IP address"),
        (["pg3=10.0.0.13\nCN=x"], "neither"),
        ([], "Specify at least one host"),
    ],
)
def test_invalid_arguments_change_nothing(
    directory: Path, words: list[str], reason: str
) -> None:
    run(directory, "pg1=10.0.0.11")
    before = contents(directory)
    result = run(directory, *words)
    assert result.exit_code != 0
    assert reason in result.output
    assert contents(directory) == before


def test_ca_with_a_missing_key_is_not_replaced(directory: Path) -> None:
    run(directory, "pg1")
    (directory / "authority.key").unlink()
    before = contents(directory)
    for words in (["pg2"], ["--renew"]):
        result = run(directory, *words)
        assert "restore it from your backup" in result.output
    assert contents(directory) == before
