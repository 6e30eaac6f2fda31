"""The dynamic configuration by request (docs/wire-contract.md 4.6)."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.actors.rest.cluster import config_document
from regnal.actors.rest.config import MAX_PATCH_RETRIES, merge
from regnal.actors.shared.config_changes import find_author, without_author
from regnal.messages.base import Message
from regnal.messages.cluster import (
    KeyRefused,
    KeyUnconfirmed,
    KeyWritten,
    StoreUnreachable,
)
from regnal.messages.dcs_commands import ReadCluster, WriteConfig
from regnal.messages.requests import RequestAnswered
from regnal.messages.settings import ReloadConfiguration
from tests.actors.builders import cluster_observed
from tests.actors.rest.requests import RELOAD, leader, patch, put, responses

CONFIG = (
    '{"ttl":30,"postgresql":{"parameters":{"max_connections":100,"work_mem":"4MB"}}}'
)
WITH_CONFIG = cluster_observed("pg1", "pg2", config=CONFIG, config_revision=7)
WITHOUT_CONFIG = cluster_observed("pg1", "pg2", config=None, config_revision=None)

WRITTEN = KeyWritten(key="config", revision=8, request="r1")
REFUSED = KeyRefused(key="config", request="r1")
UNCONFIRMED = KeyUnconfirmed(key="config", error="timeout", request="r1")


def settings_of(write: WriteConfig) -> dict[str, Any]:
    return without_author(json.loads(write.document))


@pytest.mark.parametrize("send", [patch, put])
def test_author_is_stored_but_neither_shown_nor_a_reason_to_write(send) -> None:
    body = '{"ttl": 20, "last_change": {"by": "bob"}}'
    (write,) = leader(seen=WITH_CONFIG).receive(send(body)).of(WriteConfig)
    author = find_author(json.loads(CONFIG), json.loads(write.document), 7)
    assert author == "admin@10.1.0.99"

    seen = cluster_observed("pg1", "pg2", config=write.document, config_revision=8)
    assert json.loads(config_document(seen.view)) == settings_of(write)
    assert not leader(seen=seen).receive(send('{"ttl": 20}')).of(WriteConfig)


def test_patch_is_merged_and_written_conditionally() -> None:
    """REST-16, CFG-12: objects are merged, null removes, the rest replaces."""
    harness = leader(seen=WITH_CONFIG).receive(
        patch('{"ttl": 20, "postgresql": {"parameters": {"work_mem": null}}}')
    )
    (write,) = harness.of(WriteConfig)
    assert settings_of(write) == {
        "ttl": 20,
        "postgresql": {"parameters": {"max_connections": 100}},
    }
    assert ": " not in write.document
    assert (write.if_revision, write.request, write.deadline) == (7, "r1", 110.0)
    assert not responses(harness)
    assert harness.step.rule == "patch_the_configuration"


def test_the_response_to_a_patch_is_the_new_configuration() -> None:
    harness = leader(patch('{"ttl": 20}'), seen=WITH_CONFIG).receive(WRITTEN)
    (response,) = harness.of(RequestAnswered)
    assert (response.status, response.content_type) == (200, "application/json")
    assert json.loads(response.body)["ttl"] == 20
    assert not harness.state.pending


def test_a_patch_that_changes_nothing_is_not_written() -> None:
    harness = leader(seen=WITH_CONFIG).receive(patch('{"ttl": 30, "pause": null}'))
    assert harness.of(ReadCluster)
    assert not responses(harness)
    harness = harness.receive(WITH_CONFIG)
    assert not harness.of(WriteConfig)
    ((status, body),) = responses(harness)
    assert (status, json.loads(body)) == (200, json.loads(CONFIG))


def test_patch_distinguishes_true_from_1() -> None:
    """A comparison in Python would take them for the same."""
    harness = leader(seen=cluster_observed("pg1", config='{"pause":1}')).receive(
        patch('{"pause": true}')
    )
    assert harness.of(WriteConfig)


def test_there_is_nothing_to_patch_without_a_key() -> None:
    """REST-16, DCS-12, DCS-K8S-16: a wiped key must not come back with one option in it."""
    harness = leader(seen=WITHOUT_CONFIG).receive(patch('{"ttl": 20}'))
    assert [status for status, _ in responses(harness)] == [503]
    assert not harness.of(WriteConfig)


@pytest.mark.parametrize(
    ("outcome", "status"),
    [
        pytest.param(UNCONFIRMED, 503, id="write unconfirmed"),
    ],
)
def test_a_patch_that_was_not_written(outcome: Message, status: int) -> None:
    harness = leader(patch('{"ttl": 20}'), seen=WITH_CONFIG).receive(outcome)
    assert [status for status, _ in responses(harness)] == [status]
    assert not harness.state.pending


NEWER = cluster_observed(
    "pg1", "pg2", config='{"ttl":20,"loop_wait":5}', config_revision=8
)


@pytest.mark.parametrize(
    ("change", "written"),
    [
        ('{"ttl": 25}', {"ttl": 25, "loop_wait": 5}),
        ('{"ttl": 30}', {"ttl": 30, "loop_wait": 5}),
    ],
    ids=["refused", "nothing to change according to the last view"],
)
def test_patch_preserves_concurrent_change(
    change: str, written: dict[str, int]
) -> None:
    harness = leader(seen=WITH_CONFIG).receive(patch(change))
    if harness.of(WriteConfig):
        harness = harness.receive(REFUSED)
    assert harness.of(ReadCluster)
    harness = harness.receive(NEWER)
    (write,) = harness.of(WriteConfig)
    assert (settings_of(write), write.if_revision) == (written, 8)
    assert responses(harness.receive(WRITTEN)) == [(200, json.dumps(written))]


def test_patch_fails_after_repeated_conflicts() -> None:
    harness = leader(patch('{"ttl": 20}'), seen=WITH_CONFIG)
    for _ in range(MAX_PATCH_RETRIES):
        harness = harness.receive(REFUSED, WITH_CONFIG)
        assert harness.of(WriteConfig)
    assert [status for status, _ in responses(harness.receive(REFUSED))] == [409]


def test_patch_fails_when_dcs_is_unreachable() -> None:
    harness = leader(patch('{"ttl": 30}'), seen=WITH_CONFIG)
    harness = harness.receive(StoreUnreachable(error="refused", unanswered_for=1.0))
    assert [status for status, _ in responses(harness)] == [503]
    assert not harness.state.pending


def test_put_replaces_whatever_is_there() -> None:
    harness = leader(seen=WITH_CONFIG).receive(put('{"ttl": 25}'))
    (write,) = harness.of(WriteConfig)
    assert (settings_of(write), write.if_revision) == ({"ttl": 25}, None)
    assert responses(harness.receive(WRITTEN)) == [(200, '{"ttl": 25}')]


def test_put_preserves_restore_section() -> None:
    """BACK-13: the request body may predate the restore, and without the `restore`
    section a member with old data could become the leader.
    """
    restored = cluster_observed("pg1", config='{"ttl":30,"restore":{"timeline":3}}')
    (write,) = leader(seen=restored).receive(put('{"ttl": 25}')).of(WriteConfig)
    assert settings_of(write) == {"ttl": 25, "restore": {"timeline": 3}}
    (write,) = leader(seen=restored).receive(put('{"restore": {}}')).of(WriteConfig)
    assert settings_of(write) == {"restore": {"timeline": 3}}


@pytest.mark.parametrize("body", ['{"ttl": 25}', '{"ttl": 25, "upgrade": {}}'])
def test_put_preserves_upgrade_section(body: str) -> None:
    """UPG-06: without the section, a member with the old data could become the leader."""
    upgraded = cluster_observed("pg1", config='{"ttl":30,"upgrade":{"serial":3}}')
    (write,) = leader(seen=upgraded).receive(put(body)).of(WriteConfig)
    assert settings_of(write) == {"ttl": 25, "upgrade": {"serial": 3}}


@pytest.mark.parametrize("method", [patch, put])
@pytest.mark.parametrize(
    ("step", "is_rejected"),
    [("switching", True), ("undoing", True), ("upgraded", False)],
)
def test_pause_is_rejected_while_an_upgrade_stops_the_primary(
    method, step, is_rejected
) -> None:
    record = {"step": step, "began": "2026-12-29T08:00:00+00:00", "by": "dba"}
    record |= {"leader": "pg1", "old_version": 15, "new_version": 18, "old_system": "1"}
    seen = cluster_observed("pg1", config=json.dumps({"upgrade": record}))
    harness = leader(seen=seen).receive(method('{"pause": true}'))
    assert [one.status for one in harness.of(RequestAnswered)] == [409] * is_rejected
    assert bool(harness.of(WriteConfig)) != is_rejected


def test_put_of_the_same_is_not_written() -> None:
    harness = leader(seen=WITH_CONFIG).receive(put(CONFIG))
    assert not harness.of(WriteConfig)
    assert responses(harness) == [(200, CONFIG)]


def test_put_creates_the_key() -> None:
    assert leader(seen=WITHOUT_CONFIG).receive(put('{"ttl": 25}')).of(WriteConfig)


@pytest.mark.parametrize("outcome", [REFUSED, UNCONFIRMED])
def test_put_that_was_not_written(outcome: Message) -> None:
    harness = leader(put('{"ttl": 25}'), seen=WITH_CONFIG).receive(outcome)
    assert [status for status, _ in responses(harness)] == [502]


def test_unrelated_write_results_produce_no_response() -> None:
    harness = leader(patch('{"ttl": 20}'), seen=WITH_CONFIG).receive(
        KeyWritten(key="config", revision=8),
        KeyWritten(key="config", revision=8, request="r2"),
    )
    assert not responses(harness)
    assert harness.state.pending


def test_reload_is_requested_and_acknowledged() -> None:
    harness = leader().receive(RELOAD)
    assert responses(harness) == [(202, "reload scheduled")]
    assert harness.of(ReloadConfiguration)


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(max_size=5),
    lambda children: st.dictionaries(st.text(max_size=3), children, max_size=3),
    max_leaves=8,
)
OBJECTS = st.dictionaries(st.text(max_size=3), VALUES, max_size=3)


def has_null(value: Any) -> bool:
    if isinstance(value, dict):
        return any(has_null(child) for child in value.values())
    return value is None


@pytest.mark.slow
@given(OBJECTS, OBJECTS)
def test_merge_is_idempotent(current: dict[str, Any], change: dict[str, Any]) -> None:
    """Merging follows RFC 7396. Nested nulls are excluded here, because they have a
    meaning inside a newly added value.
    """
    change = {k: v for k, v in change.items() if v is None or not has_null(v)}
    once = merge(current, change)
    assert merge(once, change) == once


@pytest.mark.heavy
@given(OBJECTS)
def test_merge_copies_new_values_unchanged(change: dict[str, Any]) -> None:
    assert merge({}, change) == {k: v for k, v in change.items() if v is not None}


def test_a_null_in_a_section_removes_where_the_section_was_there() -> None:
    patch = {"slots": {"app": None}}
    assert merge({}, patch) == {"slots": {"app": None}}
    assert merge({"slots": {"app": {}, "b": {}}}, patch) == {"slots": {"b": {}}}
