"""Settings for all tests: Hypothesis profiles, garbage collection and markers."""

import gc
from collections.abc import Generator, Iterator
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests.dns_cache import forget_lookups
from tests.examples import BRIEF, QUICK, THOROUGH

pytest_plugins = [
    "tests.lagging",
    "tests.left_journals",
    "tests.old_click",
    "tests.scheduling",
    "tests.skips",
]

# No time limits, because real servers keep the machine busy. The fast suite uses the same
# examples every time; `make test-release` generates new ones.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("regnal", _UNTIMED, max_examples=QUICK, derandomize=True)
settings.register_profile("brief", _UNTIMED, max_examples=BRIEF, derandomize=True)
settings.register_profile(
    "thorough", _UNTIMED, max_examples=THOROUGH, derandomize=False
)
settings.load_profile("regnal")


@pytest.hookimpl(wrapper=True)
def pytest_report_to_serializable() -> Generator[None, Any, Any]:
    """Escape lone surrogates from fuzzed values in reports. They would crash xdist."""
    return _encodable((yield))


def _encodable(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _encodable(inner) for name, inner in value.items()}
    if isinstance(value, list | tuple):
        return type(value)(_encodable(inner) for inner in value)
    if isinstance(value, str):
        return value.encode(errors="backslashreplace").decode()
    return value


def pytest_configure() -> None:
    """Collect garbage less often. This saves a fifth of the time of the test collection."""
    gc.set_threshold(50_000)


def pytest_collection_finish() -> None:
    """Exclude the collected tests, which live until the end, from garbage collection."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True)
def forget_host_names() -> None:
    """Keep the names that one test has faked from the others."""
    forget_lookups()


@pytest.fixture(scope="module", autouse=True)
def collect_garbage() -> Iterator[None]:
    """Collect garbage after each module, so that an unclosed socket fails the module
    that opened it. The surviving objects are excluded from later collections.
    """
    yield
    gc.collect()
    gc.freeze()


SLOW_TIMEOUT = 900
"""Seconds. The duration of a slow test can triple while other workers run clusters."""

_SEEN_FUNCTIONS = pytest.StashKey[set[str]]()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark every case but the first of a `slow_cases` test as `slow`, and give slow tests
    their timeout.
    """
    if item.get_closest_marker("slow_cases"):
        function = item.nodeid.partition("[")[0]
        seen = item.config.stash.setdefault(_SEEN_FUNCTIONS, set())
        if function in seen:
            item.add_marker(pytest.mark.slow)
        seen.add(function)
    if item.get_closest_marker("slow") and not item.get_closest_marker("timeout"):
        item.add_marker(pytest.mark.timeout(SLOW_TIMEOUT))
