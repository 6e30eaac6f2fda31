"""How loosely written or invalid configuration values are interpreted."""

import json
from pathlib import Path
from typing import Any

import pytest

from regnal.configuration.problems import ConfigurationError
from regnal.runtime.options import rest_options
from tests.regnal.configuration.builders import document, load_config, source

ABSENT = object()


def value_at(effective_document: dict[str, Any], path: str) -> Any:
    value: Any = effective_document
    for name in path.split("."):
        if name not in value:
            return ABSENT
        value = value[name]
    return value


def config_with(path: str, value: Any) -> dict[str, Any]:
    for name in reversed(path.split(".")):
        value = {name: value}
    return document(**value)


EMPTY = [
    ("log.dateformat", ABSENT),
    ("log.format", ABSENT),
    ("log.level", "INFO"),
    ("log.dir", ABSENT),
    ("log.file_num", 4),
    ("restapi.certfile", ABSENT),
    ("restapi.verify_client", "none"),
    ("restapi.allowlist", []),
    ("restapi.http_extra_headers", {}),
    ("restapi.connect_address", ABSENT),
    ("ctl.insecure", False),
    ("etcd3.password", ABSENT),
    ("etcd3.protocol", "http"),
    ("bootstrap.pg_hba", []),
    ("bootstrap.post_init", ABSENT),
    ("bootstrap.method", "initdb"),
    ("postgresql.config_dir", ABSENT),
    ("postgresql.callbacks", {}),
    ("postgresql.callbacks.on_start", ABSENT),
    ("postgresql.parameters", {}),
    ("postgresql.authentication.superuser", {}),
    ("postgresql.authentication.superuser.sslmode", ABSENT),
    ("postgresql.create_replica_methods", []),
    ("postgresql.use_pg_rewind", False),
    ("watchdog", {"mode": "automatic"}),
    ("tags.replicatefrom", ABSENT),
    ("tags.nofailover", ABSENT),
    ("thread_pool_size", 5),
]


@pytest.mark.parametrize(("path", "intended"), EMPTY)
def test_empty_string_is_treated_as_unset(
    path: str, intended: object, tmp_path: Path
) -> None:
    effective = load_config(config_with(path, ""), directory=tmp_path)
    value = value_at(effective.document, path)
    if isinstance(intended, dict) and intended:
        assert intended.items() <= value.items()
    else:
        assert value == intended
    assert not any("ignored" in warning for warning in effective.warnings)


@pytest.mark.parametrize(
    ("path", "value", "intended"),
    [
        ("postgresql.listen", "127.0.0.1", "127.0.0.1:5432"),
        ("postgresql.listen", "*", "*:5432"),
        ("postgresql.listen", "127.0.0.1,[::1]:5433", "127.0.0.1,[::1]:5433"),
        (
            "postgresql.listen",
            "127.0.0.1:5433,localhost:5433",
            "127.0.0.1,localhost:5433",
        ),
        (
            "postgresql.listen",
            ["127.0.0.1", "localhost:5433"],
            "127.0.0.1,localhost:5433",
        ),
        (
            "postgresql.create_replica_methods",
            {"basebackup": {"checkpoint": "fast"}},
            ["basebackup"],
        ),
        ("postgresql.create_replica_methods", ["basebackup", ""], ["basebackup"]),
        ("postgresql.pg_hba", "local all all trust", ["local all all trust"]),
        (
            "postgresql.pg_hba",
            "local all all trust\nhost a b c d\n",
            ["local all all trust", "host a b c d"],
        ),
        (
            "postgresql.pg_hba",
            ["", None, "local all all trust"],
            ["local all all trust"],
        ),
        (
            "postgresql.parameters",
            [{"work_mem": "4MB"}, {"port": 1}],
            {"work_mem": "4MB"},
        ),
        (
            "postgresql.parameters.shared_preload_libraries",
            ["pg_stat_statements", "auto_explain"],
            "pg_stat_statements,auto_explain",
        ),
        ("postgresql.parameters.archive_command", "", ""),
        ("bootstrap.initdb", "data-checksums", ["data-checksums"]),
        ("bootstrap.users", {"admin": None}, {"admin": {}}),
        ("restapi.verify_client", False, "none"),
        ("watchdog", False, {"mode": "off"}),
        ("watchdog", "required", {"mode": "required"}),
        ("watchdog.mode", True, "automatic"),
        ("etcd3.use_proxies", "no", False),
        ("postgresql.pg_ctl_timeout", "90", 90),
        ("tags.clonefrom", "yes", True),
    ],
)
def test_unambiguous_alternative_forms_are_accepted(
    path: str, value: Any, intended: Any, tmp_path: Path
) -> None:
    actual = value_at(
        load_config(config_with(path, value), directory=tmp_path).document, path
    )
    if isinstance(intended, dict):
        assert intended.items() <= actual.items()
    else:
        assert actual == intended


@pytest.mark.parametrize(
    ("path", "usual", "accepted", "too_small"),
    [
        ("thread_pool_size", 5, 6, 4),
        ("restapi.thread_pool_size", 5, 6, 4),
        ("restapi.request_queue_size", 5, 1, 0),
        ("thread_stack_size", 512 * 1024, 64 * 1024, 0),
    ],
)
def test_pool_and_queue_sizes_have_defaults_and_minimums(
    path: str, usual: int, accepted: int, too_small: int, tmp_path: Path
) -> None:

    def effective_value(configuration: dict[str, Any]) -> Any:
        return value_at(load_config(configuration, directory=tmp_path).document, path)

    assert effective_value(document()) == usual
    assert effective_value(config_with(path, accepted)) == accepted
    assert effective_value(config_with(path, too_small)) == usual


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("log.level", "loud"),
        ("log.mode", 644),
        ("log.format", "%(no"),
        ("thread_pool_size", 4),
        ("thread_stack_size", 100000),
        ("ctl.insecure", "maybe"),
        ("postgresql.use_pg_rewind", "maybe"),
        ("postgresql.callbacks.on_start", {"a": 1}),
        ("postgresql.parameters.work_mem", {"a": 1}),
        ("watchdog.safety_margin", "wide"),
        ("tags.nostream", "maybe"),
        ("tags.failover_priority", 1.5),
        ("journal.fsync", "maybe"),
    ],
)
def test_harmless_invalid_value_is_ignored_with_a_warning(
    path: str, value: Any, tmp_path: Path
) -> None:
    effective = load_config(config_with(path, value), directory=tmp_path)
    assert value_at(effective.document, path) != value
    assert any(f"ignored: {path}: " in warning for warning in effective.warnings)


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("restapi.auth", "operator"),
        ("restapi.authentication", ["operator", "secret"]),
        ("restapi.authentication.username", "operator"),
        ("restapi.authentification", {"username": "a", "password": "b"}),
        ("restapi.username", "operator"),
        ("restapi.allow_list", ["10.0.0.1"]),
        ("restapi.verify_client", "perhaps"),
        ("restapi.allowlist", {"a": 1}),
        ("restapi.allowlist_include_members", "maybe"),
        ("restapi.certfile", ["/etc/cert.pem"]),
        ("ctl.cacert", {"file": "/etc/ca.pem"}),
        ("etcd3.cacert", {"file": "/etc/ca.pem"}),
        ("postgresql.pg_hba", [{"host all all": "md5"}]),
        ("postgresql.pre_promote", {"command": "/bin/fence"}),
        ("fencing.guard", "maybe"),
        ("watchdog.mode", "maybe"),
        ("namespace", {"a": 1}),
    ],
)
def test_invalid_security_or_safety_option_prevents_startup(
    path: str, value: Any, tmp_path: Path
) -> None:
    with pytest.raises(ConfigurationError, match=path.rpartition(".")[0] or path):
        load_config(config_with(path, value), directory=tmp_path)


@pytest.mark.parametrize(
    ("restapi", "pair"),
    [
        ({"auth": "operator:se:cret"}, ("operator", "se:cret")),
        ({"authentication": "operator:secret"}, ("operator", "secret")),
        ({"authentication": {"username": "a", "password": "0123"}}, ("a", "0123")),
        ({"authentication": {"username": "a", "password": ""}}, ("a", "")),
        ({"authentication": {"username": "", "password": ""}}, ("", "")),
        ({"authentication": {}}, ("", "")),
        ({"authentication": ""}, ("", "")),
        ({"auth": ""}, ("", "")),
    ],
)
def test_any_authentication_setting_protects_the_api(
    restapi: dict[str, Any], pair: tuple[str, str], tmp_path: Path
) -> None:
    content = document() | {"restapi": {"listen": "127.0.0.1:8008", **restapi}}
    effective = load_config(content, directory=tmp_path)
    credentials = rest_options(effective).credentials
    assert credentials is not None
    assert (credentials.username, credentials.password) == pair
    has_warning = any(
        "restapi.authentication has no password" in w for w in effective.warnings
    )
    assert has_warning == (not pair[1])


@pytest.mark.parametrize("nothing", [None, "", {}])
def test_empty_dcs_section_does_not_override_a_configured_one(
    nothing: object, tmp_path: Path
) -> None:
    effective = load_config(document() | {"etcd": nothing}, directory=tmp_path)
    assert "etcd" not in effective.document


def test_list_items_after_an_empty_item_keep_their_original_text(
    tmp_path: Path,
) -> None:
    text = json.dumps(document())[:-1] + ', "consul": {"checks": ["", 0123, on]}}'
    effective = load_config(text, directory=tmp_path)
    assert effective.document["consul"]["checks"] == ["0123", "on"]


def test_last_value_of_a_duplicate_key_is_used(tmp_path: Path) -> None:
    text = json.dumps(document())[:-1] + ',\n"name": "beta"}'
    effective = load_config(text, directory=tmp_path)
    assert effective.settings.name == "beta"
    file = tmp_path / "regnal.yml"
    assert f"name is set twice; the last value is used ({file}, line 2)" in (
        effective.warnings
    )


def test_duplicate_section_cannot_drop_an_api_restriction(
    tmp_path: Path,
) -> None:
    first = {"restapi": {"listen": "127.0.0.1:1", "allowlist": ["10.0.0.1"]}}
    text = json.dumps(first)[:-1] + "," + json.dumps(document())[1:]
    with pytest.raises(ConfigurationError, match=r"restapi\.allowlist: is set only"):
        load_config(text, directory=tmp_path)


@pytest.mark.parametrize(
    ("bootstrap", "path"),
    [
        ({"method": "pgbackrest"}, "bootstrap.pgbackrest.command"),
        ({"dcs": {"synchronous_mode": "strict"}}, "bootstrap.dcs.synchronous_mode"),
        ({"pg_hba": [{"host all all": "md5"}]}, "bootstrap.pg_hba[0]"),
    ],
)
def test_bootstrap_error_disables_bootstrap_but_not_startup(
    bootstrap: dict[str, Any], path: str, tmp_path: Path
) -> None:
    effective = load_config(document(bootstrap=bootstrap), directory=tmp_path)
    assert not effective.settings.may_bootstrap
    expected = f"this member will not bootstrap a new cluster: {path}: "
    assert any(expected in warning for warning in effective.warnings)


def test_harmless_bootstrap_error_does_not_disable_bootstrap(
    tmp_path: Path,
) -> None:
    content = document(bootstrap={"dcs": {"slots": {"app": 0}, "loop_wait": "soon"}})
    assert load_config(content, directory=tmp_path).settings.may_bootstrap


def test_empty_slot_definition_in_the_dcs_is_a_physical_slot(tmp_path: Path) -> None:
    configuration = source(document(), directory=tmp_path)
    configuration.load()
    text = '{"slots": {"a": 0, "b": null, "c": "", "d": {}, "e": false}}'
    slots = configuration.with_dynamic(text).settings.slots
    assert [(slot.name, slot.type) for slot in slots] == [
        (name, "physical") for name in "abcde"
    ]
