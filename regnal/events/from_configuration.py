"""Convert a change of the `config` key to events."""

import json
from collections.abc import Mapping
from typing import Any

from regnal.actors.rest.status import parse_object
from regnal.actors.shared.config_changes import (
    SettingPath,
    find_author,
    list_changed_settings,
)
from regnal.events.cloudevents import EventDraft
from regnal.events.safety import ConfigurationChanged, PauseChanged, SettingChange
from regnal.events.translator_state import TranslatorState, is_paused
from regnal.messages.masking import MASK, masked

MAX_CHANGES = 100
"""Number of settings that one event lists, so that it fits into a message of NATS."""


def configuration_events(
    memory: TranslatorState, *, removed: bool
) -> tuple[TranslatorState, list[EventDraft]]:
    cluster = memory.facts.cluster
    revision = cluster.config_revision if cluster is not None else None
    identity = None if revision is None else str(revision) or None
    if cluster is None or cluster.config is None:
        return memory, [EventDraft(ConfigurationChanged(removed=removed), identity)]
    before, after = parse_object(memory.config), parse_object(cluster.config)
    paths = list_changed_settings(before, after)
    drafts = []
    if paths or before == after:
        by = find_author(before, after, memory.config_read_as)
        changed = ConfigurationChanged(
            options=tuple(dict.fromkeys(_as_text(path[0]) for path in paths)),
            removed=removed,
            by=by and _as_text(by),
            changes=None if memory.config is None else _describe(before, after, paths),
        )
        drafts.append(EventDraft(changed, identity))
    if (paused := is_paused(cluster.config)) != is_paused(memory.config):
        drafts.append(EventDraft(PauseChanged(paused=paused), identity))
    update = {"config": cluster.config, "config_read_as": revision}
    return memory.model_copy(update=update), drafts


def _describe(
    before: dict[str, Any], after: dict[str, Any], paths: list[SettingPath]
) -> tuple[SettingChange, ...] | None:
    try:
        old, new = masked(before), masked(after)
    except RecursionError:
        return None
    return tuple(
        SettingChange(
            setting=_as_text(".".join(path)),
            before=_read_value(old, path),
            after=_read_value(new, path),
        )
        for path in paths[:MAX_CHANGES]
    )


def _read_value(document: Any, path: SettingPath) -> str | None:
    for name in path:
        if not isinstance(document, Mapping):
            return MASK if document == MASK else None
        document = document.get(name)
    return None if document is None else _as_text(document)


def _as_text(value: object) -> str:
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return text.encode(errors="backslashreplace").decode()
