"""The types, defaults and error messages of all options."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.bridges.schema.types import (
    Anything,
    Items,
    LogFormat,
    Node,
    Option,
    Section,
)
from regnal.configuration.problems import ConfigurationError, OptionPath, format_path
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.source import ConfigurationSource
from regnal.configuration.tree import ConfigurationTree
from regnal.configuration.validation import validate_tree, with_defaults
from tests.bridges.schema.test_values import JSON_VALUES
from tests.regnal.configuration.builders import document, load_config, source


def leaves(node: Node, path: OptionPath = ()) -> Iterator[tuple[OptionPath, Node]]:
    """Yield every schema node with its path, using a placeholder for user-defined keys."""
    yield path, node
    match node:
        case Section():
            for name, entry in node.entries.items():
                yield from leaves(entry, (*path, name))
            if node.others is not None:
                yield from leaves(node.others, (*path, "zzz"))
        case Items():
            yield from leaves(node.item, (*path, 0))
        case Option():
            pass


def nested(path: OptionPath, value: Any) -> Any:
    for part in reversed(path):
        value = [value] if part == 0 else {part: value}
    return value


def invalid_value_for(node: Node) -> Any:
    """Return a value of the wrong type for `node`."""
    return 7.5 if isinstance(node, Section | Items) else {"no": ["value"]}


STRICT = [
    pytest.param(schema, path, node, id=f"{name} {format_path(path)}")
    for name, schema in (("local", LOCAL_SCHEMA), ("dynamic", DYNAMIC_SCHEMA))
    for path, node in leaves(schema)
    if path
    and not (isinstance(node, Option) and isinstance(node.kind, Anything))
    and path not in (("postgresql", "zzz"), ("bootstrap", "dcs", "postgresql", "zzz"))
    and path != ("bootstrap", "zzz")
]


@pytest.mark.parametrize(("schema", "path", "node"), STRICT)
def test_a_wrong_type_is_named_with_its_path(
    schema: Section, path: OptionPath, node: Node
) -> None:
    """CFG-13, CFG-19: this holds for every option."""
    checked = validate_tree(
        schema, ConfigurationTree(nested(path, invalid_value_for(node)))
    )
    assert [problem.path for problem in checked.problems] == [format_path(path)]
    assert checked.problems[0].remedy


@pytest.mark.parametrize(("schema", "path", "node"), STRICT)
def test_null_is_treated_as_unset(
    schema: Section, path: OptionPath, node: Node
) -> None:
    checked = validate_tree(schema, ConfigurationTree(nested(path, None)))
    assert checked.problems == []


@given(st.dictionaries(st.sampled_from([*LOCAL_SCHEMA.entries, "other"]), JSON_VALUES))
def test_any_local_document_is_accepted_or_rejected(written: dict[str, Any]) -> None:
    checked = validate_tree(LOCAL_SCHEMA, ConfigurationTree(written))
    if not checked.problems:
        json.dumps(with_defaults(LOCAL_SCHEMA, checked.document), allow_nan=False)


@given(
    st.dictionaries(st.sampled_from([*DYNAMIC_SCHEMA.entries, "other"]), JSON_VALUES),
    st.dictionaries(
        st.sampled_from([*DYNAMIC_SCHEMA.entries["postgresql"].entries, "x"]),  # type: ignore[union-attr]  # it is a section
        JSON_VALUES,
    ),
)
def test_any_dynamic_configuration_is_used_or_rejected(
    tmp_path_factory: pytest.TempPathFactory,
    written: dict[str, Any],
    postgresql: dict[str, Any],
) -> None:
    """CFG-13: Hypothesis generates what another program might write to the DCS."""
    configuration = source(document(), directory=tmp_path_factory.mktemp("any"))
    configuration.load()
    for text in (
        json.dumps(written | {"postgresql": postgresql}),
        json.dumps(written),
    ):
        with contextlib.suppress(ConfigurationError):
            assert configuration.with_dynamic(text).dynamic == text


@given(
    st.dictionaries(
        st.sampled_from([*LOCAL_SCHEMA.entries, "master_start_timeout", "other"]),
        JSON_VALUES,
    ),
    st.dictionaries(
        st.sampled_from(
            [
                *LOCAL_SCHEMA.entries["postgresql"].entries,  # type: ignore[union-attr]  # it is a section
                "replication",
                "pg_rewind",
                "name",
                "create_replica_method",
                "x",
            ]
        ),
        JSON_VALUES,
    ),
)
def test_any_whole_configuration_is_used_or_rejected(
    written: dict[str, Any], postgresql: dict[str, Any]
) -> None:
    base = document()
    for content in (
        base | written,
        base | {"postgresql": base["postgresql"] | postgresql},
        base | {"bootstrap": {"dcs": written | {"postgresql": postgresql}}},
    ):
        environ = {"PATRONI_CONFIGURATION": json.dumps(content)}
        with contextlib.suppress(ConfigurationError):
            json.loads(ConfigurationSource(None, environ).load().masked)


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("ttl", 30),
        ("loop_wait", 10),
        ("retry_timeout", 10),
        ("maximum_lag_on_failover", 1048576),
        ("maximum_lag_on_syncnode", -1),
        ("check_timeline", False),
        ("max_timelines_history", 0),
        ("primary_start_timeout", 300),
        ("primary_stop_timeout", 0),
        ("synchronous_mode", "off"),
        ("synchronous_mode_strict", False),
        ("synchronous_node_count", 1),
        ("failsafe_mode", False),
        ("paused", False),
        ("member_slots_ttl", 1800),
        ("slots", ()),
        ("ignore_slots", ()),
        ("standby_cluster", None),
        ("use_slots", True),
        ("use_pg_rewind", False),
        ("pg_ctl_timeout", 60),
        ("watchdog_mode", "automatic"),
        ("watchdog_safety_margin", 5),
        ("guard", True),
        ("min_time_between_failovers", 0),
        ("crash_loop_limit", 0),
        ("crash_loop_window", 600),
        ("explain_incidents", True),
        ("may_bootstrap", False),
        ("bootstrap_config", "{}"),
    ],
)
def test_defaults(option: str, value: object, tmp_path: Path) -> None:
    """CFG-08, RWD-01: options that are not set get their default values."""
    settings = load_config(document(), directory=tmp_path).settings
    assert getattr(settings, option) == value


@pytest.mark.parametrize(
    ("written", "path", "value"),
    [
        ("{log: {level: debug}}", "log.level", "DEBUG"),
        ("{log: {mode: 0640}}", "log.mode", 0o640),
        ("{log: {mode: '0640'}}", "log.mode", 0o640),
        ("{log: {mode: 416}}", "log.mode", 0o640),
        ("{log: {file_size: 10MB}}", "log.file_size", 10 * 1024**2),
        ("{watchdog: {mode: off}}", "watchdog.mode", "off"),
        ("{watchdog: {mode: Required}}", "watchdog.mode", "required"),
        ("{watchdog: {mode: require}}", "watchdog.mode", "required"),
        ("{watchdog: {mode: auto}}", "watchdog.mode", "automatic"),
        ("{watchdog: {mode: disabled}}", "watchdog.mode", "off"),
        ("{fencing: {guard: off}}", "fencing.guard", "off"),
        ("{fencing: {margin: 2.5}}", "fencing.margin", 2.5),
        ("{incidents: {explain: false}}", "incidents.explain", "off"),
        ("{journal: {max_segment_size: 1MB}}", "journal.max_segment_size", 1024**2),
        ("{journal: {patience: 50ms}}", "journal.patience", 0.05),
        ("{thread_stack_size: 128kB}", "thread_stack_size", 131072),
        (
            "{restapi: {authentication: {username: on, password: 0123}}}",
            "restapi.authentication",
            {"username": "on", "password": "0123"},
        ),
        (
            "{postgresql: {create_replica_methods: 'a, basebackup'}}",
            "postgresql.create_replica_methods",
            ["a", "basebackup"],
        ),
        (
            "{postgresql: {basebackup: {max-rate: 100M}}}",
            "postgresql.basebackup",
            [{"max-rate": "100M"}],
        ),
        (
            "{postgresql: {basebackup: [verbose, {max-rate: 1}]}}",
            "postgresql.basebackup",
            ["verbose", {"max-rate": 1}],
        ),
        (
            "{bootstrap: {initdb: {encoding: UTF8, locale: C}}}",
            "bootstrap.initdb",
            [{"encoding": "UTF8"}, {"locale": "C"}],
        ),
        ("{etcd3: {hosts: 'a:1,b:2'}}", "etcd3.hosts", ["a:1", "b:2"]),
        ("{tags: {x: [1, {y: null}]}}", "tags.x", [1, {"y": None}]),
        (
            "{postgresql: {parameters: {fsync: off, port: 1, a.b: 'c'}}}",
            "postgresql.parameters",
            {"fsync": False, "a.b": "c"},
        ),
    ],
)
def test_accepted_option_spellings(
    written: str, path: str, value: object, tmp_path: Path
) -> None:
    (tmp_path / "10.yml").write_text(json.dumps(document()))
    (tmp_path / "20.yml").write_text(written)
    found: Any = ConfigurationSource(tmp_path, {}).load().document
    for name in path.split("."):
        found = found[name]
    assert found == value


def test_value_that_is_joined_to_its_option_is_not_shown(tmp_path: Path) -> None:
    text = (
        json.dumps(document())[:-1] + ', "ctl": {authentication: {password:hunter2}}}'
    )
    warnings = "\n".join(load_config(text, directory=tmp_path).warnings)
    assert "put a space after the colon" in warnings
    assert "hunter2" not in warnings


def test_rest_of_a_password_after_a_comma_is_not_shown(tmp_path: Path) -> None:
    text = (
        json.dumps(document())[:-1]
        + ', "ctl": {authentication: {username: u, password: a,hunter2}}}'
    )
    warnings = "\n".join(load_config(text, directory=tmp_path).warnings)
    assert "put a password in quotes" in warnings
    assert "hunter2" not in warnings


def test_an_unknown_option_is_a_warning_with_the_nearest_name(tmp_path: Path) -> None:
    text = (
        json.dumps(document())[:-1]
        + ',\n"nmae": 1,\n"loging": {"level": "x"},\n"zzz": 1}'
    )
    effective = load_config(text, directory=tmp_path)
    file = tmp_path / "regnal.yml"
    assert (
        f"nmae is not a known option; did you mean name? ({file}, line 2)"
        in effective.warnings
    )
    assert f"zzz is not a known option ({file}, line 4)" in effective.warnings


def test_a_misspelt_option_of_postgresql_is_not_taken_for_a_method(
    tmp_path: Path,
) -> None:
    content = document(
        postgresql={
            "datadir": "/x",
            "authentification": {"superuser": {"username": "x"}},
            "pgbackrest": {"command": "restore", "keep_data": True},
        }
    )
    effective = load_config(content, directory=tmp_path)
    text = "\n".join(effective.warnings)
    assert "postgresql.datadir is not a known option; did you mean data_dir?" in text
    assert (
        "postgresql.authentification is not a known option; did you mean auth" in text
    )
    assert "pgbackrest" not in text


@pytest.mark.parametrize("missing", ["name", "scope", "restapi", "postgresql", "etcd3"])
def test_missing_required_options_are_reported(missing: str, tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError) as caught:
        load_config(document(**{missing: None}), directory=tmp_path)
    paths = [problem.path for problem in caught.value.problems]
    expected = {
        "name": ["name"],
        "scope": ["scope"],
        "restapi": ["restapi.listen"],
        "postgresql": [
            "postgresql.listen",
            "postgresql.data_dir",
            "postgresql.authentication.replication.username",
        ],
        "etcd3": ["dcs"],
    }
    assert paths == expected[missing]


def test_missing_dcs_error_lists_the_supported_types(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="consul, etcd, etcd3, exhibitor, kub"):
        load_config(document(etcd3=None), directory=tmp_path)


def test_error_shows_value_location_and_remedy_but_no_secret(tmp_path: Path) -> None:
    text = json.dumps(document())[:-1] + ',\n"fencing": {"guard": "maybe"}}'
    with pytest.raises(ConfigurationError) as caught:
        load_config(text, directory=tmp_path)
    assert str(caught.value) == (
        "fencing.guard: 'maybe' is not an allowed value; specify on or off "
        f"({tmp_path}/regnal.yml, line 2)"
    )
    content = document(etcd3={"password": {"secret": "hunter2"}})
    with pytest.raises(ConfigurationError) as caught:
        load_config(content, directory=tmp_path)
    assert "etcd3.password: the value is not a string" in str(caught.value)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize(
    ("sections", "path"),
    [
        (
            {"restapi": {"authentication": {"username": "a"}}},
            "restapi.authentication.password",
        ),
        ({"ctl": {"authentication": {"password": "a"}}}, "ctl.authentication.username"),
        (
            {"restapi": {"verify_client": "required", "certfile": "/c"}},
            "restapi.cafile",
        ),
        ({"journal": {"dir": "/nowhere/data/journal"}}, "journal.dir"),
        ({"journal": {"dir": "/nowhere/data"}}, "journal.dir"),
        ({"journal": {"dir": "/nowhere/x/../data/journal"}}, "journal.dir"),
        ({"etcd3": None, "etcd": {}}, "etcd.host"),
        ({"etcd3": None, "zookeeper": {}}, "zookeeper.hosts"),
        ({"etcd3": None, "raft": {"password": "a"}}, "raft.self_addr"),
        ({"etcd3": None, "kubernetes": {}}, "kubernetes.labels"),
        ({"name": "a/b"}, "name"),
        ({"scope": ""}, "scope"),
        ({"postgresql": {"connect_address": "a b:1"}}, "postgresql.connect_address"),
    ],
)
def test_inconsistent_options_are_reported(
    sections: dict[str, Any], path: str, tmp_path: Path
) -> None:
    with pytest.raises(ConfigurationError) as caught:
        load_config(document(**sections), directory=tmp_path)
    assert [problem.path for problem in caught.value.problems] == [path]


def test_consul_needs_no_address(tmp_path: Path) -> None:
    effective = load_config(document(etcd3=None, consul={}), directory=tmp_path)
    assert effective.document["consul"]["consistency"] == "default"


def test_log_formats() -> None:
    kind = LogFormat()
    assert kind.parse(["a", {"b": "c"}], None) == ["a", {"b": "c"}]
    assert kind.parse("%(message)s", "%(message)s") == "%(message)s"
