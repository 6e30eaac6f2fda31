"""Generate the AsyncAPI 3 document of the public events from their models."""

from typing import Any, Literal

from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from regnal.events.base import Event, type_of
from regnal.events.cloudevents import CONTENT_TYPE, CloudEvent
from regnal.events.registry import EVENT_CLASSES


def asyncapi_document() -> dict[str, Any]:
    """Return the document as JSON-serializable data. The output is deterministic."""
    event_types: tuple[type[BaseModel], ...] = (*EVENT_CLASSES, CloudEvent)
    models: list[tuple[type[BaseModel], Literal["serialization"]]]
    models = [(event_type, "serialization") for event_type in event_types]
    references, definitions = models_json_schema(
        models,
        ref_template="#/components/schemas/{model}",
    )
    envelope = references[CloudEvent, "serialization"]
    names = [_component_name(event_type) for event_type in EVENT_CLASSES]
    return {
        "asyncapi": "3.0.0",
        "info": {
            "title": "Regnal's public events",
            "version": "1.0.0",
            "description": (
                "The events that a cluster publishes, as CloudEvents 1.0. "
                "See docs/events.md for the guarantees and for how to subscribe."
            ),
            "license": {"name": "MIT"},
        },
        "defaultContentType": CONTENT_TYPE,
        "channels": {
            "events": {
                "address": "regnal.events.{scope}.{member}.{event}",
                "title": "NATS",
                "parameters": {
                    "scope": {
                        "description": "The cluster name (SCOPE/GROUP with Citus), percent-encoded."
                    },
                    "member": {
                        "description": "The member that the event concerns, percent-encoded."
                    },
                    "event": {"description": "The event name, such as leader.elected."},
                },
                "messages": {
                    name: {"$ref": f"#/components/messages/{name}"} for name in names
                },
            }
        },
        "operations": {
            "tell": {
                "action": "send",
                "channel": {"$ref": "#/channels/events"},
                "summary": "A member publishes an event.",
            }
        },
        "components": {
            "messages": {
                name: _message(
                    event_type, references[event_type, "serialization"], envelope
                )
                for name, event_type in zip(names, EVENT_CLASSES, strict=True)
            },
            "schemas": definitions["$defs"],
        },
    }


def _component_name(event_type: type[Event]) -> str:
    return f"{event_type.__name__}V{event_type.version}"


def _message(
    event_type: type[Event], data: dict[str, Any], envelope: dict[str, Any]
) -> dict[str, Any]:
    text = " ".join((event_type.__doc__ or event_type.name).split())
    return {
        "name": type_of(event_type),
        "title": event_type.name,
        "summary": text,
        "contentType": CONTENT_TYPE,
        "payload": {
            "allOf": [envelope],
            "properties": {"type": {"const": type_of(event_type)}, "data": data},
        },
    }
