"""regnalctl reads the dynamic configuration as the members do."""

import json

import pytest

from regnal.operations.settings import ClusterSettings
from tests.actors.builders import view


def test_durations_may_have_units() -> None:
    settings = ClusterSettings.of(view(config='{"ttl": "1min", "loop_wait": "5s"}'))
    assert (settings.ttl, settings.loop_wait) == (60, 5)


def test_invalid_values_do_not_hide_the_valid_ones() -> None:
    config = {"pause": "on", "ttl": float("nan"), "loop_wait": [], "slots": 3}
    settings = ClusterSettings.of(view(config=json.dumps(config)))
    assert (settings.paused, settings.ttl, settings.loop_wait) == (True, 30, 10)


@pytest.mark.parametrize("config", ["{", "[]", None])
def test_unreadable_configuration_means_the_defaults(config: str | None) -> None:
    settings = ClusterSettings.of(view(config=config))
    assert settings == ClusterSettings.of(view(config="{}"))
    assert not settings.paused
