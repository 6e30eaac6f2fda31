"""`regnal doctor` on a host where something does not respond, or cannot be verified."""

import json
import os
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from regnal.cli.doctor.command import doctor_command
from regnal.cli.doctor.findings import DoctorFinding
from regnal.cli.doctor.time_limit import within_time_limit
from regnal.journal.paths import acquire_writer_lock
from tests.regnal.configuration.builders import document
from tests.servers.certificates import make_certificates


@pytest.fixture
def silent() -> Iterator[str]:
    """The address of a server that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


def write_configuration(directory: Path, dcs: str, timeout: int, **more: Any) -> str:
    content = document(
        postgresql={"data_dir": str(directory / "data"), "listen": dcs},
        journal={"dir": str(directory)},
        bootstrap={"dcs": {"retry_timeout": timeout, "ttl": 30 + 2 * timeout}},
        **more,
    )
    content["etcd3"] = {"host": dcs}
    file = directory / "regnal.yml"
    file.write_text(json.dumps(content))
    return str(file)


def test_file_that_cannot_be_read_ends_only_its_check(tmp_path: Path) -> None:
    def check() -> Iterator[DoctorFinding]:
        yield DoctorFinding("note", "disk", tmp_path.read_text(), "do")

    (finding,) = within_time_limit("disk", check())
    assert (finding.severity, str(tmp_path) in finding.text) == ("critical", True)


def test_check_that_hangs_is_reported_after_what_it_has_found() -> None:
    first, release = DoctorFinding("note", "disk", "so", "do"), threading.Event()

    def check() -> Iterator[DoctorFinding]:
        yield first
        release.wait()

    found = list(within_time_limit("disk", check(), timeout=0.5))
    release.set()
    assert [one.text for one in found] == [
        "so",
        "the check did not finish within 0.5 s",
    ]


@pytest.mark.server
def test_findings_are_printed_while_the_dcs_is_silent(
    tmp_path: Path, silent: str
) -> None:
    watchdog = {"mode": "required", "device": str(tmp_path / "none")}
    restapi = {"listen": silent, "connect_address": silent}
    file = write_configuration(
        tmp_path, silent, 600, watchdog=watchdog, restapi=restapi
    )
    command = [sys.executable, "-m", "regnal", "doctor", "-c", file]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as doctor:
        assert doctor.stdout is not None
        try:
            assert any("in use by another program" in line for line in doctor.stdout)
            assert doctor.poll() is None
        finally:
            doctor.kill()


@pytest.mark.server
def test_daemon_with_an_expired_certificate_is_not_another_program(
    tmp_path: Path, silent: str
) -> None:
    files = make_certificates(tmp_path, is_expired=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*files.server)
    with HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        restapi = {
            "listen": address,
            "connect_address": address,
            "certfile": str(files.server[0]),
            "keyfile": str(files.server[1]),
        }
        file = write_configuration(
            tmp_path, silent, 3, restapi=restapi, ctl={"cacert": str(files.ca)}
        )
        output = CliRunner().invoke(doctor_command, ["-c", file]).output
        server.shutdown()
    assert f"restapi.certfile: {files.server[0]} has expired" in output
    assert "another program" not in output


@pytest.mark.slow
@pytest.mark.server
def test_silent_daemon_is_recognized_by_its_journal(
    tmp_path: Path, silent: str
) -> None:
    restapi = {"listen": silent, "connect_address": silent}
    file = write_configuration(tmp_path, silent, 3, restapi=restapi)
    lock = acquire_writer_lock(tmp_path)
    output = CliRunner().invoke(doctor_command, ["-c", file]).output
    os.close(lock)
    assert "Result: " in output
    assert "another program" not in output
