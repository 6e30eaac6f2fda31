"""Old subscribers can read events of newer members, as docs/events.md guarantees."""

import gzip
import json
from pathlib import Path
from typing import Any, ClassVar

import jsonschema
import pytest

from regnal.events.asyncapi import asyncapi_document
from regnal.events.base import Event, EventName, type_of
from regnal.events.cloudevents import CloudEvent, EventOrigin, Reporter, cloud_event
from regnal.events.leadership import LeaderElected
from regnal.events.registry import EVENT_CLASSES, EVENTS

DATA = Path(__file__).parents[2] / "data" / "events"
DOCS = Path(__file__).parents[3] / "docs"

FROZEN: dict[str, dict[str, Any]] = json.loads((DATA / "v1.json").read_text())
"""The released schema of each event type."""

NAMES = [event_type.name for event_type in EVENT_CLASSES]

ORIGIN = EventOrigin("pg2/7/1", "2026-11-23T07:31:02Z")


class NewerLeaderElected(LeaderElected):
    """The event with an additional field, as a later release might define it."""

    name: ClassVar[EventName] = "leader.elected"
    votes: int


def as_published(event: Event) -> dict[str, Any]:
    published = cloud_event(event, "x", Reporter("demo", "pg2"), ORIGIN, "reign-10")
    document: dict[str, Any] = json.loads(published.json_bytes())
    return document


def test_an_old_subscriber_reads_a_newer_event() -> None:
    newer = as_published(NewerLeaderElected(leader="pg2", previous="pg1", votes=2))
    newer["region"] = "eu"
    jsonschema.validate(newer["data"], FROZEN["regnal.leader.elected.v1"])
    read = CloudEvent.model_validate(newer)
    assert LeaderElected.model_validate(read.data).leader == "pg2"
    assert read.model_dump()["region"] == "eu"


def test_no_released_event_type_is_removed() -> None:
    assert FROZEN.keys() <= EVENTS.keys()


@pytest.mark.parametrize("kind", sorted(FROZEN))
def test_event_version_changes_only_by_adding_fields(kind: str) -> None:
    old, new = FROZEN[kind], EVENTS[kind].model_json_schema(mode="serialization")
    assert set(old.get("required", ())) <= set(new.get("required", ()))
    for name, shape in old["properties"].items():
        assert name in new["properties"], f"released field {name} is missing"
        assert json_types(new["properties"][name]) <= json_types(shape), name


def json_types(shape: dict[str, Any]) -> set[str]:
    """The JSON types that a property may have."""
    if "anyOf" in shape:
        return {kind for one in shape["anyOf"] for kind in json_types(one)}
    return {shape["type"]}


def test_schemas_allow_new_values_and_properties() -> None:
    """String fields may gain values, so no schema may declare an enum."""
    for event_type in EVENT_CLASSES:
        schema = json.dumps(event_type.model_json_schema())
        assert '"enum"' not in schema
        assert '"additionalProperties": false' not in schema


def test_names_and_types_are_unique() -> None:
    assert len(EVENTS) == len(EVENT_CLASSES)
    assert [type_of(event_type) for event_type in EVENT_CLASSES] == list(EVENTS)


def test_the_document_is_valid_asyncapi() -> None:
    schema = json.loads(
        gzip.decompress((DATA / "asyncapi-3.0.0.schema.json.gz").read_bytes())
    )
    jsonschema.Draft7Validator(schema).validate(asyncapi_document())


def test_published_asyncapi_document_is_up_to_date() -> None:
    written = json.loads((DOCS / "schemas" / "asyncapi.json").read_text())
    assert written == asyncapi_document(), "make lists"


def test_the_table_in_docs_has_every_event() -> None:
    page = (DOCS / "events.md").read_text()
    rows = [line.split("`")[1] for line in page.splitlines() if line.startswith("| `")]
    assert [name for name in rows if name in NAMES] == NAMES, "make lists"


def test_asyncapi_schemas_validate_published_events() -> None:
    document = asyncapi_document()
    event = as_published(LeaderElected(leader="pg2"))
    message = document["components"]["messages"]["LeaderElectedV1"]
    schema = {**message["payload"], "components": document["components"]}
    jsonschema.Draft202012Validator(schema).validate(event)
    with pytest.raises(jsonschema.ValidationError):
        jsonschema.Draft202012Validator(schema).validate({**event, "data": {}})


def test_every_message_of_the_document_is_explained() -> None:
    for message in asyncapi_document()["components"]["messages"].values():
        assert message["summary"].endswith("."), message["name"]
