"""Responses and write preconditions of etcd API v2, as represented by python-etcd.

A key is a node with a value; a node without a value is a directory. Each change
increments a global index, and each node records the indexes of its creation and last
change (https://etcd.io/docs/v2.3/api/).
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

import etcd

from regnal.bridges.dcs.json_values import (
    as_text,
    as_unsigned,
    parse_object,
    replace_surrogates,
)
from regnal.messages.base import Instant
from regnal.messages.cluster import Revision

Condition = Mapping[str, Any]
"""The precondition of a write, as python-etcd keyword arguments."""

ALWAYS: Condition = {}
IF_ABSENT: Condition = {"prevExist": False}

NO_INDEX = (1 << 64) - 1
"""An index that no node ever has. 0 cannot be used, because it disables the comparison."""

MAX_ERROR_LENGTH = 1000
"""Maximum length of an error message, in characters."""


class Etcd2Node(NamedTuple):
    path: str
    value: str
    created: int
    modified: int
    """Index of the last change. A TTL refresh updates it, although watches are not
    notified.
    """

    expires: bool


class Etcd2Event(NamedTuple):
    """An event delivered by the watch."""

    path: str
    modified: int
    node: Etcd2Node | None
    """The new node, or None if the path and everything under it was deleted."""


class Etcd2Snapshot(NamedTuple):
    """All keys of a cluster."""

    nodes: tuple[Etcd2Node, ...]
    etcd_index: int
    """The global etcd index at the time of the response."""

    cluster_id: str | None
    """ID of the etcd cluster, or None if the response had none."""

    asked_at: Instant


class MalformedResponse(Exception):
    """The data is not a valid API v2 response."""


def if_index(revision: Revision) -> Condition:
    """Return the precondition that the key has `revision`. A revision from another
    backend never matches.
    """
    return {"prevIndex": as_unsigned(revision) or NO_INDEX}


def collect_nodes(result: etcd.EtcdResult) -> tuple[Etcd2Node, ...]:
    """Return all keys in the tree, without directories. Raise MalformedResponse if it is
    malformed.
    """
    try:
        found = [to_node(leaf) for leaf in result.leaves]
    except (TypeError, RecursionError) as error:
        raise MalformedResponse("malformed key tree") from error
    return tuple(node for node in found if node is not None)


def to_node(result: etcd.EtcdResult) -> Etcd2Node | None:
    """Convert a result to a Node, or return None if it is not a key."""
    path, value = as_text(result.key), as_text(result.value)
    if path is None or value is None or result.dir:
        return None
    return Etcd2Node(
        path,
        value,
        as_unsigned(result.createdIndex) or 0,
        as_unsigned(result.modifiedIndex) or 0,
        result.expiration is not None,
    )


def parse_event(event: Any) -> Etcd2Event:
    """Parse a JSON event from the watch. Raise MalformedResponse if it is malformed."""
    try:
        return to_event(etcd.EtcdResult(**event))
    except TypeError as error:
        raise MalformedResponse(f"invalid API v2 event: {str(event)[:200]}") from error


def to_event(result: etcd.EtcdResult) -> Etcd2Event:
    """Convert a result to a Change. Raise MalformedResponse if it has no key."""
    path = as_text(result.key)
    if path is None:
        raise MalformedResponse("change event without a key")
    is_deleted = result.action in ("delete", "compareAndDelete", "expire")
    index = as_unsigned(result.modifiedIndex) or 0
    return Etcd2Event(path, index, None if is_deleted else to_node(result))


def error_text(body: bytes) -> str:
    """Return an error's message and cause on one line, or the start of an unrecognized
    body.
    """
    response = parse_object(body.decode("utf-8", "replace"))
    parts = [as_text(response.get(name)) for name in ("message", "cause")]
    text = ": ".join(part for part in parts if part)
    if not text:
        text = (
            body[:200].decode("utf-8", "replace").strip() or "error without a message"
        )
    return replace_surrogates(" ".join(text.split())[:MAX_ERROR_LENGTH])


def parse_response(body: bytes) -> dict[str, Any] | None:
    """Parse a response body as a JSON object, or return None if it is malformed."""
    try:
        value = json.loads(body)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None
