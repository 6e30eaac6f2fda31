"""The wheel, made from the source archive, works where no checkout is."""

import re
import subprocess
import sys
import sysconfig
import tarfile
import tempfile
import zipfile
from collections.abc import Iterator
from email import message_from_bytes
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tests.pages import PAGES

ROOT = Path(__file__).parent.parent

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def program() -> Iterator[Path]:
    """Yield the directory of the wheel's programs, installed in a separate environment
    that the PostgreSQL user can read.
    """
    with tempfile.TemporaryDirectory(prefix="regnal-installed-") as directory:
        work_directory = Path(directory)
        work_directory.chmod(0o755)
        yield installed_in(work_directory)


def installed_in(work_directory: Path) -> Path:
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet"]
    checkout = work_directory / "checkout"
    run("git", "clone", "--quiet", str(ROOT), str(checkout))
    # The source archive first, and the wheel from it.
    run(sys.executable, "-m", "build", str(checkout))
    run(sys.executable, "-m", "venv", "--without-pip", str(work_directory / "venv"))
    # The libraries are those of this environment; the checkout is not on its path.
    libraries = (
        work_directory / "venv" / "lib" / f"python{sysconfig.get_python_version()}"
    )
    packages = libraries / "site-packages"
    wheel = next((checkout / "dist").glob("regnal-*.whl"))
    python = str(work_directory / "venv" / "bin" / "python")
    run(*pip, "--python", python, "install", "--no-deps", str(wheel))
    (packages / "libraries.pth").write_text(sysconfig.get_path("purelib"))
    return work_directory / "venv" / "bin"


def run(*command: str, cwd: Path | None = None, within: float = 250) -> str:
    done = subprocess.run(
        command, cwd=cwd, capture_output=True, text=True, check=False, timeout=within
    )
    assert done.returncode == 0, (command, done.stdout, done.stderr)
    return done.stdout


def test_the_program_runs_outside_the_checkout(program: Path, tmp_path: Path) -> None:
    where = "import regnal.actors, sys; sys.stdout.write(regnal.actors.__file__)"
    assert run(str(program / "python"), "-c", where, cwd=tmp_path).startswith(
        str(program.parent)
    )
    assert run(str(program / "regnalctl"), "--help", cwd=tmp_path)


def test_the_wheel_installs_the_files_that_the_manual_refers_to(program: Path) -> None:
    shared = program.parent / "share" / "regnal"
    deploy = program.parent.parent / "checkout" / "deploy"
    sources = {
        "haproxy.cfg": deploy / "haproxy" / "haproxy.cfg",
        "alerts.yml": deploy / "prometheus" / "alerts.yml",
        "dashboard.json": deploy / "grafana" / "regnal.json",
        **{f"systemd/{one.name}": one for one in (deploy / "systemd").iterdir()},
    }
    for name, source in sources.items():
        assert (shared / name).read_bytes() == source.read_bytes()
    manual = "".join(page.read_text() for page in PAGES)
    named = re.findall(r"/share/regnal/([\w./*-]+)", manual)
    assert named
    assert [one for one in named if not any(shared.glob(one))] == []


def test_metadata_names_no_path_and_no_unpublished_package(program: Path) -> None:
    work_directory = program.parent.parent
    (wheel,) = (work_directory / "checkout" / "dist").glob("*.whl")
    (sdist,) = (work_directory / "checkout" / "dist").glob("*.tar.gz")
    with zipfile.ZipFile(wheel) as archive:
        (name,) = (n for n in archive.namelist() if n.endswith(".dist-info/METADATA"))
        texts = [archive.read(name)]
    with tarfile.open(sdist) as archive:
        root = sdist.name.removesuffix(".tar.gz")
        texts.append(archive.extractfile(f"{root}/PKG-INFO").read())
    for text in texts:
        assert b"file://" not in text
        assert bytes(work_directory) not in text
        metadata = message_from_bytes(text)
        for requirement in map(Requirement, metadata.get_all("Requires-Dist")):
            assert requirement.url is None
            assert not requirement.name.startswith("regnal")
        extras = metadata.get_all("Provides-Extra")
        assert {"patroni-names", "system-psycopg2"} <= set(extras)


def test_pip_installs_patroni_names_as_an_extra_of_a_checkout(tmp_path: Path) -> None:
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet")
    run(*pip, "install", "--target", str(tmp_path), f"{ROOT}[patroni-names]")
    assert (tmp_path / "bin" / "patronictl").exists()
    (metadata,) = tmp_path.glob("regnal-*.dist-info/METADATA")
    assert "file://" not in metadata.read_text()


def test_pip_installs_from_an_address_of_git(tmp_path: Path) -> None:
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet")
    where = ("--no-deps", "--target", str(tmp_path), f"git+file://{ROOT}")
    run(*pip, "install", *where)
    assert (tmp_path / "regnal" / "py.typed").exists()


def test_the_demo_runs_outside_the_checkout(program: Path, tmp_path: Path) -> None:
    assert "took over" in run(str(program / "regnal"), "demo", cwd=tmp_path)


@pytest.mark.timeout(1200)
def test_a_single_file_is_each_of_the_programs(tmp_path: Path) -> None:
    run(str(ROOT / "tools" / "build-packages"), str(tmp_path), "file", within=1200)
    (program,) = tmp_path.glob("regnal-*.pyz")
    (tmp_path / "regnalctl").symlink_to(program)
    start = ("env", f"XDG_CACHE_HOME={tmp_path / 'cache'}", sys.executable)
    for _ in range(2):
        assert run(*start, str(program), "version").startswith("regnal ")
    assert "switchover" in run(*start, str(tmp_path / "regnalctl"), "--help")
    assert len(list((tmp_path / "cache" / "regnal").iterdir())) == 1
