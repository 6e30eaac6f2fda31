"""Keep the module paths and module-level names of earlier releases importable.

`regnal/__init__.py` installs one finder for all modules of the package. A current module
is loaded as usual, with a `__getattr__` function that resolves its former names. A former
module path resolves to the current module object, so no module is loaded twice. Each use
of a former name issues a `DeprecationWarning`. The names are listed in `renames.toml`.
"""

import sys
import warnings
from collections.abc import Sequence
from functools import partial
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec
from types import CodeType, ModuleType
from typing import Any

from regnal.renames import (
    current_module,
    former_modules,
    renamed_attribute,
    renamed_modules,
)

UPGRADE_ADAPTERS = frozenset(
    {
        "regnal.journal.bundle_writer",
        "regnal.journal.bundles",
        "regnal.runtime.served_events",
        "regnal.runtime.sse_source",
    }
)
"""Former module paths that still have a file. The file serves only a process of an earlier
release that is running during a package upgrade. Such a process does not have this finder,
which ignores these files.
"""


class DeprecatedImportFinder:
    """An entry of `sys.meta_path` that finds the modules of this package."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if not name.startswith("regnal."):
            return None
        # The path of a former package is that of the current one. Searching it would
        # load a second copy of the module under its former name.
        package = name.rpartition(".")[0]
        is_current = getattr(sys.modules.get(package), "__name__", package) == package
        spec = _find_file(name, path) if is_current else None
        loader: Any
        if spec is not None:
            loader = _CurrentModuleLoader(spec.loader)
            spec.loader = loader
            return spec
        if name not in renamed_modules():
            return None
        loader = _FormerModuleLoader(current_module(name))
        return ModuleSpec(name, loader)


class _CurrentModuleLoader:
    """A loader that adds `__getattr__` to a module and leaves the rest to `loader`."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        spec.loader = self._loader
        module = ModuleType(spec.name)
        vars(module)["__getattr__"] = partial(_get_former_attribute, module)
        return module


class _FormerModuleLoader:
    """A loader that registers the module `current` under a former name."""

    def __init__(self, current: str) -> None:
        self._current = current

    def create_module(self, spec: ModuleSpec) -> None:
        """Use a default module, which `exec_module` replaces."""

    def exec_module(self, module: ModuleType) -> None:
        message = f"{module.__name__} is deprecated; use {self._current}"
        warnings.warn(message, DeprecationWarning, stacklevel=2)
        sys.modules[module.__name__] = import_module(self._current)

    def get_code(self, name: str) -> CodeType:
        """Return the code that `python -m` runs for the former name."""
        spec: Any = find_spec(self._current)
        code: CodeType = spec.loader.get_code(self._current)
        return code


def _find_file(name: str, path: Sequence[str] | None) -> ModuleSpec | None:
    """Find a module's file. An upgrade can leave a directory that has only `__pycache__`;
    such a directory is not a package.
    """
    if name in UPGRADE_ADAPTERS:
        return None
    spec = PathFinder.find_spec(name, path)
    return spec if spec is not None and spec.origin is not None else None


def _get_former_attribute(module: ModuleType, name: str) -> Any:
    """Return the object or submodule that `module` formerly had as `name`."""
    path = vars(module).get("__path__")
    # `from package import submodule` tries the attribute before it loads the file.
    is_current = path is not None and _find_file(f"{module.__name__}.{name}", path)
    if not name.startswith("_") and not is_current:
        target = renamed_attribute(module.__name__, name)
        if target is not None:
            _warn_about_attribute(module, name, ".".join(target))
            return getattr(import_module(target[0]), target[1])
        for package in (module.__name__, *former_modules(module.__name__)):
            if f"{package}.{name}" in renamed_modules():
                current = current_module(f"{package}.{name}")
                _warn_about_attribute(module, name, current)
                return import_module(current)
    raise AttributeError(
        f"module {module.__name__!r} has no attribute {name!r}", name=name, obj=module
    )


def _warn_about_attribute(module: ModuleType, name: str, current: str) -> None:
    message = f"{module.__name__}.{name} is deprecated; use {current}"
    warnings.warn(message, DeprecationWarning, stacklevel=3)
