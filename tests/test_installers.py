"""`regnal demo` runs after an ordinary user installs Regnal with pip, pipx or uv.

The tests install the last commit, and need a package index.
"""

import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from regnal.demo.binaries import unprivileged_user
from tests.pages import ROOT

pytestmark = pytest.mark.slow

PYTHON = str(Path(sys.executable).resolve())

INSTALLERS = {
    "pip": f"{PYTHON} -m venv $TARGET && $TARGET/bin/pip install --quiet",
    "pipx": "PIPX_HOME=$TARGET PIPX_BIN_DIR=$TARGET/bin tools/bin/pipx install",
    "uv": "UV_TOOL_DIR=$TARGET/tools UV_TOOL_BIN_DIR=$TARGET/bin "
    f"uv/bin/uv tool install --python {PYTHON}",
}
"""Shell commands that install their argument, with its programs in `$TARGET/bin`."""

CREATE_REPOSITORY = (
    "tar -xf source.tar && git -C regnal init --quiet && git -C regnal add . && "
    "git -C regnal -c user.name=test -c user.email=test@localhost commit --quiet -m test"
)


def run_as_user(home: Path, script: str) -> str:
    """Run a shell script in `home`, as a user other than root, and return its output."""
    user = unprivileged_user()
    command = ["sh", "-c", script]
    if user.uid is not None:
        ids = [f"--reuid={user.uid}", f"--regid={user.gid}", "--clear-groups"]
        command = ["setpriv", *ids, *command]
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("XDG_", "PYTHON", "VIRTUAL_ENV"))
    }
    done = subprocess.run(
        command,
        cwd=home,
        env=inherited | {"HOME": str(home), "PATH": os.defpath},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """Yield a home directory with the installers, a Git repository and a wheel."""
    with tempfile.TemporaryDirectory(prefix="regnal-home-") as directory:
        home = Path(directory)
        # Do not use a shallow clone: pip's partial clone of one starts processes without end.
        archive = [
            "git",
            "archive",
            "--prefix=regnal/",
            "-o",
            home / "source.tar",
            "HEAD",
        ]
        subprocess.run(archive, cwd=ROOT, check=True)
        unprivileged_user().chown_tree(home)
        run_as_user(
            home,
            f"{PYTHON} -m venv tools && tools/bin/pip install pipx"
            # pipx would use a uv that is installed next to it.
            " && tools/bin/pip install --target uv uv"
            f" && {CREATE_REPOSITORY} && uv/bin/uv build --python {PYTHON} --out-dir dist regnal",
        )
        yield home


@pytest.mark.parametrize("source", ["wheel", "git"])
@pytest.mark.parametrize("installer", INSTALLERS)
def test_the_demo_and_the_manual_work_after_an_installation(
    home: Path, installer: str, source: str
) -> None:
    (wheel,) = home.glob("dist/*.whl")
    url = wheel.as_uri() if source == "wheel" else f"git+file://{home}/regnal"
    target = home / f"{installer}-{source}"
    requirement = shlex.quote(f"regnal[demo] @ {url}")
    run_as_user(home, f"TARGET={target}; {INSTALLERS[installer]} {requirement}")

    assert run_as_user(home, f"{target}/bin/regnal manual start").startswith("# ")
    assert "took over" in run_as_user(home, f"{target}/bin/regnal demo")
