"""Every interface of a released version still exists."""

import json
from pathlib import Path

import pytest

from tests.released.offer import offered

RELEASED = Path(__file__).parents[1] / "data" / "released"
RELEASES = sorted(path.parent.name for path in RELEASED.glob("*/offered.json"))

WITHDRAWN = ("variables: DCS", "command lines: regnal check-model")
"""Interfaces that were removed on purpose, with their options. The changelog has the upgrade steps."""


@pytest.fixture(scope="module")
def today() -> dict[str, list[str]]:
    return offered()


@pytest.mark.parametrize("release", RELEASES)
def test_no_released_interface_was_removed(
    release: str, today: dict[str, list[str]]
) -> None:
    released = json.loads((RELEASED / release / "offered.json").read_text())
    gone = [
        f"{kind}: {name}"
        for kind, names in released.items()
        for name in sorted(set(names) - set(today.get(kind, ())))
        if not f"{kind}: {name} ".startswith(tuple(f"{one} " for one in WITHDRAWN))
    ]
    if gone:
        listed = "\n".join(gone)
        pytest.fail(
            f"these interfaces of {release} were removed:\n{listed}", pytrace=False
        )


def test_released_interface_lists_are_not_empty() -> None:
    assert RELEASES
    for release in RELEASES:
        released = json.loads((RELEASED / release / "offered.json").read_text())
        assert all(released.values())
