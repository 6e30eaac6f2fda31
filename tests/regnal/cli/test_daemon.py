"""The start of the daemon's process."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from regnal.bridges.postgres.provision.saved_files import saving_kept_files
from regnal.bridges.postgres.provision.tls_files import mark_tls_files
from regnal.runtime.options import postgres_options
from tests.regnal.configuration.builders import document, load_config


@pytest.mark.heavy
def test_saved_certificates_are_put_back_before_the_startup_checks(
    tmp_path: Path,
) -> None:
    """RWD-22: the last daemon was killed during a custom replica creation method."""
    data_dir, saved = tmp_path / "data", tmp_path / "data.tls"
    data_dir.mkdir()
    for name in ("rest.pem", "dcs.pem"):
        (data_dir / name).write_text("own")
    content = document(
        restapi={"certfile": str(data_dir / "rest.pem")},
        etcd3={"cert": str(data_dir / "dcs.pem")},
        # The missing programs end the daemon before it opens a connection.
        postgresql={"data_dir": str(data_dir), "bin_dir": str(tmp_path / "missing")},
    )
    options = postgres_options(load_config(content, directory=tmp_path))
    mark_tls_files(options)
    with saving_kept_files(options, leaves_copies=False):
        shutil.copytree(saved, tmp_path / "copy")
    (tmp_path / "copy").rename(saved)
    for path in data_dir.iterdir():
        path.unlink()

    regnal = Path(sys.executable).with_name("regnal")
    result = subprocess.run(
        [regnal, "run", tmp_path / "regnal.yml"],
        capture_output=True,
        text=True,
        check=False,
    )

    assert "bin_dir" in result.stderr
    assert ".pem" not in result.stderr
    assert [one.read_text() for one in data_dir.glob("[!.]*.pem")] == ["own", "own"]
