"""Tests for the REST API with TLS: server and client certificates, and their renewal."""

import asyncio
import contextlib
import logging
import socket
import ssl
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from regnal.bridges.http import server
from regnal.bridges.http.member_client import MemberClient, MemberRequestFailed
from regnal.bridges.http.options import RestOptions, ServerCertificate, UnusableOptions
from regnal.bridges.tls_client import create_client_context
from tests.bridges.http.api_harness import (
    CLIENT,
    PLAIN,
    RunningApi,
    primary,
    read_response,
    respond_with,
    serving,
)
from tests.servers.certificates import CertificateAuthority, create_ca
from tests.waiting import FOREVER, TIMEOUT, wait_for


@pytest.fixture
def signer(tmp_path: Path) -> CertificateAuthority:
    return create_ca(tmp_path)


def with_tls(signer: CertificateAuthority, **fields: Any) -> RestOptions:
    certfile, keyfile = signer.issue("pg1")
    return replace(PLAIN, tls=certificate(certfile, keyfile, **fields))


def certificate(
    certfile: Path, keyfile: Path | None, **fields: Any
) -> ServerCertificate:
    return ServerCertificate(
        **{
            "certfile": certfile,
            "keyfile": keyfile,
            "keyfile_password": None,
            "cafile": None,
            "ciphers": None,
            "verify_client": "none",
            **fields,
        }
    )


def client_context(signer: CertificateAuthority) -> ssl.SSLContext:
    return create_client_context(str(signer.certificate))


@contextlib.contextmanager
def serving_tls(
    signer: CertificateAuthority, options: RestOptions, client: str | None = None
) -> Iterator[RunningApi]:
    """Run the API with TLS. `client` is the name in the client certificate, if any."""
    with serving(options, responder=respond_with(200, "done")) as running:
        running.tls = client_context(signer)
        if client is not None:
            running.tls.load_cert_chain(*signer.issue(client))
        running.publish(primary())
        yield running


def presented_certificate(api: RunningApi) -> bytes:
    """Return the certificate that the listener currently presents."""
    assert api.tls is not None
    with (
        socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as plain,
        api.tls.wrap_socket(plain, server_hostname="127.0.0.1") as client,
    ):
        der = client.getpeercert(binary_form=True)
    assert der is not None
    return der


def test_api_serves_tls(signer: CertificateAuthority) -> None:
    options = replace(with_tls(signer), https_extra_headers={"X-Secure": "yes"})
    with serving_tls(signer, options) as api:
        reply = api.request("GET", "/primary")
        assert reply.status == 200
        assert reply.headers["x-secure"] == "yes"
        assert api.request("OPTIONS", "/primary").status == 200
        assert api.request("POST", "/reload").text == "done"


def test_old_protocols_are_off(signer: CertificateAuthority) -> None:
    with serving_tls(signer, with_tls(signer)) as api:
        assert api.tls is not None
        with pytest.warns(DeprecationWarning, match="TLSv1"):
            api.tls.minimum_version = ssl.TLSVersion.TLSv1
        with pytest.warns(DeprecationWarning, match="TLSv1"):
            api.tls.maximum_version = ssl.TLSVersion.TLSv1_1
        with pytest.raises(ssl.SSLError):
            api.request("GET", "/primary")


def test_the_key_may_be_in_the_certificates_file_and_encrypted(
    signer: CertificateAuthority,
) -> None:
    certfile, keyfile = signer.issue("pg1", password="open")
    both = signer.directory / "both.pem"
    both.write_bytes(certfile.read_bytes() + keyfile.read_bytes())
    tls = certificate(both, None, keyfile_password="open")
    with serving_tls(signer, replace(PLAIN, tls=tls)) as api:
        assert api.status("/primary") == 200


def test_ciphers_are_restricted(signer: CertificateAuthority) -> None:
    options = with_tls(signer, ciphers="ECDHE-ECDSA-AES256-GCM-SHA384")
    with serving_tls(signer, options) as api:
        assert api.tls is not None
        api.tls.maximum_version = ssl.TLSVersion.TLSv1_2
        assert api.status("/primary") == 200
        api.tls.set_ciphers("ECDHE-ECDSA-AES128-GCM-SHA256")
        with pytest.raises(ssl.SSLError):
            api.status("/primary")


@pytest.mark.parametrize(
    ("fields", "option"),
    [
        ({"keyfile_password": "wrong"}, "keyfile"),
        ({"keyfile_password": None}, "keyfile"),
        ({"certfile": Path("/nonexistent")}, "certfile"),
        ({"ciphers": "NO-SUCH-CIPHER"}, "ciphers"),
        ({"cafile": Path("/nonexistent")}, "cafile"),
    ],
)
def test_unusable_tls_option_is_named_in_the_error(
    signer: CertificateAuthority, fields: dict[str, Any], option: str
) -> None:
    """REST-33, invariant 8: there is no password prompt on the terminal."""
    certfile, keyfile = signer.issue("pg1", password="open")
    given = {"certfile": certfile, "keyfile": keyfile, "keyfile_password": "open"}
    tls = certificate(**{**given, **fields})
    with (
        pytest.raises(UnusableOptions, match=rf"restapi\..*{option}") as raised,
        serving(replace(PLAIN, tls=tls)),
    ):
        pass
    assert "open" not in str(raised.value).replace("OpenSSL", "").split("(")[0]


@pytest.mark.parametrize(
    ("verify", "client", "get", "post"),
    [
        ("none", None, 200, 200),
        ("optional", None, 200, 403),
        ("optional", "ctl", 200, 200),
        ("required", "ctl", 200, 200),
    ],
)
def test_verify_client_controls_access(
    signer: CertificateAuthority, verify: str, client: str | None, get: int, post: int
) -> None:
    options = with_tls(signer, verify_client=verify, cafile=signer.certificate)
    with serving_tls(signer, options, client) as api:
        assert api.status("/primary") == get
        reply = api.request("POST", "/reload")
        assert reply.status == post
        if post == 403:
            assert reply.text == "client certificate required"


def test_connection_fails_without_a_required_client_certificate(
    signer: CertificateAuthority,
) -> None:
    options = with_tls(signer, verify_client="required", cafile=signer.certificate)
    with (
        serving_tls(signer, options) as api,
        pytest.raises((ssl.SSLError, ConnectionError)),
    ):
        api.status("/primary")


def test_client_certificate_from_another_ca_is_rejected(
    signer: CertificateAuthority, tmp_path: Path
) -> None:
    options = with_tls(signer, verify_client="optional", cafile=signer.certificate)
    other = create_ca(tmp_path, "other")
    with serving_tls(signer, options) as api:
        assert api.tls is not None
        api.tls.load_cert_chain(*other.issue("stranger"))
        with pytest.raises((ssl.SSLError, ConnectionError)):
            api.request("POST", "/reload")


def test_a_certificate_that_changed_on_disk_is_used_after_a_reload(
    signer: CertificateAuthority,
) -> None:
    """REST-36, P-REST-16: existing connections continue with the old certificate."""
    options = with_tls(signer)
    with serving_tls(signer, options) as api:
        before = presented_certificate(api)
        with contextlib.closing(api.connect()) as kept:
            kept.request("GET", "/primary")
            assert read_response(kept).status == 200
            signer.issue("pg1")
            assert presented_certificate(api) == before
            api.bridge.reconfigure(options, CLIENT)
            assert presented_certificate(api) != before
            kept.request("GET", "/primary")
            assert read_response(kept).status == 200


@pytest.mark.heavy
def test_a_renewed_certificate_is_used_without_a_reload(
    signer: CertificateAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """REST-36: an invalid certificate file is ignored."""
    monkeypatch.setattr(server, "CERTIFICATE_CHECK_INTERVAL", 0.02)
    options = with_tls(signer)
    assert options.tls is not None
    with serving_tls(signer, options) as api:
        before = presented_certificate(api)
        options.tls.certfile.write_text("half of it")
        assert presented_certificate(api) == before
        signer.issue("pg1")
        wait_for("the new certificate", lambda: presented_certificate(api) != before)


def test_renewed_client_certificate_is_presented_to_other_members(
    signer: CertificateAuthority, tmp_path: Path
) -> None:
    (tmp_path / "old").mkdir()
    certfile, keyfile = create_ca(tmp_path / "old").issue("member")
    options = with_tls(signer, cafile=signer.certificate, verify_client="required")
    with serving(options) as api:
        url = f"https://127.0.0.1:{api.port}/liveness"
        client_options = replace(CLIENT, certfile=certfile, keyfile=keyfile)
        caller = MemberClient(replace(client_options, cacert=signer.certificate))
        with pytest.raises(MemberRequestFailed):
            asyncio.run(caller.call("GET", url, TIMEOUT))
        for old, new in zip((certfile, keyfile), signer.issue("member"), strict=True):
            old.write_bytes(new.read_bytes())
        assert asyncio.run(caller.call("GET", url, TIMEOUT)).status == 200


def test_a_missing_client_certificate_fails_only_requests_until_it_appears(
    signer: CertificateAuthority, tmp_path: Path
) -> None:
    certfile, keyfile = tmp_path / "late.pem", tmp_path / "late.key"
    client = replace(
        CLIENT, certfile=certfile, keyfile=keyfile, cacert=signer.certificate
    )
    with serving(with_tls(signer), client=client) as api:
        url = f"https://127.0.0.1:{api.port}/liveness"
        caller = MemberClient(client, must_load=False)
        with pytest.raises(MemberRequestFailed, match=r"ctl\.certfile"):
            asyncio.run(caller.call("GET", url, TIMEOUT))
        for file, issued in zip((certfile, keyfile), signer.issue("m"), strict=True):
            file.write_bytes(issued.read_bytes())
        assert asyncio.run(caller.call("GET", url, TIMEOUT)).status == 200


@pytest.mark.slow
def test_no_client_is_dropped_during_a_certificate_change(
    signer: CertificateAuthority,
) -> None:
    """P-REST-16: the new listener serves the clients in the kernel's accept queue."""
    options = with_tls(signer)
    with serving_tls(signer, options) as api:
        for _ in range(20):
            waiting = [
                socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
                for _ in range(5)
            ]
            signer.issue("pg1")
            api.bridge.reconfigure(options, CLIENT)
            assert api.tls is not None
            for plain in waiting:
                with api.tls.wrap_socket(plain, server_hostname="127.0.0.1") as client:
                    client.sendall(b"GET /primary HTTP/1.0\r\n\r\n")
                    assert client.recv(12) == b"HTTP/1.1 200"


def test_reload_changes_the_handshake_timeout(signer: CertificateAuthority) -> None:
    options = replace(
        with_tls(signer), handshake_timeout=FOREVER, request_timeout=FOREVER
    )
    with serving_tls(signer, options) as api:
        api.bridge.reconfigure(replace(options, handshake_timeout=0.2), CLIENT)
        with (
            socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as silent,
            contextlib.suppress(ConnectionResetError),
        ):
            assert silent.recv(1) == b""


def test_without_a_change_the_listener_stays(signer: CertificateAuthority) -> None:
    options = with_tls(signer)
    with serving_tls(signer, options) as api:
        before = api.bridge._server._servers
        api.bridge.reconfigure(options, CLIENT)
        assert api.bridge._server._servers is before


def test_a_broken_certificate_leaves_the_old_one(
    signer: CertificateAuthority, caplog: pytest.LogCaptureFixture
) -> None:
    """Invariant 8: the previous listener keeps running."""
    options = with_tls(signer)
    assert options.tls is not None
    with serving_tls(signer, options) as api:
        before = presented_certificate(api)
        options.tls.certfile.write_text("not yet written completely")
        api.bridge.reconfigure(options, CLIENT)
        assert "restapi.certfile" in caplog.text
        assert presented_certificate(api) == before
        signer.issue("pg1")
        api.bridge.reconfigure(options, CLIENT)
        assert presented_certificate(api) != before


def test_reload_can_disable_and_enable_tls(signer: CertificateAuthority) -> None:
    """REST-36: the port stays the same."""
    secure = with_tls(signer)
    with serving(secure) as api:
        api.publish(primary())
        api.bridge.reconfigure(replace(secure, tls=None), CLIENT)
        assert api.status("/primary") == 200
        api.bridge.reconfigure(secure, CLIENT)
        api.tls = client_context(signer)
        assert api.status("/primary") == 200


def test_stalled_handshake_does_not_block_other_clients(
    signer: CertificateAuthority,
) -> None:
    """REST-34: the handshake is not in the accept loop."""
    with serving_tls(signer, with_tls(signer)) as api:
        silent = [
            socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
            for _ in range(20)
        ]
        assert api.status("/primary") == 200
        for client in silent:
            client.close()


def test_early_disconnects_are_not_logged(
    signer: CertificateAuthority, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    with serving_tls(signer, with_tls(signer)) as api:
        for sent in (b"", b"GET / HTTP/1.0\r\n\r\n", b"\x16\x03\x01", b"\x00" * 300):
            with socket.create_connection(("127.0.0.1", api.port), TIMEOUT) as client:
                client.sendall(sent)
        assert api.tls is not None
        plain = socket.create_connection(("127.0.0.1", api.port), TIMEOUT)
        client = api.tls.wrap_socket(plain, server_hostname="127.0.0.1")
        client.sendall(b"GET /metrics HTTP/1.1\r\n\r\n")
        client.close()
        assert api.status("/primary") == 200
    assert not [r for r in caplog.records if r.name != "asyncio"], caplog.text


def test_curl_is_served(signer: CertificateAuthority) -> None:
    """REST-33, REST-35: checks interoperability with an independent client."""
    with serving_tls(signer, with_tls(signer)) as api:
        try:
            done = subprocess.run(
                [
                    "curl",
                    "-sS",
                    "--cacert",
                    str(signer.certificate),
                    f"https://127.0.0.1:{api.port}/primary",
                ],
                check=False,
                capture_output=True,
                timeout=TIMEOUT,
            )
        except FileNotFoundError:
            pytest.skip("curl is not installed")
        assert done.returncode == 0, done.stderr
        assert b'"role": "primary"' in done.stdout


def test_browser_without_a_certificate_is_told_how_to_get_a_report(signer):
    options = with_tls(signer, cafile=signer.certificate, verify_client="optional")
    with serving(options, explain=lambda query, canceled: pytest.fail("denied")) as api:
        api.tls = client_context(signer)
        path = "/explain?format=html"
        page = api.request("GET", path, headers={"Accept": "text/html,*/*"})
        assert page.status == 403
        assert "regnal certificates" in page.text
        assert api.request("GET", path).text == "client certificate required"


@pytest.mark.parametrize(("size", "status"), [(1 << 20, 200), (6 << 20, 413)])
def test_large_body_gets_its_response_over_tls(
    signer: CertificateAuthority, size: int, status: int
) -> None:
    with (
        serving_tls(signer, with_tls(signer)) as api,
        contextlib.closing(api.connect()) as client,
    ):
        client.request("POST", "/reload", b"{}".ljust(size))
        assert read_response(client).status == status
