"""Open a DCS client by the name of its configuration section.

Each DCS type is an optional extra with its own dependencies, so only the selected
module is imported.
"""

import importlib
import importlib.util
from collections.abc import Callable, Mapping
from typing import Any, cast

from regnal.bridges.dcs.backend import BackendModule
from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCS, DCSMisconfigured, DCSReader
from regnal.bridges.dcs.keys import KeySpace
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.extras import install_command
from regnal.bridges.interface import Clock
from regnal.configuration.dcs_types import DCS_TYPES
from regnal.messages.base import MemberName, Seconds


def open_dcs(
    section: str | None,
    options: Mapping[str, Any],
    *,
    namespace: str,
    scope: str,
    group: int | None = None,
    member: MemberName | None,
    ttl: Seconds,
    clock: Clock = boottime,
    read_timeout: ReadTimeout | None = None,
) -> DCS:
    """Return a client for the DCS of `section`, without connecting.

    If `member` is None, the client is for `regnalctl`: it can read and write but does
    not act as a member. Raise DCSMisconfigured if the options are invalid or a
    required library is missing.
    """
    module = importlib.import_module(_find_bridge(section).module)
    opener = cast(Callable[[OpenParams], DCS], module.open_dcs)
    key_space = KeySpace(namespace, scope, group)
    timeout = read_timeout or ReadTimeout()
    return opener(OpenParams(options, key_space, member, ttl, clock, timeout))


def open_reader(
    section: str,
    options: Mapping[str, Any],
    *,
    namespace: str,
    scope: str,
    group: int | None = None,
    clock: Clock = boottime,
) -> DCSReader:
    """Return a read-only client for a DCS type that `is_observable`.

    Raise DCSMisconfigured if the options are invalid or a required library is
    missing.
    """
    bridge = _find_bridge(section)
    package, _, _ = bridge.module.rpartition(".")
    module = importlib.import_module(f"{package}.reader")
    opener = cast(Callable[[OpenParams], DCSReader], module.open_reader)
    key_space = KeySpace(namespace, scope, group)
    return opener(OpenParams(options, key_space, None, 0.0, clock))


def _find_bridge(section: str | None) -> BackendModule:
    """Return the description of the module that implements the backend for a DCS
    section. Raise DCSMisconfigured if it is unknown or a required library is missing.
    """
    kind = DCS_TYPES.get(section or "")
    if kind is None:
        known = ", ".join(DCS_TYPES)
        problem = f"unknown DCS {section!r}" if section else "no DCS is configured"
        raise DCSMisconfigured(f"{problem}: add one of the sections {known}")
    for library in kind.bridge.required_modules:
        if importlib.util.find_spec(library) is None:
            raise DCSMisconfigured(
                f"{section}: the Python package {library} is not installed: "
                f"{install_command(kind.bridge.extra)}"
            )
    return kind.bridge
