"""Validation of what-if changes, and their effect on the settings."""

import json
from dataclasses import replace

import pytest

from regnal.configuration.problems import ConfigurationError
from regnal.messages.settings import ConfigurationApplied, Settings
from regnal.replay.what_if.overrides import (
    ConfigOverrides,
    parse_override,
    replace_settings,
)
from tests.replay.recorded_cluster import document_of

SETTINGS = Settings(
    name="pg1",
    scope="demo",
    conn_url="postgres://pg1:5432/postgres",
    api_url="http://pg1:8008/patroni",
    version="4.1.5",
    use_pg_rewind=True,
)


def recorded_configuration(settings: Settings = SETTINGS) -> ConfigurationApplied:
    return ConfigurationApplied(
        settings=settings,
        document=json.dumps(document_of(settings)),
        postgres_changed=False,
        dynamic=None,
    )


def apply_changes(*texts: str, to: str = "pg1") -> tuple[Settings, tuple[str, ...]]:
    changes = ConfigOverrides(tuple(map(parse_override, texts)))
    configuration, warnings = changes.apply(to, recorded_configuration())
    return configuration.settings, warnings


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("ttl", "--set ttl: is not OPTION=VALUE"),
        ("=3", "is not OPTION=VALUE"),
        (":ttl=3", "is not OPTION=VALUE"),
        ("ttl=abc", "ttl: 'abc' is not a number"),
        ("ttl=", "ttl: has no value"),
        ("ttl=[", "--set ttl=[: is not YAML"),
        ("ttl={a: 1}", "ttl: {'a': 1} is not a number"),
        ("tll=15", "tll: is not a known option"),
        ("postgresql.use_pg_rewnd=on", "did you mean use_pg_rewind?"),
        (
            "synchronous_mode=maybe",
            "synchronous_mode: 'maybe' is not an allowed value",
        ),
        ("tags.nofailover=perhaps", "tags.nofailover: 'perhaps' is not a boolean"),
        ("maximum_lag_on_failover=-1", "maximum_lag_on_failover: -1 is less than 0"),
        ("name=pg9", "name: identifies the member"),
    ],
)
def test_invalid_change_is_rejected_with_the_option_name(text: str, named: str) -> None:
    with pytest.raises(ConfigurationError) as caught:
        parse_override(text)
    assert named in str(caught.value)
    assert len(str(caught.value).splitlines()) == 1


@pytest.mark.parametrize(
    ("text", "changed"),
    [
        ("ttl=40", {"ttl": 40}),
        ("synchronous_mode=true", {"synchronous_mode": "on"}),
        ("maximum_lag_on_failover=16kB", {"maximum_lag_on_failover": 16384}),
        ("master_start_timeout=0", {"primary_start_timeout": 0}),
        ("pause=on", {"paused": True}),
        ("incident_policy.crash_loop_limit=3", {"crash_loop_limit": 3}),
        ("fencing.margin=2", {"lease_margin": 2.0}),
        ("watchdog.mode=off", {"watchdog_mode": "off"}),
        ("pg1:postgresql.use_pg_rewind=false", {"use_pg_rewind": False}),
        ("pg2:ttl=40", {}),
    ],
)
def test_only_the_given_setting_changes(text: str, changed: dict[str, object]) -> None:
    settings, warnings = apply_changes(text)
    assert settings == SETTINGS.model_copy(update=changed)
    assert warnings == ()


def test_timers_are_corrected_as_the_daemon_does() -> None:
    settings, warnings = apply_changes("ttl=15")
    assert (settings.ttl, settings.loop_wait, settings.retry_timeout) == (20, 1, 9)
    assert warnings[0] == "ttl 15 is less than 20: 20 is used"


def test_tags_of_one_member_are_set_and_published() -> None:
    settings, _ = apply_changes("pg1:tags.nofailover=true")
    assert not settings.tags.may_lead
    assert json.loads(settings.tags.document) == {"nofailover": True}


def test_settings_derived_by_an_older_version_are_preserved() -> None:
    """Only the effect of the change is applied; other recorded settings stay as they
    were.
    """
    older = SETTINGS.model_copy(update={"lease_margin": 7.0})
    changes = ConfigOverrides((parse_override("ttl=40"),))
    configuration, _ = changes.apply("pg1", recorded_configuration(older))
    assert configuration.settings.lease_margin == 7.0
    assert configuration.settings.ttl == 40


def test_journal_without_a_configuration_is_reported() -> None:
    bare = recorded_configuration().model_copy(update={"document": "{}"})
    with pytest.raises(
        ConfigurationError, match="does not contain the effective configuration"
    ):
        ConfigOverrides((parse_override("ttl=40"),)).apply("pg1", bare)


def test_settings_are_replaced_only_in_states_that_contain_them() -> None:
    from regnal.actors.rest.actor import REST  # noqa: PLC0415

    other = SETTINGS.model_copy(update={"ttl": 40})
    state = replace_settings(REST.initial("pg1"), SETTINGS, other)
    assert state == REST.initial("pg1")
    own = replace(state, settings=SETTINGS)
    assert replace_settings(own, SETTINGS, other).settings == other
