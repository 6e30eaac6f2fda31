"""Scale the number of Hypothesis examples and parametrized cases by profile.

Each test states a nominal number. `make test` runs half of it (always the same
examples), `make check` a tenth, and `make test-release` five times as many.
"""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import settings

DEFAULT_EXAMPLES = 50
"""Nominal number of examples for a property that states none."""

BRIEF = DEFAULT_EXAMPLES // 10
QUICK = DEFAULT_EXAMPLES // 2
THOROUGH = 5 * DEFAULT_EXAMPLES


def examples(count: int) -> settings:
    """Return a decorator that sets the nominal number of examples, such as
    `@examples(20)`.

    The number is scaled by the profile that is loaded when the test module is imported.
    """
    profile = settings.default
    assert profile is not None
    return settings(
        max_examples=max(1, count * profile.max_examples // DEFAULT_EXAMPLES)
    )


def slow_after(cases: Sequence[Any], count: int) -> list[Any]:
    """Return cases for `parametrize`, marking all but the first `count` as slow."""
    return [
        case if number < count else pytest.param(case, marks=pytest.mark.slow)
        for number, case in enumerate(cases)
    ]
