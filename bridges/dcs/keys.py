"""The paths of a cluster's keys and the formats of their values.

These pure functions convert between DCS values and the models in
`regnal.messages.cluster`. The layout and formats are specified in docs/wire-contract.md,
section 2.
"""

import hashlib
import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from math import inf
from typing import Any, NamedTuple

from pydantic import ValidationError

from regnal.bridges.dcs.interface import FailoverDraft, SyncDraft
from regnal.bridges.dcs.json_values import (
    as_text,
    as_unsigned,
    compact_json,
    parse,
    parse_object,
    parse_term,
    replace_surrogates,
)
from regnal.bridges.dcs.member_values import parse_member
from regnal.messages.base import JsonText, MemberName
from regnal.messages.cluster import (
    ClusterView,
    FailoverRequest,
    FailsafeMember,
    FirstStandbys,
    HistoryLine,
    KnownMember,
    LeaderStatus,
    LeaderView,
    MemberView,
    Revision,
    SlotPosition,
    StorePosition,
    SyncState,
)
from regnal.messages.frozen import frozen

INITIALIZE = "initialize"
CONFIG = "config"
LEADER = "leader"
FAILOVER = "failover"
SYNC = "sync"
HISTORY = "history"
STATUS = "status"
LEGACY_OPTIME = "optime/leader"
FAILSAFE = "failsafe"
CLUSTER_KEY = "cluster_key"
MEMBERS = "members/"

LEGACY_FAILOVER = re.compile(r'([^\s:{}\[\]"]*):([^\s:{}\[\]"]*)')
"""The legacy, non-JSON format of the `failover` key: `leader:member`."""


@frozen
class KeySpace:
    """The location of one cluster's keys in the DCS."""

    namespace: str
    scope: str
    group: int | None = None
    """The Citus group, or None if this is not a Citus cluster."""

    @property
    def prefix(self) -> str:
        """The key prefix without repeated slashes, such as `/service/demo/`."""
        group = "" if self.group is None else str(self.group)
        parts = f"{self.namespace}/{self.scope}/{group}".split("/")
        return "/" + "".join(f"{part}/" for part in parts if part)

    def path(self, key: str) -> str:
        return self.prefix + key

    @property
    def namespace_prefix(self) -> str:
        """The prefix of all clusters in the namespace, such as `/service/`."""
        return KeySpace(self.namespace, "").prefix

    @property
    def scope_prefix(self) -> str:
        """The prefix of all groups of a Citus cluster, such as `/service/demo/`."""
        return KeySpace(self.namespace, self.scope).prefix

    def groups_in(self, found: Mapping[str, StoredKey]) -> dict[int, ClusterView]:
        """Return a snapshot of each Citus group that has a key in `found`, which is keyed by
        full path.
        """
        prefix = self.scope_prefix
        groups: dict[int, dict[str, StoredKey]] = {}
        for path, stored in found.items():
            name, _, key = path.removeprefix(prefix).partition("/")
            if path.startswith(prefix) and (group := parse_group(name)) is not None:
                groups.setdefault(group, {})[key] = stored
        return {group: cluster_view(groups[group]) for group in sorted(groups)}

    def scopes_in(self, paths: Iterable[str]) -> set[str]:
        """Return the clusters in this namespace that have a key among the full `paths`, in
        any of their Citus groups or without one.
        """
        prefix = self.namespace_prefix
        parts = (p[len(prefix) :].partition("/") for p in paths if p.startswith(prefix))
        return {
            scope
            for scope, _, key in parts
            if scope and _without_group(key) in (INITIALIZE, CONFIG)
        }


def _without_group(key: str) -> str:
    group, _, rest = key.partition("/")
    return key if parse_group(group) is None else rest


def parse_group(name: str) -> int | None:
    """Return the number of the Citus group that is stored under `name`, or None if `name` is
    not a plain decimal number.
    """
    return int(name) if re.fullmatch(r"0|[1-9][0-9]{0,9}", name) else None


class StoredKey(NamedTuple):
    """A key's value and metadata as read from the DCS."""

    value: str
    revision: Revision
    session: str | None = None


Keys = Mapping[str, StoredKey]
"""Keys by their path relative to the prefix, such as `members/n1`."""


class KeySnapshot(NamedTuple):
    """A raw snapshot of a cluster's keys."""

    keys: Mapping[str, StoredKey]
    """The keys by full path."""

    position: StorePosition
    """The DCS revision and identity at the time of the snapshot."""

    def view(self, key_space: KeySpace) -> ClusterView:
        length = len(key_space.prefix)
        relative = {path[length:]: key for path, key in self.keys.items()}
        return cluster_view(relative, self.position)


def cluster_view(keys: Keys, position: StorePosition | None = None) -> ClusterView:
    config = keys.get(CONFIG)
    initialize = keys.get(INITIALIZE)
    leader = keys.get(LEADER)
    secret = keys.get(CLUSTER_KEY)
    return ClusterView(
        initialize=initialize and initialize.value,
        leader=leader
        and LeaderView(
            name=leader.value, revision=leader.revision, session=leader.session
        ),
        members=_parse_members(keys),
        config=config and config.value,
        config_revision=config and config.revision,
        failover=_parse_failover(keys.get(FAILOVER)),
        sync=_parse_sync(keys.get(SYNC)),
        history=_parse_history(keys.get(HISTORY)),
        status=_parse_status(keys.get(STATUS) or keys.get(LEGACY_OPTIME)),
        failsafe=_parse_failsafe(keys.get(FAILSAFE)),
        cluster_key_fingerprint=secret and fingerprint(secret.value),
        position=position,
    )


def fingerprint(cluster_key: str) -> str:
    """Return a short identifier of the cluster key that is safe to journal."""
    return hashlib.sha256(cluster_key.encode()).hexdigest()[:12]


def decode(raw: bytes) -> str:
    """Decode a value as UTF-8, replacing invalid bytes."""
    return replace_surrogates(raw.decode("utf-8", "replace"))


def member_path(member: MemberName) -> str:
    return MEMBERS + member


def failover_document(draft: FailoverDraft) -> JsonText:
    fields = {
        "leader": draft.leader,
        "member": draft.candidate,
        "scheduled_at": draft.scheduled_at,
    }
    return compact_json({name: value for name, value in fields.items() if value})


def sync_document(draft: SyncDraft) -> JsonText:
    fields: dict[str, Any] = {
        "leader": draft.leader,
        "quorum": draft.quorum if draft.leader else None,
        "sync_standby": standby_list(sorted(draft.standbys)) or None,
    }
    if draft.takeover_after is not None:
        fields["takeover_after"] = draft.takeover_after
    if draft.first_standbys is not None:
        fields["first_standbys"] = draft.first_standbys.model_dump()
    if draft.term is not None:
        fields["term"] = draft.term.model_dump(exclude_defaults=True)
    return compact_json(fields)


def standby_list(names: Iterable[MemberName]) -> str:
    """Join names for `sync_standby`.

    Readers split the list at commas and strip each name, and could then mistake another member
    for a synchronous standby. Such characters are escaped with a slash, which no name contains.
    """
    return ",".join(
        re.sub(r",|\A\s|\s\Z", lambda found: f"/{ord(found[0]):04X}", name)
        for name in names
    )


def history_document(lines: tuple[HistoryLine, ...]) -> JsonText:
    return compact_json([_history_entry(line) for line in lines])


def status_document(status: LeaderStatus) -> JsonText:
    fields: dict[str, Any] = {"optime": status.optime}
    if status.slots:
        fields["slots"] = {slot.name: slot.lsn for slot in status.slots}
    if status.retain_slots:
        fields["retain_slots"] = list(status.retain_slots)
    if status.roster:
        fields["roster"] = [one.model_dump(exclude_none=True) for one in status.roster]
    if status.left_by is not None:
        fields["left_by"] = status.left_by
    if status.switch_lsn is not None:
        fields["padding"] = [status.switch_lsn, status.optime]
    return compact_json(fields)


def failsafe_document(members: tuple[FailsafeMember, ...]) -> JsonText:
    return compact_json({member.name: member.api_url for member in members})


def _parse_members(keys: Keys) -> tuple[MemberView, ...]:
    return tuple(
        [parse_member(name, keys[key].value) for key, name in _member_keys(tuple(keys))]
    )


@lru_cache(maxsize=4)  # membership rarely changes
def _member_keys(keys: tuple[str, ...]) -> list[tuple[str, MemberName]]:
    """Return sorted pairs of member key and member name."""
    found = sorted(key for key in keys if key.startswith(MEMBERS) and key != MEMBERS)
    return [(key, key[len(MEMBERS) :]) for key in found]


def _parse_failover(key: StoredKey | None) -> FailoverRequest | None:
    if key is None:
        return None
    data = parse_object(key.value)
    old = LEGACY_FAILOVER.fullmatch(key.value.strip())
    if old is not None:
        data = {"leader": old.group(1), "member": old.group(2)}
    leader = as_text(data.get("leader")) or None
    candidate = as_text(data.get("member")) or None
    scheduled_at = as_text(data.get("scheduled_at")) or None
    if leader is None and candidate is None:
        return None
    if scheduled_at is None and data.get("scheduled_at"):
        # An invalid time must not turn a scheduled request into an immediate one.
        return None
    return FailoverRequest(
        leader=leader,
        candidate=candidate,
        scheduled_at=scheduled_at,
        revision=key.revision,
    )


@lru_cache(maxsize=4)  # lists every member in quorum mode
def _parse_sync(key: StoredKey | None) -> SyncState | None:
    if key is None:
        return None
    data = parse_object(key.value)
    leader = as_text(data.get("leader")) or None
    names = (as_text(data.get("sync_standby")) or "").split(",")
    return SyncState(
        leader=leader,
        standbys=tuple(_unescape_name(name.strip()) for name in names if name.strip()),
        quorum=(as_unsigned(data.get("quorum")) or 0) if leader else 0,
        revision=key.revision,
        takeover_after=_parse_takeover_after(data.get("takeover_after")),
        first_standbys=_parse_first_standbys(data.get("first_standbys")),
        term=parse_term(data.get("term")),
    )


def _unescape_name(name: str) -> MemberName:
    def unescape(found: re.Match[str]) -> str:
        character = chr(int(found[1], 16))
        return character if character == "," or character.isspace() else found[0]

    return re.sub(r"/([0-9A-F]{4})", unescape, name)


def _parse_first_standbys(value: Any) -> FirstStandbys | None:
    """Parse `first_standbys`. Return None if it is incomplete, so that it permits no
    takeover.
    """
    if not isinstance(value, dict) or not _parse_takeover_after(
        value.get("takeover_after")
    ):
        return None
    try:
        return FirstStandbys.model_validate(value)
    except ValidationError:
        return None


def _parse_takeover_after(value: Any) -> float | None:
    """Parse `takeover_after`. Return None, which permits no takeover, if it is not a
    valid duration.
    """
    if isinstance(value, bool) or not isinstance(value, int | float):
        return None
    return float(value) if 0 < value < inf else None


def _parse_history(key: StoredKey | None) -> tuple[HistoryLine, ...] | None:
    return None if key is None else _history_lines(key.value)


@lru_cache(maxsize=4)  # may be long, and rarely changes
def _history_lines(text: JsonText) -> tuple[HistoryLine, ...]:
    entries = parse(text)
    if not isinstance(entries, list):
        return ()
    lines = (_history_line(entry) for entry in entries)
    return tuple(line for line in lines if line is not None)


def _history_line(entry: Any) -> HistoryLine | None:
    """Parse `[timeline, lsn, reason, at, leader]`. Older entries lack the last two
    fields.
    """
    if not isinstance(entry, list) or len(entry) < 3:
        return None
    timeline, lsn = as_unsigned(entry[0]), as_unsigned(entry[1])
    if timeline is None or lsn is None:
        return None
    return HistoryLine(
        timeline=timeline,
        lsn=lsn,
        reason=as_text(entry[2]) or "",
        at=as_text(entry[3]) if len(entry) > 3 else None,
        leader=as_text(entry[4]) if len(entry) > 4 else None,
    )


def _history_entry(line: HistoryLine) -> list[Any]:
    entry = [line.timeline, line.lsn, line.reason, line.at, line.leader]
    while entry[-1] is None:
        entry.pop()
    return entry


@lru_cache(maxsize=4)  # may list a slot for every member
def _parse_status(key: StoredKey | None) -> LeaderStatus | None:
    if key is None:
        return None
    value = parse(key.value)
    if not isinstance(value, dict):
        return LeaderStatus(optime=as_unsigned(value) or 0)
    slots = value.get("slots")
    retained = value.get("retain_slots")
    return LeaderStatus(
        optime=as_unsigned(value.get("optime")) or 0,
        slots=_parse_slots(slots) if isinstance(slots, dict) else (),
        retain_slots=tuple(
            replace_surrogates(name) for name in retained if isinstance(name, str)
        )
        if isinstance(retained, list)
        else (),
        roster=_parse_roster(value.get("roster")),
        left_by=as_text(value.get("left_by")),
        switch_lsn=_parse_padding(value.get("padding"), value.get("optime")),
    )


def _parse_roster(value: Any) -> tuple[KnownMember, ...]:
    return tuple(
        KnownMember(
            name=name,
            api_url=as_text(one.get("api_url")),
            site=as_text(one.get("site")),
        )
        for one in (value if isinstance(value, list) else ())
        if isinstance(one, dict) and (name := as_text(one.get("name")))
    )


def _parse_padding(padding: Any, optime: Any) -> int | None:
    """Return the start of the range if it ends at `optime`. On Kubernetes, a later leader that
    does not know the field leaves its annotation in place.
    """
    match padding:
        case [start, end] if end == optime:
            return as_unsigned(start)
    return None


def _parse_slots(slots: dict[str, Any]) -> tuple[SlotPosition, ...]:
    positions = (
        (replace_surrogates(name), as_unsigned(lsn)) for name, lsn in slots.items()
    )
    return tuple(
        SlotPosition(name=name, lsn=lsn) for name, lsn in positions if lsn is not None
    )


@lru_cache(maxsize=4)  # lists every member
def _parse_failsafe(key: StoredKey | None) -> tuple[FailsafeMember, ...] | None:
    if key is None:
        return None
    return tuple(
        FailsafeMember(name=replace_surrogates(name), api_url=replace_surrogates(url))
        for name, url in parse_object(key.value).items()
        if isinstance(url, str)
    )
