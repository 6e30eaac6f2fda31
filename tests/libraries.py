"""The libraries that pyproject.toml declares, and the versions that the packages contain."""

import re
import tomllib

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests.pages import ROOT

LOCK_FILE = ROOT / "deploy" / "requirements.txt"


def declared(*extras: str) -> list[Requirement]:
    """Return the requirements of Regnal with these extras."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lines = [*project["dependencies"]]
    lines += (
        one for extra in extras for one in project["optional-dependencies"][extra]
    )
    found = []
    for requirement in map(Requirement, lines):
        is_self = requirement.name == project["name"]
        found += declared(*requirement.extras) if is_self else [requirement]
    return found


def minimum_versions() -> dict[str, Version]:
    minimums = {}
    for requirement in declared("all"):
        (bound,) = (one for one in requirement.specifier if one.operator == ">=")
        minimums[requirement.name] = Version(bound.version)
    return minimums


def locked_versions() -> dict[str, str]:
    pins = re.findall(r"^([\w.-]+)==(\S+)", LOCK_FILE.read_text(), re.MULTILINE)
    return {canonicalize_name(name): version for name, version in pins}
