"""The layout in docs/architecture.md: symlinks, absolute imports, and one name per
module.
"""

import ast
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parent.parent
PACKAGES = ("actors", "bridges", "journal", "messages", "replay")
SOURCES = (*PACKAGES, "regnal", "tests", "benchmarks")
SUSPICIOUS = re.compile(
    rf"(?:\bfrom|\bimport(?:[\w. \t]+,)*)[ \t]+(?:\.|(?:{'|'.join(PACKAGES)})\b)"
)


@pytest.mark.parametrize("package", PACKAGES)
def test_package_symlink_points_to_the_top_level_directory(package: str) -> None:
    link = ROOT / "regnal" / package
    assert link.is_symlink()
    # Relative, so that a clone elsewhere still works.
    assert link.readlink() == Path("..") / package
    assert link.resolve() == ROOT / package
    assert (ROOT / package / "__init__.py").is_file()


def test_the_package_says_that_it_is_typed() -> None:
    assert (ROOT / "regnal" / "py.typed").is_file()


def test_no_module_was_imported_under_a_bare_name() -> None:
    bare = {name for name in sys.modules if name.partition(".")[0] in PACKAGES}
    assert bare == set()


@pytest.mark.heavy
def test_no_source_imports_a_bare_or_relative_name() -> None:
    wrong = [
        f"{path.relative_to(ROOT)}:{line} imports {name}"
        for path in python_files()
        for line, name in imported_names(path)
        if name.startswith(".") or name.partition(".")[0] in PACKAGES
    ]
    assert wrong == []


@pytest.mark.heavy
def test_no_source_uses_what_a_newer_python_will_refuse() -> None:
    """OPS-11, P-OPS-11: older Python versions warn about such syntax when they compile
    it.
    """
    for path in python_files():
        compile(path.read_text(encoding="utf-8"), path, "exec")


def test_make_clean_removes_all_that_git_ignores_at_the_root(tmp_path: Path) -> None:
    ignored = re.findall(r"^/(.+?)/?$", (ROOT / ".gitignore").read_text(), re.M)
    assert ".venv*" in ignored
    shutil.copy(ROOT / "Makefile", tmp_path)
    for name in (".venv", *ignored):
        (tmp_path / name.replace("*", "-debian")).mkdir()
    subprocess.run(["make", "--silent", "clean"], cwd=tmp_path, check=True)
    assert [path.name for path in tmp_path.iterdir()] == ["Makefile"]


def test_data_directory_code_does_not_use_path_exists() -> None:
    """P-ELEC-21: `Path.exists` returns False for a failing disk."""
    existence_check = re.compile(r"\.(?:exists|is_dir|is_file)\(\)")
    about_data = (
        "bridges/postgres",
        "regnal/configuration",
        "regnal/cli/ctl/restore",
        "regnal/operations/restore",
    )
    wrong = [
        str(path)
        for folder in about_data
        for path in (ROOT / folder).rglob("*.py")
        if existence_check.search(path.read_text(encoding="utf-8"))
    ]
    assert wrong == [], "use regnal.bridges.host.files instead"


def python_files() -> tuple[Path, ...]:
    """Return each source file once, by its real path, skipping symlinked directories."""
    return tuple(
        path
        for folder in SOURCES
        for path in sorted((ROOT / folder).rglob("*.py"))
        if not any(parent.is_symlink() for parent in path.parents)
    )


def imported_names(path: Path) -> tuple[tuple[int, str], ...]:
    """Return the line and full name of each import, if the file may have a forbidden one.

    The name of a relative import starts with dots.
    """
    names: list[tuple[int, str]] = []
    text = path.read_text(encoding="utf-8")
    if not SUSPICIOUS.search(text):
        return ()  # to parse hundreds of files takes seconds
    tree = ast.parse(text, filename=str(path))
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=aliases):
                names += [(node.lineno, alias.name) for alias in aliases]
            case ast.ImportFrom(module=module, level=level):
                names.append((node.lineno, "." * level + (module or "")))
            case _:
                pass
    return tuple(names)
