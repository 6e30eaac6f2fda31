"""Before a migration, `doctor` and `observe` say that other hosts will need access."""

import json
import subprocess
import sys

import pytest

from tests.regnal.configuration.builders import document
from tests.servers.ports import free_port

pytestmark = pytest.mark.server


@pytest.mark.parametrize("command", [["doctor"], ["observe", "--journal=/dev/null/j"]])
@pytest.mark.parametrize("protection", [{}, {"allowlist": ["127.0.0.1"]}])
def test_only_an_api_without_access_control_is_pointed_out(
    tmp_path, command, protection
):
    port = free_port()
    restapi = {"listen": f"0.0.0.0:{port}", "connect_address": f"127.0.0.2:{port}"}
    content = document() | {"restapi": restapi | protection}
    content["etcd3"] = {"host": f"127.0.0.1:{free_port()}"}
    file = tmp_path / "regnal.yml"
    file.write_text(json.dumps(content))

    done = subprocess.run(
        [sys.executable, "-m", "regnal", *command, file],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )

    assert ("restapi.allowlist" in done.stdout) is not bool(protection), done.stdout
