"""Keep the wording of human-readable texts out of the comparison with a journal.

Actors put descriptions into messages, facts and states, and a later release may reword
them. That is not a different decision. Whether a text is present is still compared, and
so are all codes and other values.
"""

import json
from typing import Any

from regnal.actors.dcs_watcher.member_document import (
    build_member_content,
    compact_json,
    without_positions,
)
from regnal.actors.dcs_watcher.state import DcsWatcher
from regnal.actors.rest.state import RestState
from regnal.actors.rest.status import metrics, status_document
from regnal.messages.base import JsonText
from regnal.messages.frozen import replace

TEXT_FIELDS = frozenset(
    {
        # Fields of messages, states and facts.
        *("answer", "body", "device_error", "dropped", "message", "text"),
        # Parameters of reasons.
        *("error", "rows", "step", "what"),
        # Keys of the member key, the REST documents and the metrics.
        *("acknowledged_by", "bars_leadership", "no_takeover", "slots_at_risk"),
        *(
            "citus_problems",
            "trouble",
            "why",
            "regnal_backups_trouble",
            "regnal_takeover_hindrance",
        ),
    }
)
"""Names under which actors store human-readable text.

The fields are identified by name, because facts and embedded JSON documents have no
types. Some names also hold codes elsewhere, so a single word never counts as text.
"""

_ANY_TEXT = "(any text)"


def without_wording(value: Any, name: object = None) -> Any:
    """Return a JSON value with one placeholder in place of every human-readable text.

    `name` is the field that holds the value. Embedded JSON documents are included.
    """
    match value:
        case {"name": parameter, "value": str() as text} if len(value) == 2:
            return {"name": parameter, "value": without_wording(text, parameter)}
        case dict():
            # `slots_at_risk` maps arbitrary names to texts.
            inherits = name == "slots_at_risk"
            return {
                key: without_wording(item, name if inherits else key)
                for key, item in value.items()
            }
        case list():
            inherited = name if name == "citus_problems" else None
            return [without_wording(item, inherited) for item in value]
        case str() if value.startswith(("{", "[")):
            return _document_without_wording(value)
        case str() if isinstance(name, str) and name in TEXT_FIELDS and " " in value:
            return _ANY_TEXT
        case _:
            return value


def _document_without_wording(document: JsonText) -> JsonText:
    try:
        content = json.loads(document)
        neutral = without_wording(content)
    except ValueError, RecursionError:
        return document
    return document if neutral == content else json.dumps(neutral)


def with_current_wording[S](state: S) -> S:
    """Return a state from a snapshot with its cached documents in today's wording.

    Two actors publish a document when it differs from the one that they published last.
    They would mistake the new wording for a change, and publish once more than recorded.
    """
    if isinstance(state, DcsWatcher) and state.shown is not None and state.is_known:
        current = compact_json(without_positions(build_member_content(state)))
        return replace(state, shown=_reworded(state.shown, current))
    if isinstance(state, RestState) and state.published is not None:
        documents = replace(
            state.documents,
            status=_reworded(state.documents.status, status_document(state)),
            metrics=_reworded(state.documents.metrics, metrics(state)),
        )
        published = state.published.model_copy(
            update={"document": documents.status, "metrics": documents.metrics}
        )
        return replace(state, documents=documents, published=published)
    return state


def _reworded(recorded: JsonText, current: JsonText) -> JsonText:
    """Return `current` if it differs from `recorded` only in wording."""
    is_same = without_wording(recorded) == without_wording(current)
    return current if is_same else recorded
