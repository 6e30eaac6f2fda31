"""The settings that actors receive, including legacy layouts, timers and tags."""

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.watchdog.actor import WATCHDOG
from regnal.configuration.dynamic_cache_file import FILE_NAME
from regnal.configuration.settings import make_tags
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.configuration.timers import ClusterTimings, adjust_timings, lease_duration
from regnal.messages.cluster import Tags
from regnal.messages.fencing import ActivateWatchdog
from regnal.messages.masking import masked, masked_text
from regnal.messages.settings import (
    Callbacks,
    PermanentSlot,
    ReplicaMethod,
    SlotMatcher,
    StandbyCluster,
)
from tests.actors.builders import acquired, configured, phase, primary, start_actor
from tests.regnal.configuration.builders import document, load_config, source


def with_dynamic(
    dynamic: dict[str, Any], directory: Path, **sections: Any
) -> EffectiveConfiguration:
    configuration = source(document(**sections), directory=directory)
    configuration.load()
    return configuration.with_dynamic(json.dumps(dynamic))


@pytest.mark.parametrize(
    ("given", "then", "warned"),
    [
        ((30, 10, 10), (30, 10, 10), 0),
        ((20, 1, 3), (20, 1, 3), 0),
        ((10, 0, 1), (20, 1, 3), 3),
        ((30, 20, 10), (30, 10, 10), 1),
        ((20, 10, 10), (20, 1, 9), 1),
        ((30, 10, 60), (30, 1, 14), 1),
        ((-5, -5, -5), (20, 1, 3), 3),
    ],
)
def test_timers_are_corrected_with_a_warning(
    given: tuple[int, int, int], then: tuple[int, int, int], warned: int
) -> None:
    timers, warnings = adjust_timings(ClusterTimings(*given))
    assert timers == ClusterTimings(*then)
    assert len(warnings) == warned


@given(st.integers(-10, 10_000), st.integers(-10, 10_000), st.integers(-10, 10_000))
def test_corrected_timers_always_satisfy_the_constraint(
    ttl: int, loop_wait: int, retry_timeout: int
) -> None:
    timers, _ = adjust_timings(ClusterTimings(ttl, loop_wait, retry_timeout))
    assert timers.loop_wait + 2 * timers.retry_timeout <= timers.ttl
    assert timers.ttl >= 20
    assert timers.loop_wait >= 1
    assert timers.retry_timeout >= 3
    assert adjust_timings(timers) == (timers, [])


def test_the_stored_timers_are_not_changed(tmp_path: Path) -> None:
    effective = with_dynamic({"ttl": 20, "loop_wait": 10}, tmp_path)
    assert effective.settings.loop_wait == 1
    assert effective.settings.retry_timeout == 9
    assert effective.dynamic == '{"ttl": 20, "loop_wait": 10}'
    assert any(
        "loop_wait 1 and retry_timeout 9 are used" in w for w in effective.warnings
    )


def test_the_lease_margin_leaves_time_to_renew(tmp_path: Path) -> None:
    effective = load_config(document(fencing={"margin": 25}), directory=tmp_path)
    assert effective.settings.lease_margin == 10
    assert any("fencing.margin 25" in warning for warning in effective.warnings)


def test_a_lease_may_be_shorter_than_ttl(tmp_path: Path) -> None:
    effective = with_dynamic(
        {"loop_wait": 2, "retry_timeout": 5, "ttl": 20},
        tmp_path,
        fencing={"lease": 9},
        watchdog={"mode": "off"},
    )
    assert effective.settings.ttl == 9
    assert effective.settings.lease_margin == 2
    assert effective.warnings == ()


@pytest.mark.parametrize(
    ("requested", "watchdog_margin", "used", "reason"),
    [
        (25, None, 20, "fencing.lease 25 is more than ttl: 20 is used"),
        (8, None, 8, None),
        (
            4,
            None,
            8,
            "fencing.lease 4 is less than loop_wait 2 + retry_timeout 5 + 1: 8 is used",
        ),
        (
            9,
            5,
            13,
            (
                "fencing.lease 9 is less than loop_wait 2 + retry_timeout 5 + 1"
                " + watchdog.safety_margin 5: 13 is used; it would be sufficient with watchdog.mode off"
            ),
        ),
        (
            9,
            -1,
            16,
            (
                "fencing.lease 9 is less than twice loop_wait 2 + retry_timeout 5 + 1,"
                " for watchdog.safety_margin -1: 16 is used; it would be sufficient with watchdog.mode off"
            ),
        ),
        (9, 30, 20, None),
        (None, 5, 20, None),
    ],
)
def test_a_lease_leaves_time_to_renew_it_and_to_stop(
    requested: float | None,
    watchdog_margin: float | None,
    used: float,
    reason: str | None,
) -> None:
    lease, warnings = lease_duration(
        ClusterTimings(20, 2, 5), requested, watchdog_margin
    )
    assert lease == used
    if reason is not None:
        assert warnings == [reason]


@given(
    ttl=st.integers(20, 100),
    loop_wait=st.integers(1, 60),
    retry_timeout=st.integers(3, 60),
    requested=st.floats(3, 200),
    watchdog_margin=st.none() | st.integers(-1, 30),
)
def test_lease_is_always_long_enough_for_a_slow_renewal(
    ttl: int,
    loop_wait: int,
    retry_timeout: int,
    requested: float,
    watchdog_margin: int | None,
) -> None:
    timers, _ = adjust_timings(ClusterTimings(ttl, loop_wait, retry_timeout))
    lease, warnings = lease_duration(timers, requested, watchdog_margin)
    assert timers.loop_wait + timers.retry_timeout + 1 <= lease <= timers.ttl
    assert (lease == requested) or warnings


def test_published_urls_are_well_formed_and_contain_no_credentials(
    tmp_path: Path,
) -> None:
    """CFG-21, CFG-33, P-CFG-06: URLs have brackets around IPv6 addresses and the
    database name.

    DCS-03: they contain no credentials.
    """
    account = {"username": "boss", "password": "s3cret"}
    effective = load_config(
        document(
            restapi={"listen": "::1:8008", "certfile": "/cert"},
            postgresql={
                "listen": "10.0.0.1,::1:5433",
                "connect_address": "fe80::1:5434",
                "proxy_address": "[::2]:6432",
                "database": "ops",
                "authentication": {"superuser": account, "replication": account},
            },
        ),
        directory=tmp_path,
    )
    assert effective.settings.api_url == "https://[::1]:8008/patroni"
    assert effective.settings.conn_url == "postgres://[fe80::1]:5434/ops"
    assert effective.settings.proxy_url == "postgres://[::2]:6432/ops"


def test_a_connect_address_is_the_first_listen_address_by_default(
    tmp_path: Path,
) -> None:
    effective = load_config(
        document(postgresql={"listen": "10.0.0.1,10.0.0.2:5433"}), directory=tmp_path
    )
    assert effective.settings.conn_url == "postgres://10.0.0.1:5433/postgres"
    assert effective.settings.proxy_url is None


def test_wildcard_listen_address_without_connect_address_warns(tmp_path: Path) -> None:
    effective = load_config(
        document(restapi={"listen": "0.0.0.0:8008"}, postgresql={"listen": "*:5432"}),
        directory=tmp_path,
    )
    text = "\n".join(effective.warnings)
    assert "restapi.connect_address is missing: other members cannot reach" in text
    assert "postgresql.connect_address is missing: other members cannot" in text


def test_incident_policy_is_cluster_wide(tmp_path: Path) -> None:
    """All members must agree on it, so it is valid only in the dynamic configuration."""
    policy = {"min_time_between_failovers": "10min", "crash_loop_limit": 3}
    settings = with_dynamic({"incident_policy": policy}, tmp_path).settings
    assert settings.min_time_between_failovers == 600
    assert (settings.crash_loop_limit, settings.crash_loop_window) == (3, 600)
    local = load_config(document(incident_policy=policy), directory=tmp_path)
    assert local.settings.min_time_between_failovers == 0
    assert any("incident_policy" in warning for warning in local.warnings)


@pytest.mark.parametrize(
    ("policy", "option"),
    [
        ({"min_time_between_failovers": -1}, "min_time_between_failovers"),
        ({"min_time_between_failovers": "soon"}, "min_time_between_failovers"),
        ({"crash_loop_limit": 101}, "crash_loop_limit"),
        ({"crash_loop_limit": "many"}, "crash_loop_limit"),
        ({"crash_loop_window": 0}, "crash_loop_window"),
    ],
)
def test_invalid_incident_policy_is_ignored(
    policy: dict[str, Any], option: str, tmp_path: Path
) -> None:
    effective = with_dynamic({"incident_policy": policy}, tmp_path)
    assert getattr(effective.settings, option) in (0, 600)
    assert any(f"incident_policy.{option}" in w for w in effective.warnings)


def test_explanations_can_be_switched_off(tmp_path: Path) -> None:
    effective = load_config(
        document(), {"REGNAL_INCIDENTS_EXPLAIN": "off"}, directory=tmp_path
    )
    assert not effective.settings.explain_incidents


def test_settings_of_the_cluster(tmp_path: Path) -> None:
    settings = with_dynamic(
        {
            "ttl": "1min",
            "maximum_lag_on_failover": "2MB",
            "synchronous_mode": "quorum",
            "synchronous_mode_strict": "on",
            "synchronous_node_count": 0,
            "failsafe_mode": True,
            "pause": True,
            "member_slots_ttl": "30min",
            "slots": {
                "a": None,
                "b": {"type": "logical", "database": "d", "plugin": "pgoutput"},
                "c": {"cluster_type": "standby"},
            },
            "ignore_slots": [{"name": "x", "type": "logical"}, {"plugin": "wal2json"}],
            "standby_cluster": {
                "host": "h1,h2",
                "port": 5433,
                "primary_slot_name": "s",
            },
        },
        tmp_path,
    ).settings
    assert settings.ttl == 60
    assert settings.maximum_lag_on_failover == 2 * 1024**2
    assert settings.synchronous_mode == "quorum"
    assert settings.synchronous_mode_strict
    assert settings.synchronous_node_count == 1
    assert not settings.is_synchronous  # ignored in a standby cluster
    assert settings.failsafe_mode
    assert settings.paused
    assert settings.member_slots_ttl == 1800
    assert settings.slots == (
        PermanentSlot(name="a"),
        PermanentSlot(name="b", type="logical", database="d", plugin="pgoutput"),
        PermanentSlot(name="c", cluster_type="standby"),
    )
    assert settings.ignore_slots == (
        SlotMatcher(name="x", type="logical"),
        SlotMatcher(plugin="wal2json"),
    )
    assert settings.standby_cluster == StandbyCluster(
        host="h1,h2", port="5433", primary_slot_name="s"
    )


@pytest.mark.parametrize(
    ("section", "is_standby_cluster"),
    [
        ({}, False),
        (None, False),
        ({"primary_slot_name": "x"}, False),
        ({"host": "x"}, True),
        ({"port": 1}, True),
        ({"restore_command": "x"}, True),
    ],
)
def test_standby_cluster_requires_a_replication_source(
    section: dict[str, Any] | None, is_standby_cluster: bool, tmp_path: Path
) -> None:
    settings = with_dynamic({"standby_cluster": section}, tmp_path).settings
    assert settings.is_standby_cluster is is_standby_cluster


@pytest.mark.parametrize("port", [5433, "5433"])
def test_standby_cluster_port_is_a_number_or_a_string(
    port: object, tmp_path: Path
) -> None:
    """SBY-02, SBY-06: the replica methods are a list, and one of them may need no
    source.
    """
    document = {
        "standby_cluster": {"port": port, "create_replica_methods": ["barman"]},
        "postgresql": {"barman": {"command": "restore", "no_leader": True}},
    }
    remote = with_dynamic(document, tmp_path).settings.standby_cluster
    assert remote == StandbyCluster(
        port="5433", create_replica_methods=("barman",), can_do_without_source=True
    )


@pytest.mark.parametrize(
    ("value", "mode"),
    [(True, "on"), (False, "off"), ("on", "on"), ("Quorum", "quorum"), ("no", "off")],
)
def test_synchronous_modes(value: object, mode: str, tmp_path: Path) -> None:
    assert with_dynamic(
        {"synchronous_mode": value}, tmp_path
    ).settings.synchronous_mode == (mode)


def test_settings_of_postgresql(tmp_path: Path) -> None:
    settings = with_dynamic(
        {"postgresql": {"use_pg_rewind": True, "use_slots": False}},
        tmp_path,
        postgresql={
            "create_replica_methods": ["restore", "basebackup"],
            "restore": {"command": "x", "no_leader": True, "keep_data": "yes"},
            "callbacks": {"on_start": "/cb"},
            "pre_promote": "/pp",
            "parameters": {"Synchronous_Standby_Names": "x"},
        },
    ).settings
    assert settings.use_pg_rewind
    assert not settings.use_slots
    assert settings.replica_methods == (
        ReplicaMethod(name="restore", needs_source=False, keep_data=True),
        ReplicaMethod(name="basebackup", needs_source=True, keep_data=False),
    )
    assert settings.callbacks == Callbacks(on_start=True, pre_promote=True)
    assert settings.synchronous_standby_names == "x"


def test_bootstrap_dcs_section_is_the_initial_dynamic_configuration(
    tmp_path: Path,
) -> None:
    """CFG-10, CFG-16: it applies until the DCS has a configuration, and is written
    there unchanged, including unknown keys.
    """
    effective = load_config(
        document(bootstrap={"dcs": {"ttl": 60, "theirs": 1}}), directory=tmp_path
    )
    assert effective.settings.may_bootstrap
    assert effective.settings.ttl == 60
    assert json.loads(effective.settings.bootstrap_config) == {"ttl": 60, "theirs": 1}
    assert effective.dynamic is None
    empty = json.dumps(document())[:-1] + ',\n"bootstrap":\n}'
    assert load_config(empty, directory=tmp_path).settings.may_bootstrap


def test_watchdog_of_a_new_cluster_uses_the_bootstrap_timers(
    tmp_path: Path,
) -> None:
    """P-CFG-19: the DCS has no configuration yet."""
    settings = load_config(
        document(bootstrap={"dcs": {"ttl": 60}}), directory=tmp_path
    ).settings
    applied = configured().model_copy(update={"settings": settings})
    result = start_actor(
        WATCHDOG, applied, primary(), phase("primary"), acquired(160.0)
    )
    assert result.of(ActivateWatchdog) == (ActivateWatchdog(timeout=55),)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("master_start_timeout", "primary_start_timeout"),
        ("master_stop_timeout", "primary_stop_timeout"),
    ],
)
def test_old_names_of_timeouts(old: str, new: str, tmp_path: Path) -> None:
    """CFG-08, OPS-09, P-NAMES-02: the new name wins if both are there."""
    alone = with_dynamic({old: 7}, tmp_path).settings
    assert getattr(alone, new) == 7
    both = with_dynamic({old: 7, new: 8}, tmp_path).settings
    assert getattr(both, new) == 8
    first = load_config(
        document(bootstrap={"dcs": {old: 9}}), directory=tmp_path
    ).settings
    assert getattr(first, new) == 9


@pytest.mark.parametrize("old", ["permanent_slots", "permanent_replication_slots"])
def test_old_names_of_slots(old: str, tmp_path: Path) -> None:
    settings = with_dynamic({old: {"a": {"type": "physical"}}}, tmp_path).settings
    assert settings.slots == (PermanentSlot(name="a"),)


def test_layout_before_patroni_1_0_is_accepted(tmp_path: Path) -> None:
    content = document(
        name=None,
        etcd3=None,
        zookeeper={"hosts": ["z:1"], "exhibitor": {"hosts": ["e"], "port": 8181}},
        postgresql={
            "authentication": None,
            "name": "old",
            "replication": {"username": "r", "password": "1", "network": "10.0.0.0/8"},
            "superuser": {"username": "s", "password": "2"},
            "pg_rewind": {"username": "w", "password": "3"},
            "create_replica_method": ["m", "basebackup"],
            "m": {"command": "x", "no_master": 1},
        },
        bootstrap={"post_init": "/script"},
    )
    effective = load_config(content, directory=tmp_path)
    assert effective.settings.name == "old"
    assert effective.settings.use_pg_rewind
    assert not effective.settings.replica_methods[0].needs_source
    assert effective.document["postgresql"]["authentication"] == {
        "replication": {"username": "r", "password": "1"},
        "superuser": {"username": "s", "password": "2"},
        "rewind": {"username": "w", "password": "3"},
    }
    assert effective.document["exhibitor"]["hosts"] == ["e"]
    assert "zookeeper" not in effective.document
    assert effective.document["bootstrap"]["post_bootstrap"] == "/script"
    assert effective.warnings == ()


def test_authentication_section_overrides_legacy_accounts(tmp_path: Path) -> None:
    content = document(postgresql={"replication": {"username": "old"}})
    accounts = load_config(content, directory=tmp_path).document["postgresql"][
        "authentication"
    ]
    assert accounts["replication"]["username"] == "replicator"


def test_bootstrap_works_without_users_or_superuser(tmp_path: Path) -> None:
    content = document(bootstrap={"users": None, "initdb": None})
    assert load_config(content, directory=tmp_path).settings.may_bootstrap


@pytest.mark.parametrize(
    ("section", "tags", "warned"),
    [
        ({}, Tags(), False),
        ({"nofailover": True}, Tags(nofailover=True), False),
        ({"failover_priority": 0}, Tags(failover_priority=0), False),
        (
            {"nofailover": True, "failover_priority": 0},
            Tags(nofailover=True, failover_priority=0),
            False,
        ),
        (
            {"nofailover": True, "failover_priority": 2},
            Tags(nofailover=True, failover_priority=2),
            True,
        ),
        ({"nofailover": False, "failover_priority": 0}, Tags(), True),
        ({"nosync": False, "sync_priority": 0}, Tags(), True),
        (
            {"replicatefrom": "b", "clonefrom": True},
            Tags(replicatefrom="b", clonefrom=True),
            False,
        ),
    ],
)
def test_tags(section: dict[str, Any], tags: Tags, warned: bool) -> None:
    """CFG-39, P-CFG-30: the boolean tag takes precedence over a conflicting priority."""
    actual, warnings = make_tags(section, section)
    assert actual.model_copy(update={"document": "{}"}) == tags
    assert bool(warnings) is warned


def test_tags_are_published_as_they_were_written(tmp_path: Path) -> None:
    """CFG-39: strings remain strings; false flags are published only if Patroni
    publishes them.
    """
    written = {
        "nofailover": False,
        "failover_priority": "1",
        "nosync": "off",
        "clonefrom": "true",
        "noloadbalance": False,
        "nostream": 0,
        "az": "eu-1",
        "n": 3,
        "digits": "007",
        "l": [1],
        "empty": "",
        "none": None,
    }
    settings = load_config(document(tags=written), directory=tmp_path).settings
    del written["noloadbalance"], written["nostream"]
    assert json.loads(settings.tags.document) == written
    assert settings.tags.clonefrom


def test_masked_configuration_and_settings_contain_no_secret(tmp_path: Path) -> None:
    """SEC: messages, the journal and the log contain only masked values."""
    content = document(
        etcd3={"password": "hunter1", "url": "https://u:hunter2@h:1"},
        restapi={
            "authentication": {"username": "u", "password": "hunter3"},
            "keyfile_password": "hunter4",
        },
        postgresql={
            "authentication": {"superuser": {"password": "hunter5"}},
            "recovery_conf": {"primary_conninfo": "host=x password=hunter6 user=y"},
            "m": {"command": "restore --password hunter7", "token": "hunter8"},
        },
        bootstrap={"users": {"a": {"password": "hunter9"}}},
        nats={
            "servers": ["nats://u:hunter1@h"],
            "username": "u",
            "password": "hunter0",
        },
    )
    effective = load_config(content, directory=tmp_path)
    assert "hunter" not in effective.masked
    assert "hunter" not in effective.settings.model_dump_json()
    assert "hunter" not in repr(effective.settings)
    assert json.loads(effective.masked)["etcd3"]["password"] == "***"


@pytest.mark.parametrize(
    ("text", "then"),
    [
        ("postgres://u:p@h/db", "postgres://u:***@h/db"),
        ("password=x user=y", "password=*** user=y"),
        ("password = 'x y' user=y", "password = *** user=y"),
        ("PGPASSWORD=x cmd", "PGPASSWORD=*** cmd"),
        ("scram-sha-256", "scram-sha-256"),
        ("http://u:p/q@h:1", "http://u:***@h:1"),
    ],
)
def test_passwords_inside_texts_are_masked(text: str, then: str) -> None:
    assert masked_text(text) == then
    assert masked({"a": [text]}) == {"a": [then]}


def data_directory(tmp_path: Path, mode: int = 0o700) -> Path:
    data = tmp_path / "data"
    (data / "global").mkdir(parents=True)
    (data / "global" / "pg_control").write_bytes(b"x")
    data.chmod(mode)
    return data


def test_the_dynamic_configuration_is_kept_with_the_data(tmp_path: Path) -> None:
    data = data_directory(tmp_path)
    content = document(postgresql={"data_dir": str(data)})
    configuration = source(content, directory=tmp_path)
    configuration.load()
    configuration.with_dynamic('{"ttl": 50}')
    assert (data / FILE_NAME).read_text() == '{"ttl": 50}'
    assert (data / FILE_NAME).stat().st_mode & 0o777 == 0o600
    again = load_config(content, directory=tmp_path)
    assert again.settings.ttl == 50
    assert again.dynamic == '{"ttl": 50}'


def test_saved_dynamic_configuration_follows_data_directory_permissions(
    tmp_path: Path,
) -> None:
    data = data_directory(tmp_path, 0o750)
    configuration = source(
        document(postgresql={"data_dir": str(data)}), directory=tmp_path
    )
    configuration.load()
    configuration.with_dynamic("{}")
    assert (data / FILE_NAME).stat().st_mode & 0o777 == 0o640


def test_dynamic_configuration_is_not_saved_in_an_empty_data_directory(
    tmp_path: Path,
) -> None:
    """CFG-16: an empty directory must stay empty for initdb."""
    data = tmp_path / "data"
    data.mkdir()
    content = document(postgresql={"data_dir": str(data)})
    configuration = source(content, directory=tmp_path)
    configuration.load()
    configuration.with_dynamic('{"ttl": 50}')
    assert list(data.iterdir()) == []
    (data / "global").mkdir()
    (data / "global" / "pg_control").write_bytes(b"x")
    configuration.save_dynamic_copy()
    assert (data / FILE_NAME).read_text() == '{"ttl": 50}'


@pytest.mark.parametrize("text", ["", "{", "[]", "\0"])
def test_damaged_saved_dynamic_configuration_is_ignored(
    text: str, tmp_path: Path
) -> None:
    """CFG-16: the DCS is authoritative."""
    data = data_directory(tmp_path)
    (data / FILE_NAME).write_text(text)
    effective = load_config(
        document(postgresql={"data_dir": str(data)}), directory=tmp_path
    )
    assert effective.settings.ttl == 30
    assert effective.dynamic is None
    assert any("is ignored" in warning for warning in effective.warnings)


@pytest.mark.parametrize("name", ["regnal0.yml", "regnal1.yml", "regnal2.yml"])
def test_the_examples_load_without_a_warning(name: str) -> None:
    path = Path(__file__).parents[3] / "examples" / name
    assert ConfigurationSource(path, {}).load().warnings == ()


def test_the_dynamic_configuration_of_the_contract_loads(tmp_path: Path) -> None:
    """Covers docs/wire-contract.md 13."""
    dynamic = {
        "ttl": 30,
        "loop_wait": 10,
        "retry_timeout": 10,
        "synchronous_mode": True,
        "postgresql": {"use_pg_rewind": True, "parameters": {"max_connections": 200}},
        "slots": {"cdc": {"type": "logical", "database": "app", "plugin": "pgoutput"}},
    }
    effective = with_dynamic(dynamic, tmp_path)
    assert effective.warnings == ()
    assert effective.settings.is_synchronous
    assert effective.settings.slots[0].name == "cdc"


QUORUM = {"synchronous_mode": "quorum", "takeover_after": "2500ms"}


@pytest.mark.parametrize(
    ("dynamic", "sections", "reason"),
    [
        pytest.param(QUORUM, {}, None, id="quorum mode"),
        pytest.param({"synchronous_mode": "quorum"}, {}, None, id="not configured"),
        pytest.param(
            {**QUORUM, "synchronous_mode": True}, {}, None, id="priority mode"
        ),
        pytest.param(
            {**QUORUM, "synchronous_mode": False},
            {},
            "synchronous_mode",
            id="asynchronous",
        ),
        pytest.param(
            QUORUM, {"fencing": {"guard": "off"}}, "fencing.guard: on", id="no guard"
        ),
        pytest.param(
            {**QUORUM, "takeover_after": 16}, {}, "half of the lease", id="too long"
        ),
        pytest.param(
            QUORUM,
            {"etcd3": None, "etcd": {"host": "127.0.0.1:2379"}},
            "etcd3",
            id="unsupported DCS",
        ),
    ],
)
def test_takeover_is_enabled_only_if_its_preconditions_hold(
    dynamic: dict[str, Any],
    sections: dict[str, Any],
    reason: str | None,
    tmp_path: Path,
) -> None:
    """TAKE-07: otherwise a warning gives the reason, and failover waits for the lease."""
    effective = with_dynamic(dynamic, tmp_path, **sections)
    text = " ".join(effective.warnings)
    if reason is None:
        expected = 2.5 if "takeover_after" in dynamic else None
        assert effective.settings.takeover_after == expected
        assert effective.settings.no_takeover is None
        assert "takeover_after" not in text
    else:
        assert effective.settings.takeover_after is None
        assert reason in (effective.settings.no_takeover or "")
        assert "takeover_after" in text
        assert reason in text


def test_new_cluster_does_not_inherit_the_restore_of_a_copied_configuration(
    tmp_path: Path,
) -> None:
    copied = {"ttl": 60, "restore": {"step": "accepted", "host": "pg1", "timeline": 5}}
    effective = load_config(document(bootstrap={"dcs": copied}), directory=tmp_path)
    assert json.loads(effective.settings.bootstrap_config) == {"ttl": 60}
