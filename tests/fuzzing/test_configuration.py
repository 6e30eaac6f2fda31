"""Arbitrary configuration in files, environment variables and the DCS.

It is either accepted, or rejected with errors that each give the option, the reason and
the remedy. After a rejection the previous configuration stays in effect.
"""

import json
from functools import partial
from pathlib import Path
from typing import Any

import click
import pytest
import yaml
from hypothesis import example, given
from hypothesis import strategies as st

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.schema.types import Items, Node, Option, Section
from regnal.cli.ctl.config_edit import parse_document, set_values
from regnal.cli.ctl.times import parse_scheduled
from regnal.cli.dcs_url import parse_dcs_url
from regnal.configuration.environment import VARIABLES
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration
from regnal.runtime.client_options import ctl_options, dcs_options
from regnal.runtime.export_options import (
    nats_options,
    otel_options,
    webhook_options,
)
from regnal.runtime.open_dcs import open_dcs
from regnal.runtime.options import journal_options, postgres_options, rest_options
from tests.fuzzing import strategies
from tests.fuzzing.strategies import (
    NUMBERS,
    TEXTS,
    VALUES,
    damaged,
    few_examples,
    many_examples,
    result_or_error,
)
from tests.regnal.configuration.builders import MINIMAL, merge_into

PLAUSIBLE = st.sampled_from(
    [
        *("5", "10s", "1.5h", "-3", "16kB", "on", "off", "0755", "a,b", "host:1"),
        *("[::1]:5432", "*:8008", "127.0.0.1", "%(message)s", "required", "quorum"),
    ]
)


def values_for(node: Node, depth: int = 0) -> st.SearchStrategy[Any]:
    """Generate values for this schema node, mostly of the right shape."""
    match node:
        case Section() if depth < 4:
            children = {**node.entries, **({"zzz": node.others} if node.others else {})}
            if not children:
                return VALUES

            def inside(chosen: list[str]) -> st.SearchStrategy[Any]:
                return st.fixed_dictionaries(
                    {name: values_for(children[name], depth + 1) for name in chosen}
                )

            names = sorted(children)
            some_names = st.lists(st.sampled_from(names), max_size=3, unique=True)
            return some_names.flatmap(inside)
        case Items():
            return st.lists(values_for(node.item, depth + 1), max_size=2) | PLAUSIBLE
        case Option(default=default):
            return st.one_of(PLAUSIBLE, NUMBERS, TEXTS, st.just(default), VALUES)
        case _:
            return VALUES


LOCALS, DYNAMICS = values_for(LOCAL_SCHEMA), values_for(DYNAMIC_SCHEMA)


def assert_problems_are_described(error: ConfigurationError) -> None:
    for problem in error.problems:
        assert problem.path.strip()
        assert problem.reason.strip()
        assert problem.remedy.strip()
        assert "\n" not in str(problem)


def assert_usable(effective: EffectiveConfiguration) -> None:
    """Assert that every component can derive its options from this configuration."""
    json.loads(effective.masked)
    settings = effective.settings
    assert type(settings).model_validate_json(settings.model_dump_json()) == settings
    for options in (postgres_options, rest_options, ctl_options, journal_options):
        options(effective)
    for publishing_options in (nats_options, webhook_options, otel_options):
        publishing_options(effective)
    dcs = dcs_options(effective)
    if dcs.section == "etcd3":
        opened = result_or_error(
            DCSMisconfigured,
            lambda: open_dcs(
                dcs.section,
                dcs.options,
                namespace=dcs.namespace,
                scope=dcs.scope,
                member=settings.name,
                ttl=settings.ttl,
            ),
        )
        if opened is not None:
            opened.close()


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("configuration")


def load_or_reject(source: ConfigurationSource, load: Any) -> bool:
    try:
        effective = load()
    except ConfigurationError as error:
        assert_problems_are_described(error)
        return False
    assert_usable(effective)
    return True


@many_examples
@given(LOCALS, st.booleans())
def test_any_file_is_accepted_or_its_problems_are_described(
    folder: Path, written: dict[str, Any], torn: bool
) -> None:
    """CFG-13, invariant 8: at startup and on reload."""
    file = folder / "regnal.yml"
    file.write_text(json.dumps(MINIMAL))
    running = ConfigurationSource(file, {})
    before = running.load()
    whole = json.loads(json.dumps(MINIMAL))
    text = json.dumps(merge_into(whole, written) if not torn else written)
    file.write_bytes(text.encode("utf-8", "surrogatepass"))
    fresh = ConfigurationSource(file, {})
    load_or_reject(fresh, fresh.load)
    if not load_or_reject(running, running.reload):
        file.write_text(json.dumps(MINIMAL))
        assert running.reload().settings == before.settings


YAML = LOCALS.map(lambda document: yaml.safe_dump(document, allow_unicode=True))


@many_examples
@given(YAML.flatmap(damaged) | TEXTS)
def test_any_damaged_yaml_is_accepted_or_rejected(folder: Path, text: str) -> None:
    file = folder / "torn.yml"
    file.write_bytes(text.encode("utf-8", "surrogatepass"))
    source = ConfigurationSource(file, {})
    load_or_reject(source, source.load)


@many_examples
@given(DYNAMICS, st.sampled_from(["", "{", "]"]))
def test_any_dynamic_configuration_is_applied_or_changes_nothing(
    folder: Path, written: dict[str, Any], tail: str
) -> None:
    file = folder / "dynamic.yml"
    file.write_text(json.dumps(MINIMAL))
    source = ConfigurationSource(file, {})
    before = source.load()
    text = json.dumps(written) + tail
    if not load_or_reject(source, lambda: source.with_dynamic(text)):
        assert source.reload().settings == before.settings


VARIABLE_VALUES = {name: TEXTS | PLAUSIBLE | NUMBERS.map(str) for name in VARIABLES}


@many_examples
@given(
    st.dictionaries(
        st.sampled_from(
            [*VARIABLE_VALUES, "PATRONI_admin_PASSWORD", "PATRONI_x_OPTIONS"]
        ),
        TEXTS | PLAUSIBLE | NUMBERS.map(str),
        max_size=5,
    ),
    st.none() | YAML,
)
@example(environ={"PATRONI_RESTAPI_KEYFILE_PASSWORD_FILE": "a\nb"}, whole=None)
def test_any_environment_is_accepted_or_its_problems_are_described(
    folder: Path, environ: dict[str, str], whole: str | None
) -> None:
    """CFG-03: the variables are also removed, so child processes do not inherit them."""
    file = folder / "environment.yml"
    file.write_text(json.dumps(MINIMAL))
    source = ConfigurationSource(file, environ)
    load_or_reject(source, source.load)
    assert not set(environ) & set(VARIABLES)
    if whole is not None:
        alone = {"PATRONI_CONFIGURATION": whole}
        source = ConfigurationSource(None, alone)
        load_or_reject(source, source.load)


@few_examples
@given(TEXTS | PLAUSIBLE, TEXTS, VALUES)
def test_any_regnalctl_argument_is_parsed_or_rejected(
    text: str, other: str, value: Any
) -> None:
    """Invalid input produces a readable usage error."""
    usage_error = click.ClickException
    result_or_error = partial(strategies.result_or_error, on_terminal=True)
    result_or_error(usage_error, lambda: parse_scheduled(text))
    result_or_error((usage_error, ValueError), lambda: parse_dcs_url(text))
    result_or_error(usage_error, lambda: parse_document(text, "file"))
    result_or_error(usage_error, lambda: set_values({}, (f"{other}={text}",), (text,)))
    for setting in ("a.b=2030-13-45", "a=!!x", "a=? [b]\n: c", "a=" + "[" * 500):
        result_or_error(usage_error, partial(set_values, {"a": value}, (setting,), ()))
