"""Load the installed modules into a process that was started from an earlier release.

A daemon keeps running while a package upgrade replaces its files. If it then imports a
module for the first time, it gets the new file, whose own imports resolve to the old
modules in `sys.modules` and fail on any renamed name. `import_isolated` avoids this by
loading the new module, and everything that it imports from this package, under another
package name. The old modules are neither used nor changed.

This module runs in the old process, so it must import only the standard library.
"""

import builtins
import sys
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import ModuleType

ISOLATED_PACKAGE = "_installed_regnal"


def _identify_installation() -> tuple[int, int]:
    """Return a value that changes when a package manager or pip replaces this file."""
    status = Path(__file__).stat()
    return status.st_ino, status.st_ctime_ns


_INSTALLATION_AT_START = _identify_installation()


def import_on_demand(name: str) -> ModuleType:
    """Import a module of this package long after the start, when it may have been replaced."""
    if name in sys.modules or _identify_installation() == _INSTALLATION_AT_START:
        return import_module(name)
    return import_isolated(name)


def import_isolated(name: str) -> ModuleType:
    """Return a private copy of the installed module `name`, such as `regnal.journal.hlc`.

    Its classes are distinct from those of the running process. Only `import` statements
    are redirected, so a name that the module passes to `import_module` must be relative.
    """
    if _IsolatedFinder not in sys.meta_path:
        sys.meta_path.insert(0, _IsolatedFinder)
    return import_module(_isolated_name(name))


class _IsolatedFinder:
    """An entry of `sys.meta_path` that finds the modules of `ISOLATED_PACKAGE`."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name == ISOLATED_PACKAGE:
            root = ModuleSpec(name, None)
            root.submodule_search_locations = [str(Path(__file__).parent)]
            return root
        if not name.startswith(f"{ISOLATED_PACKAGE}."):
            return None
        spec = PathFinder.find_spec(name, path)
        if spec is not None and spec.origin is not None:
            spec.loader = _IsolatedLoader(name, spec.origin)
        return spec


class _IsolatedLoader(SourceFileLoader):
    """A loader that redirects a module's `import` statements to `ISOLATED_PACKAGE`."""

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__builtins__"] = {**vars(builtins), "__import__": _import}
        super().exec_module(module)


def _import(
    name: str,
    global_names: Mapping[str, object] | None = None,
    local_names: Mapping[str, object] | None = None,
    fromlist: Sequence[str] = (),
    level: int = 0,
) -> ModuleType:
    return __import__(_isolated_name(name), global_names, local_names, fromlist, level)


def _isolated_name(name: str) -> str:
    package, dot, rest = name.partition(".")
    return f"{ISOLATED_PACKAGE}{dot}{rest}" if package == "regnal" else name
