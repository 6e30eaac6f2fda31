"""A minor update of PostgreSQL, made from the one release that is installed."""

import subprocess
from pathlib import Path

import pytest

from tests.servers.postgres import postgres_programs


def link_programs(directory: Path) -> Path:
    """Create and return a `bin_dir` with links to the installed programs."""
    assert directory.name != "bin", "the server would look for its files beside it"
    directory.mkdir()
    # conda-forge's server finds its libraries relative to its own file.
    (directory.parent / "lib").symlink_to(postgres_programs().parent / "lib")
    for program in postgres_programs().iterdir():
        (directory / program.name).symlink_to(program)
    return directory


def install_minor_update(directory: Path) -> tuple[str, str]:
    """Replace the server in a directory of `link_programs`, as a package manager does, with a
    copy that reports another minor version. Return the old and the new version.
    """
    server = directory / "postgres"
    output = subprocess.check_output([server, "--version"], text=True)
    old = output.split()[2]
    if "." not in old:
        pytest.skip("a prerelease of PostgreSQL has no minor version")
    new = old[:-1] + str((int(old[-1]) + 1) % 10)
    content = server.read_bytes()
    for end in (" ", "\0", "\n"):
        content = content.replace(f"{old}{end}".encode(), f"{new}{end}".encode())
    unpacked = directory / "postgres.new"
    unpacked.write_bytes(content)
    unpacked.chmod(0o755)
    unpacked.replace(server)
    return old, new
