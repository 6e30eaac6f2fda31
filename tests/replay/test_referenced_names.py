"""Every message and rule name that explain or the log looks up occurs in journals.

A message never changes its `kind`, and a rule keeps its name through `known_as`. A
removed rule belongs in FORMER_RULES for as long as journals contain it and code looks
it up.
"""

import ast
import re
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from string import Formatter

import pytest

from regnal.actors.election.rules import (
    AWAITING_INITIAL_STATE,
    IDLE,
    LOG_TEXTS,
    RULES,
    UNEVENTFUL,
)
from regnal.actors.rule_list import RuleResult, first_that_applies, known_as
from regnal.actors.sync_standby_manager.actor import RULES as SYNC_RULES
from regnal.messages.base import Message, kind_of
from regnal.messages.registry import MESSAGE_TYPES
from regnal.replay.evidence.decoding import FACT_TYPES
from regnal.replay.evidence.history_builder import EVENT_TYPES
from regnal.replay.explain.causal_chain import LEASE_RELEASE_TYPES, NOTABLE_TYPES
from regnal.replay.explain.message_text import FORMATTERS
from regnal.replay.explain.outage import DETECTION_TYPES
from regnal.replay.explain.outage_report import END_OF_OUTAGE, FINAL_FAILURE_TYPES

FORMER_RULES: frozenset[str] = frozenset()

RULE_NAMES = {rule.__name__ for rule in RULES} | {AWAITING_INITIAL_STATE} | FORMER_RULES
DECISIONS = {f"election/{name}" for name in RULE_NAMES} | {
    f"sync_standby_manager/{rule.__name__}" for rule in SYNC_RULES
}

DECODING_LAYER = {
    "record_scan",
    "history_builder",
    "history_facts",
    "history_postgres",
    "journal_index",
    "window",
}

FOLDERS = ("replay/evidence", "replay/explain")
SOURCES = [path for folder in FOLDERS for path in sorted(Path(folder).glob("*.py"))]


def queried_types(path: Path) -> Iterator[type]:
    """Yield the classes in calls such as `evidence.last(since, until, LeaderLost)`."""
    names = vars(import_module(".".join(("regnal", *path.with_suffix("").parts))))
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Call(func=ast.Attribute(attr="first" | "last" | "between")):
                found = (names.get(getattr(one, "id", "")) for one in node.args)
                yield from (one for one in found if isinstance(one, type))


def test_messages_that_explain_queries_are_kept_in_the_history() -> None:
    queried = {one for path in SOURCES for one in queried_types(path)}
    kinds = {
        kind_of(one) for one in (*queried, *DETECTION_TYPES) if issubclass(one, Message)
    }
    assert {"shutdown_requested", "takeover_due"} <= kinds <= EVENT_TYPES


@pytest.mark.parametrize("path", SOURCES, ids=str)
def test_only_the_decoding_layer_indexes_a_record(path: Path) -> None:
    """Mypy cannot check the keys of a dictionary."""
    is_indexed = re.search(r"\.(data|fields)(\.get\(|\[)", path.read_text())
    assert path.stem in DECODING_LAYER or not is_indexed


@pytest.mark.parametrize(
    "names",
    [
        pytest.param(EVENT_TYPES, id="marked"),
        pytest.param(NOTABLE_TYPES, id="notable"),
        pytest.param(LEASE_RELEASE_TYPES, id="leader key release"),
        pytest.param(FORMATTERS, id="phrases"),
        pytest.param(END_OF_OUTAGE, id="end of an outage"),
        pytest.param(FINAL_FAILURE_TYPES, id="final status"),
    ],
)
def test_messages_that_explain_reports_exist(names: object) -> None:
    assert set(names) <= set(MESSAGE_TYPES) | set(FACT_TYPES)


def test_rules_that_explain_and_the_log_report_exist() -> None:
    assert {kind for kind in FACT_TYPES if "/" in kind} <= DECISIONS
    assert set(LOG_TEXTS) <= RULE_NAMES
    assert IDLE < UNEVENTFUL <= RULE_NAMES


def fields_of(sentence: str) -> set[str]:
    return {name for _, name, _, _ in Formatter().parse(sentence) if name}


def test_a_sentence_has_no_field_that_its_message_lacks() -> None:
    sentences = {
        kind: one.report_template
        for kind, one in MESSAGE_TYPES.items()
        if one.report_template
    }
    assert sentences
    for kind, sentence in sentences.items():
        assert fields_of(sentence) <= set(MESSAGE_TYPES[kind].model_fields), kind
    # If a message had both, one of its two sentences would never be used.
    assert not sentences.keys() & FORMATTERS.keys()


def test_the_result_of_a_rule_has_no_field_that_the_log_lacks() -> None:
    known = {"me", "leader", "kind", "reason", "action"}
    assert all(fields_of(result) <= known for result in LOG_TEXTS.values())


def test_rule_keeps_its_name_when_its_function_is_renamed() -> None:
    @known_as("lead")
    def take_the_lead(state: int, now: float) -> RuleResult[int]:
        return RuleResult(state)

    assert first_that_applies((take_the_lead,), 0, 0.0).rule == "lead"
