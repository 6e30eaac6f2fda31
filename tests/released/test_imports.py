"""The names in `renames.toml` can still be imported."""

import subprocess
import sys
import tomllib
from importlib import import_module

import pytest

from regnal.renames import TABLE

pytestmark = pytest.mark.heavy


def run_python(*arguments):
    return subprocess.run(
        [sys.executable, *arguments], capture_output=True, text=True, check=False
    )


def test_the_table_lists_only_names_that_are_gone():
    for module, names in tomllib.loads(TABLE.read_text())["names"].items():
        found = import_module(module)
        assert found.__name__ == module
        assert names.keys() & vars(found).keys() == set(), module


@pytest.mark.parametrize(
    ("statement", "warning"),
    [
        (
            "from regnal.bridges.contract import Bridge",
            "regnal.bridges.contract is deprecated; use regnal.bridges.interface",
        ),
        (
            "from regnal.actors.member import hear",
            "regnal.actors.member.hear is deprecated; use regnal.actors.member.dispatch",
        ),
        (
            "from regnal.actors.known import own_member",
            "is deprecated; use regnal.actors.shared.member_status",
        ),
    ],
)
def test_a_former_name_warns_at_the_line_that_uses_it(statement, warning):
    done = run_python("-c", statement)
    assert done.returncode == 0, done.stderr
    assert warning in done.stderr
    assert done.stderr.startswith("<string>:1: DeprecationWarning")


def test_a_module_in_a_former_package_is_not_loaded_twice():
    program = (
        "import regnal.bridges.beats.bridge, regnal.bridges.heartbeat.bridge as new\n"
        "assert regnal.bridges.beats.bridge is new\n"
        "assert new.__name__ == 'regnal.bridges.heartbeat.bridge'"
    )
    done = run_python("-c", program)
    assert done.returncode == 0, done.stderr


def test_current_names_neither_warn_nor_load_the_table():
    program = "import sys, regnal.runtime.daemon; assert 'tomllib' not in sys.modules"
    done = run_python("-W", "error", "-c", program)
    assert done.returncode == 0, done.stderr


def test_an_unknown_name_is_an_ordinary_import_error():
    with pytest.raises(ModuleNotFoundError, match=r"regnal\.actors\.nonsense"):
        import_module("regnal.actors.nonsense")
    assert not hasattr(import_module("regnal.actors.member"), "nonsense")
