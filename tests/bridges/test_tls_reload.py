"""Tests for TLS contexts whose certificate files are renewed on disk."""

import shutil
import ssl
from pathlib import Path

import pytest

from regnal.bridges.dcs.http.client import TlsFiles
from regnal.bridges.dcs.interface import DCSMisconfigured
from tests.servers.certificates import Certificates, make_certificates


def presented_certificate(client: ssl.SSLContext, certificates: Certificates) -> bytes:
    """Perform a handshake and return the client certificate that the server receives."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificates.server)
    context.load_verify_locations(certificates.ca)
    context.verify_mode = ssl.CERT_REQUIRED
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_side = client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    server_side = context.wrap_bio(to_server, to_client, server_side=True)
    for side in (client_side, server_side, client_side, server_side):
        try:
            side.do_handshake()
        except ssl.SSLWantReadError:
            continue
    return server_side.getpeercert(binary_form=True) or b""


def make_certificates_in(folder: Path) -> Certificates:
    folder.mkdir()
    return make_certificates(folder)


def read_der(certificate: Path) -> bytes:
    return ssl.PEM_cert_to_DER_cert(certificate.read_text())


def test_next_connection_uses_the_current_certificate_files(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """WAIT-06: this includes a new CA. While certificate and key do not match, the
    previous pair is used.
    """
    first, second = (
        make_certificates_in(tmp_path / "first"),
        make_certificates_in(tmp_path / "second"),
    )
    used = tmp_path / "used"
    shutil.copytree(tmp_path / "first", used)
    files = [str(used / name) for name in ("authority.crt", "client.crt", "client.key")]
    context = TlsFiles(*files).context("etcd3")
    assert presented_certificate(context, first) == read_der(first.client[0])

    shutil.copy(second.client[0], used)
    assert presented_certificate(context, first) == read_der(first.client[0])
    assert "keeping the previous ones: etcd3.cert, etcd3.key: " in caplog.text
    shutil.copy(second.client[1], used)
    shutil.copy(second.ca, used)
    assert presented_certificate(context, second) == read_der(second.client[0])
    with pytest.raises(ssl.SSLCertVerificationError):
        presented_certificate(context, first)


def test_initially_unusable_files_are_rejected_with_their_option_names(
    tmp_path: Path,
) -> None:
    certificates = make_certificates_in(tmp_path / "any")
    with pytest.raises(DCSMisconfigured, match=r"^etcd3\.cert, etcd3\.key: "):
        TlsFiles(cert=str(certificates.ca)).context("etcd3")
