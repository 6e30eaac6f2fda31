"""Entry point of the single-file distribution, for any Linux with Python 3.15 and glibc.

The first run unpacks the archive into a virtual environment in the user's cache directory.
Every run then executes the program from there. When invoked through a link named after
another program, such as `regnalctl`, it runs that program.
"""

import os
import shutil
import sys
import tempfile
import venv
import zipfile
from pathlib import Path

VERSION = f"{sys.version_info[0]}.{sys.version_info[1]}"
ARCHIVE = Path(__file__).parent


def main() -> None:
    if VERSION != "3.15":
        sys.exit(f"{ARCHIVE.name} runs on Python 3.15; this is {VERSION}")
    with zipfile.ZipFile(ARCHIVE) as archive:
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        target = cache / "regnal" / archive.comment.decode()
        try:
            if not target.exists():
                unpack(archive, target)
        except OSError as error:
            sys.exit(
                f"{ARCHIVE.name} cannot be unpacked into {cache}: {error.strerror}; "
                "set XDG_CACHE_HOME to a writable directory"
            )
    python = target / "bin" / "python"
    program = target / "bin" / Path(sys.argv[0]).name
    if not program.exists():
        program = target / "bin" / "regnal"
    os.execv(python, [str(python), str(program), *sys.argv[1:]])  # noqa: S606 - no shell


def unpack(archive: zipfile.ZipFile, target: Path) -> None:
    """Unpack atomically, because other processes may start at the same time."""
    target.parent.mkdir(parents=True, exist_ok=True)
    staging = Path(tempfile.mkdtemp(dir=target.parent))
    try:
        venv.create(staging, symlinks=True)
        for name in archive.namelist():
            if name.startswith("bin/"):
                text = archive.read(name).decode().partition("\n")[2]
                (staging / name).write_text(f"#!{target}/bin/python\n{text}")
                (staging / name).chmod(0o755)
            elif name.startswith("lib/"):
                archive.extract(name, staging)
        staging.rename(target)
    except OSError:
        shutil.rmtree(staging)
        if not target.exists():
            raise


main()
