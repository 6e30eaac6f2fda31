"""Build the actors' `Settings` from the merged configuration."""

import json
from collections.abc import Mapping
from typing import Any

from regnal.bridges.dcs.tags import parse_tags
from regnal.bridges.schema.addresses import parse_address, postgres_url
from regnal.bridges.schema.types import Option, Section
from regnal.configuration.connect_addresses import api_url, postgres_address
from regnal.configuration.dcs_types import DCS_TYPES, selected_dcs
from regnal.configuration.heartbeat_key import configured_key, secret_option
from regnal.configuration.schema import DYNAMIC_SCHEMA, LOCAL_SCHEMA
from regnal.configuration.timers import ClusterTimings, adjust_timings, lease_duration
from regnal.configuration.tree import Document
from regnal.messages.base import JsonText
from regnal.messages.cluster import PRIORITY_TAGS, Tags
from regnal.messages.settings import (
    PROTOCOL,
    Callbacks,
    CitusGroup,
    PermanentSlot,
    ReplicaMethod,
    Settings,
    SlotMatcher,
    StandbyCluster,
)

PATRONI_VERSION = "4.1.6"
"""The Patroni version that Regnal advertises, because Patroni members enable features
based on it (docs/wire-contract.md 11).
"""


def make_settings(
    document: Document, bootstrap_config: JsonText, raw_tags: JsonText
) -> tuple[Settings, list[str]]:
    """Return the settings, and a warning for each value that had to be adjusted."""
    timers, warnings = adjust_timings(
        ClusterTimings(
            document["ttl"], document["loop_wait"], document["retry_timeout"]
        )
    )
    watchdog = document["watchdog"]
    lease, lease_warnings = lease_duration(
        timers,
        document["fencing"].get("lease"),
        None if watchdog["mode"] == "off" else watchdog["safety_margin"],
    )
    tags, tag_warnings = make_tags(document["tags"], json.loads(raw_tags))
    takeover_after = document.get("takeover_after")
    takeover_blocker = (
        _takeover_blocker(document, lease) if takeover_after is not None else None
    )
    if takeover_blocker is not None:
        warnings.append(
            f"takeover_after {takeover_after:g} has no effect: {takeover_blocker}. Standbys "
            "wait for the lease to expire"
        )
    if document["synchronous_cross_site"] != "any":
        if document["synchronous_mode"] == "off":
            warnings.append(
                "synchronous_cross_site has no effect without synchronous_mode"
            )
        elif not document.get("site"):
            warnings.append(
                "synchronous_cross_site has no effect while this member leads: it has no site"
            )
    settings = Settings(
        **{
            **_direct_fields(DYNAMIC_SCHEMA, document),
            **_direct_fields(LOCAL_SCHEMA, document),
            **_derived_fields(document),
            "protocol": PROTOCOL,
            "tags": tags,
            "ttl": lease,
            "loop_wait": timers.loop_wait,
            "retry_timeout": timers.retry_timeout,
            "lease_margin": _lease_margin(document, timers, lease, warnings),
            "takeover_after": takeover_after if takeover_blocker is None else None,
            "no_takeover": takeover_blocker,
            "bootstrap_config": bootstrap_config,
        }
    )
    if (
        settings.manage_synchronized_standby_slots
        and not settings.manages_synchronized_slots
    ):
        warnings.append(
            "manage_synchronized_standby_slots has no effect without synchronous_mode "
            "and postgresql.use_slots"
        )
    return settings, warnings + lease_warnings + tag_warnings


def _direct_fields(section: Section, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the `Settings` fields that the schema maps directly to options."""
    found = {}
    for name, node in section.entries.items():
        if isinstance(node, Option) and node.field:
            found[node.field] = values[name]
        elif isinstance(node, Section) and node.always:
            found |= _direct_fields(node, values[name])
    return found


def _derived_fields(document: Document) -> dict[str, Any]:
    """Return the `Settings` fields that are derived from several options or from part
    of one.
    """
    postgresql = document["postgresql"]
    proxy = postgresql.get("proxy_address")
    parameters = {
        name.lower(): value
        for section in ("parameters", "parameters_primary")
        for name, value in postgresql.get(section, {}).items()
    }
    database, dcs = postgresql["database"], selected_dcs(document)
    return {
        "name": document["name"],
        "scope": document["scope"],
        "conn_url": postgres_url(postgres_address(postgresql), database),
        "api_url": api_url(document["restapi"]),
        "proxy_url": postgres_url(parse_address(proxy, 5432), database)
        if proxy
        else None,
        "site": document.get("site"),
        "version": PATRONI_VERSION,
        "guard": document["fencing"]["guard"] == "on",
        "explain_incidents": document["incidents"]["explain"] == "on",
        "synchronous_node_count": max(
            document["synchronous_node_count"],
            1 if document["synchronous_mode_strict"] else 0,
        ),
        "standby_cluster": _standby_cluster(
            document.get("standby_cluster", {}), postgresql
        ),
        "citus": citus_group(document),
        "slots": tuple(
            PermanentSlot(name=name, **slot)
            for name, slot in document.get("slots", {}).items()
        ),
        "retired_members": tuple(document.get("retired_members", ())),
        "ignore_slots": tuple(
            SlotMatcher(**matcher) for matcher in document.get("ignore_slots", [])
        ),
        "replica_methods": tuple(
            _replica_method(name, postgresql.get(name))
            for name in postgresql["create_replica_methods"]
        ),
        "synchronous_standby_names": str(
            parameters.get("synchronous_standby_names", "")
        ),
        "synchronous_commit": str(parameters.get("synchronous_commit", "on")).lower(),
        "callbacks": Callbacks(
            pre_promote="pre_promote" in postgresql,
            **dict.fromkeys(postgresql.get("callbacks", {}), True),
        ),
        "may_bootstrap": "bootstrap" in document,
        "takeover_protocol": DCS_TYPES[dcs].takeover_protocol if dcs else 0,
    }


def configured_group(document: Document) -> int | None:
    """Return `citus.group`, or None if it is not set."""
    group: int | None = document.get("citus", {}).get("group")
    return group


def citus_group(document: Document) -> CitusGroup | None:
    """Return the `citus` section, or None if it is absent or incomplete, as it may be in a
    file for `regnalctl`.
    """
    section = document.get("citus", {})
    if "group" not in section or "database" not in section:
        return None
    return CitusGroup(group=section["group"], database=section["database"])


def _replica_method(name: str, section: Any) -> ReplicaMethod:
    options = section if isinstance(section, dict) else {}
    return ReplicaMethod(
        name=name,
        needs_source=not options.get("no_leader", False),
        keep_data=bool(options.get("keep_data", False)),
    )


def _standby_cluster(
    section: Mapping[str, Any], postgresql: Mapping[str, Any]
) -> StandbyCluster | None:
    """Return the standby cluster settings, or None if the section names no replication
    source.
    """
    if not any(name in section for name in ("host", "port", "restore_command")):
        return None
    names = tuple(section.get("create_replica_methods", ()))
    methods = [_replica_method(name, postgresql.get(name)) for name in names]
    return StandbyCluster(
        **{**section, "create_replica_methods": names},
        can_do_without_source=any(not method.needs_source for method in methods),
    )


def make_tags(
    section: Mapping[str, Any], raw: Mapping[str, Any]
) -> tuple[Tags, list[str]]:
    """Return the tags of the validated `section`, and any warnings. `raw` has the values as they
    were written.
    """
    warnings = [
        f"tags.{flag} and tags.{priority} contradict each other: {flag} takes precedence"
        for flag, priority in PRIORITY_TAGS.items()
        if flag in section
        and priority in section
        and section[flag] != (section[priority] <= 0)
    ]
    document = json.dumps(_published_tags(section, raw))
    return parse_tags(dict(section)).model_copy(update={"document": document}), warnings


def _published_tags(
    section: Mapping[str, Any], raw: Mapping[str, Any]
) -> dict[str, Any]:
    """Return each tag as it was written, unless the other members would then read a value other
    than the one in effect, as they might if it is invalid.
    """
    published = dict(raw)
    for name in raw.keys() & Tags.model_fields.keys():
        theirs = getattr(parse_tags({name: raw[name]}), name)
        if theirs == getattr(parse_tags({name: section.get(name)}), name):
            continue
        if name in section:
            published[name] = section[name]
        else:
            del published[name]
    return {
        name: value
        for name, value in published.items()
        if value or name not in _PUBLISHED_ONLY_IF_TRUE
    }


_PUBLISHED_ONLY_IF_TRUE = ("clonefrom", "noloadbalance", "nostream")
"""Tags that are not published when they are false, as in Patroni."""


def _takeover_blocker(document: Document, lease: float) -> str | None:
    """Return the reason why a configured `takeover_after` cannot take effect, or None
    if it can.
    """
    dcs = selected_dcs(document)
    if document["synchronous_mode"] == "off":
        return "it needs a synchronous_mode, on or quorum"
    if dcs is None or not DCS_TYPES[dcs].supports_takeover:
        capable = " or ".join(
            name for name, kind in DCS_TYPES.items() if kind.supports_takeover
        )
        return f"the DCS cannot replace a leader in one step; {capable} can"
    if (path := secret_option(document)) and configured_key(document) is None:
        return f"it needs {'.'.join(path)} or a replication password to sign the heartbeats"
    if document["fencing"]["guard"] != "on":
        return "it needs fencing.guard: on"
    if document["takeover_after"] > lease / 2:
        return f"it is more than half of the lease, {lease:g} s"
    return None


def _lease_margin(
    document: Document, timers: ClusterTimings, lease: float, warnings: list[str]
) -> float:
    margin: float = document["fencing"]["margin"]
    longest = lease - timers.loop_wait - timers.retry_timeout
    if margin <= longest:
        return margin
    if lease == timers.ttl:  # expected if `fencing.lease` is shorter
        warnings.append(
            f"fencing.margin {margin} leaves no time to renew the lease (ttl {timers.ttl}, "
            f"loop_wait {timers.loop_wait}, retry_timeout {timers.retry_timeout}): "
            f"{longest} is used"
        )
    return longest
