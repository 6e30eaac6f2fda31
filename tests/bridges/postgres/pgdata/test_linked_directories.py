"""The owner of a tablespace location, if servers run in several mount namespaces."""

import subprocess
from contextlib import ExitStack, contextmanager

import pytest

from regnal.bridges.postgres.pgdata.linked_directories import find_other_owner
from tests.servers.hosts import needs_hosts


@contextmanager
def server_process(data_dir, own_volume=None):
    """Run a process in the data directory, in a namespace with its own volume if one is given."""
    command = ["sh", "-c", "echo started; exec cat"]
    if own_volume is not None:
        script = f'mount -t tmpfs tmpfs "$0" && {command[-1]}'
        command = ["unshare", "--mount", "sh", "-c", script, own_volume]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=data_dir, **pipes) as process:
        assert process.stdout.readline() == b"started\n"
        yield


@needs_hosts
@pytest.mark.parametrize(
    ("servers", "is_owned"),
    [(["host"], True), (["container"], False), (["container", "host"], True)],
)
def test_location_belongs_to_a_server_that_sees_the_same_directory(
    tmp_path, servers, is_owned
):
    other, location = tmp_path / "other" / "data", tmp_path / "tablespace"
    location.mkdir()
    (other / "pg_tblspc").mkdir(parents=True)
    (other / "pg_tblspc" / "16384").symlink_to(location)
    (other / "PG_VERSION").write_text("15\n")
    (other / "postmaster.pid").touch()
    with ExitStack() as processes:
        for server in servers:
            volume = location if server == "container" else None
            processes.enter_context(server_process(other, volume))
        owner = find_other_owner(location, tmp_path / "own" / "data", 150000)
    assert owner == (f"the data directory {other}" if is_owned else None)
