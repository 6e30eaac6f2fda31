"""Convert between a cluster's keys and the names and annotations of Kubernetes objects.

These functions are pure. The layout is specified in docs/wire-contract.md, section 3.5.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any, Literal, NamedTuple

from regnal.bridges.dcs import keys
from regnal.bridges.dcs.json_values import compact_json, parse, parse_object
from regnal.bridges.dcs.keys import StoredKey
from regnal.bridges.dcs.kubernetes.settings import KubernetesSettings
from regnal.messages.base import JsonText, Seconds
from regnal.messages.cluster import Revision

ObjectRole = Literal["leader", "config", "failover", "sync"]
"""A group of keys that is stored in one object."""

Annotations = Mapping[str, str | None]
"""Annotations by name. In a change, None removes the annotation."""

HOLDER_SESSION = "session"
"""A Regnal-specific annotation that identifies the daemon run holding the lease."""

GROUP_LABEL = "citus-group"
"""The label that assigns a pod or an object to a Citus group."""

STATUS_FIELDS = ("optime", "slots", "retain_slots")
REQUEST_FIELDS = ("leader", "member", "scheduled_at")
SYNC_FIELDS = ("leader", "sync_standby", "quorum", "term")
TAKEOVER_FIELDS = ("takeover_after", "first_standbys")
PERMISSION = "takeover"
"""Annotation of the sync object: the `TAKEOVER_FIELDS`, and a digest of the other fields. Patroni
and release 0.3.0 keep it when they write the key, and the digest then makes it void while they differ."""

REPLACED_REVISION = "replaces"
"""Annotation of the sync object: the revision that the last write replaced. It is part
of the key's revision, which therefore changes even if a write keeps the value."""

BOOTSTRAP_STATES = (
    "initializing new cluster",
    "running custom bootstrap script",
    "starting after custom bootstrap",
    "creating replica",
)
"""Member states in which the pod gets the bootstrap labels."""


class LeaseHolder(NamedTuple):
    """The lease information in the leader object."""

    name: str
    ttl: Seconds
    acquired_at: str
    session: str | None
    transitions: int


class ObjectNames:
    def __init__(
        self, settings: KubernetesSettings, scope: str, group: int | None
    ) -> None:
        self._scope = scope if group is None else f"{scope}-{group}"
        self._use_endpoints = settings.use_endpoints
        self.kind = "endpoints" if settings.use_endpoints else "configmaps"
        self.labels = {**settings.labels, settings.scope_label: scope}
        if group is not None:
            self.labels[GROUP_LABEL] = str(group)
        self.selector = ",".join(
            f"{name}={value}" for name, value in self.labels.items()
        )

    def name_for(self, part: ObjectRole) -> str:
        if part == "leader" and self._use_endpoints:
            return self._scope
        return f"{self._scope}-{part}"

    def missing_labels(self, found: Mapping[str, Any]) -> str:
        """Return the part of the selector that an object does not match."""
        labels = labels_of(found)
        return ",".join(
            f"{name}={value}"
            for name, value in self.labels.items()
            if labels.get(name) != value
        )

    def part_of(self, name: str) -> ObjectRole | None:
        parts: tuple[ObjectRole, ...] = ("leader", "config", "failover", "sync")
        return next((part for part in parts if self.name_for(part) == name), None)


def annotations_of(found: Mapping[str, Any]) -> dict[str, str]:
    written = (found.get("metadata") or {}).get("annotations") or {}
    return {name: value for name, value in written.items() if isinstance(value, str)}


def labels_of(found: Mapping[str, Any]) -> Mapping[str, str]:
    return (found.get("metadata") or {}).get("labels") or {}


def group_of(found: Mapping[str, Any]) -> int | None:
    """Return the Citus group in an object's label, or None if there is no valid one."""
    labels = labels_of(found)
    return keys.parse_group(str(labels.get(GROUP_LABEL)))


def version_of(found: Mapping[str, Any]) -> str | None:
    return (found.get("metadata") or {}).get("resourceVersion")


def name_of(found: Mapping[str, Any]) -> str:
    return str((found.get("metadata") or {}).get("name"))


def parse_holder(annotations: Mapping[str, str]) -> LeaseHolder | None:
    """Parse the lease annotations. Return None if they name no leader."""
    name = annotations.get("leader")
    if not name:
        return None
    ttl, transitions = (annotations.get(each, "") for each in ("ttl", "transitions"))
    return LeaseHolder(
        name,
        float(ttl) if ttl.replace(".", "", 1).isdigit() else 30.0,
        annotations.get("acquireTime", ""),
        annotations.get(HOLDER_SESSION),
        int(transitions) if transitions.isdigit() else 0,
    )


def stored_keys(
    part: ObjectRole, annotations: Mapping[str, str]
) -> dict[str, StoredKey]:
    """Return an object's keys by relative path, except the leader key, which may have
    expired.
    """
    found: dict[str, JsonText] = {}
    match part:
        case "config":
            for key in (keys.INITIALIZE, keys.CONFIG, keys.HISTORY):
                if key in annotations:
                    found[key] = annotations[key]
        case "leader":
            if "optime" in annotations:
                found[keys.STATUS] = _status_document(annotations)
            if "failsafe" in annotations:
                found[keys.FAILSAFE] = annotations["failsafe"]
        case "failover" | "sync":
            names = REQUEST_FIELDS if part == "failover" else SYNC_FIELDS
            fields: dict[str, object] = {
                name: annotations[name] for name in names if name in annotations
            }
            if "term" in fields:
                fields["term"] = parse_object(annotations["term"])
            if part == "sync":
                fields |= _takeover_fields(annotations)
            if fields or (part == "sync" and "quorum" in annotations):
                found[part] = compact_json(fields)
    replaced = annotations.get(REPLACED_REVISION, "") if part == "sync" else ""
    return {
        key: StoredKey(value, revision_of(value + replaced))
        for key, value in found.items()
    }


def revision_of(value: str) -> str:
    """Derive a key's revision from its value, because several keys share one object and
    its version.
    """
    return hashlib.sha256(value.encode("utf-8", "replace")).hexdigest()[:16]


def digest_of(annotations: Annotations) -> str:
    """Return a digest of the annotations that are set."""
    present = {name: text for name, text in annotations.items() if text is not None}
    return revision_of(compact_json(sorted(present.items())))


def status_annotations(document: JsonText) -> Annotations:
    parsed = parse_object(document)
    return {
        name: _text(parsed[name]) if name in parsed else None
        for name in (*STATUS_FIELDS, "roster", "left_by", "padding")
    }


def field_annotations(part: ObjectRole, document: JsonText) -> Annotations:
    """Return the annotations for a `failover` or `sync` document. An empty document
    removes them all.

    Annotations are strings, so an empty leader is stored as the empty string.
    """
    parsed = parse_object(document)
    names = REQUEST_FIELDS if part == "failover" else SYNC_FIELDS
    found = {name: parsed.get(name) for name in names}
    values = {
        name: None if text is None else _text(text) for name, text in found.items()
    }
    return (
        values | {"leader": ""}
        if "leader" in parsed and not parsed["leader"]
        else values
    )


def sync_annotations(document: JsonText, replaces: Revision | None) -> Annotations:
    """Return the annotations that store `document` in place of revision `replaces`."""
    replaced = None if replaces is None else str(replaces)
    fields = {**field_annotations("sync", document), REPLACED_REVISION: replaced}
    parsed = parse_object(document)
    permission = {name: parsed[name] for name in TAKEOVER_FIELDS if name in parsed}
    bound = compact_json(permission | {"for": digest_of(fields)})
    return {**fields, PERMISSION: bound if permission else None}


def _takeover_fields(annotations: Mapping[str, str]) -> dict[str, object]:
    permission = parse_object(annotations.get(PERMISSION, "{}"))
    others = {name: annotations.get(name) for name in (*SYNC_FIELDS, REPLACED_REVISION)}
    if permission.get("for") != digest_of(others):
        return {}
    return {name: permission[name] for name in TAKEOVER_FIELDS if name in permission}


def role_labels(
    settings: KubernetesSettings, document: JsonText
) -> dict[str, str | None]:
    """Return the role and bootstrap labels by which services select the pod."""
    parsed = parse_object(document)
    role, state = parsed.get("role"), parsed.get("state")
    by_role = {
        "primary": settings.leader_value,
        "master": settings.leader_value,
        "standby_leader": settings.standby_leader_value,
        "replica": settings.follower_value,
    }
    value = by_role.get(str(role)) if state == "running" else None
    labels: dict[str, str | None] = {settings.role_label: value}
    if settings.tmp_role_label:
        default_values = {
            "primary": "primary",
            "master": "primary",
            "standby_leader": "primary",
        }
        labels[settings.tmp_role_label] = value and default_values.get(
            str(role), "replica"
        )
    for name, text in settings.bootstrap_labels.items():
        labels[name] = text if state in BOOTSTRAP_STATES else None
    return labels


def member_keys(pods: Iterable[Mapping[str, Any]]) -> dict[str, StoredKey]:
    found = {name_of(pod): annotations_of(pod).get("status") for pod in pods}
    return {
        keys.member_path(name): StoredKey(status, revision_of(status))
        for name, status in found.items()
        if status is not None
    }


def address_of(pod: Mapping[str, Any], ip: str | None) -> Mapping[str, Any]:
    """Return the pod's address entry for an Endpoints object."""
    metadata = pod.get("metadata") or {}
    known = {
        name: metadata[name]
        for name in ("name", "namespace", "uid")
        if name in metadata
    }
    address: dict[str, Any] = {"ip": ip}
    if known:
        address["targetRef"] = {"kind": "Pod", **known}
    node = (pod.get("spec") or {}).get("nodeName")
    return address | ({"nodeName": node} if node else {})


def _status_document(annotations: Mapping[str, str]) -> JsonText:
    fields: dict[str, Any] = {"optime": parse(annotations["optime"])}
    for name in ("slots", "retain_slots", "roster", "padding"):
        if name in annotations:
            fields[name] = parse(annotations[name])
    if "left_by" in annotations:
        fields["left_by"] = annotations["left_by"]
    return compact_json(fields)


def _text(value: Any) -> str:
    return value if isinstance(value, str) else compact_json(value)
