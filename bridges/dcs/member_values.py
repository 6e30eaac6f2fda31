"""Parse the value of a member key into a `MemberView`.

The fields are listed in docs/wire-contract.md, section 2.1.
"""

from functools import lru_cache
from typing import Any, cast, get_args
from urllib.parse import parse_qsl

from regnal.bridges.dcs.json_values import (
    as_text,
    as_unsigned,
    is_true,
    object_to_json,
    parse_object,
    replace_surrogates,
)
from regnal.bridges.dcs.tags import parse_tags
from regnal.bridges.schema.addresses import HostPort, postgres_url
from regnal.messages.base import MemberName
from regnal.messages.cluster import MemberRisk, MemberView, SlotAtRisk
from regnal.messages.contacts import (
    ContactFailure,
    DCSServer,
    DCSServers,
    UnreachableMember,
)


@lru_cache(maxsize=256)  # most keys are unchanged between snapshots
def parse_member(name: MemberName, text: str) -> MemberView:
    data = (
        _parse_legacy_format(text)
        if text.startswith("postgres")
        else parse_object(text)
    )
    role = as_text(data.get("role")) or "uninitialized"
    version = as_text(data.get("version"))
    return MemberView(
        name=name,
        conn_url=_conn_url(data),
        api_url=as_text(data.get("api_url")),
        state=as_text(data.get("state")) or "unknown",
        role="primary" if role == "master" else role,
        version=version,
        proxy_url=as_text(data.get("proxy_url")),
        site=as_text(data.get("site")) or None,
        xlog_location=as_unsigned(data.get("xlog_location")),
        receive_lsn=as_unsigned(data.get("receive_lsn")),
        replay_lsn=as_unsigned(data.get("replay_lsn")),
        replication_state=as_text(data.get("replication_state")),
        timeline=as_unsigned(data.get("timeline")) or None,
        tags=parse_tags(data.get("tags")),
        pending_restart=is_true(data.get("pending_restart")),
        pending_restart_reason=object_to_json(data.get("pending_restart_reason")),
        scheduled_restart=object_to_json(data.get("scheduled_restart")),
        paused=is_true(data.get("pause")),
        checkpoint_after_promote=_boolean(data.get("checkpoint_after_promote")),
        hlc=as_text(data.get("hlc")),
        barred=is_true(data.get("barred")),
        replay_stalled=is_true(data.get("replay_stalled")),
        refuses_clients=is_true(data.get("refuses_clients")),
        obstacle=as_text(data.get("obstacle")),
        unconfirmed_standbys=_texts(data.get("unconfirmed_standbys")),
        disk_full=is_true(data.get("disk_full")),
        trouble=as_text(data.get("trouble")),
        trouble_code=as_text(data.get("trouble_code")),
        slots_at_risk=_slots_at_risk(data.get("slots_at_risk")),
        local_commits=is_true(data.get("local_commits")),
        risks=_risks(data.get("risks")),
        dcs_servers=_dcs_servers(data.get("dcs_servers")),
        unreachable=_unreachable(data.get("unreachable")),
        other_collations=as_text(data.get("other_collations")),
        citus_problems=_texts(data.get("citus_problems")),
        no_takeover=as_text(data.get("no_takeover")),
        no_failover=as_text(data.get("no_failover")),
        last_words=object_to_json(data.get("last_words")),
        synchronous_standby_names=as_text(data.get("synchronous_standby_names")),
        journal_head=as_text(data.get("journal_head")),
        timeline_start=as_unsigned(data.get("timeline_start")),
        protocol=as_unsigned(data.get("protocol")) or 0,
        detached=as_text(data.get("detached")),
        disputes=as_text(data.get("disputes")),
        document=text,
    )


def _conn_url(data: dict[str, Any]) -> str | None:
    url = as_text(data.get("conn_url"))
    if url:
        return url
    keywords = data.get("conn_kwargs")
    if not isinstance(keywords, dict):
        return None
    host = as_text(keywords.get("host"))
    if not host:
        return None
    port = as_unsigned(keywords.get("port")) or 5432
    database = as_text(keywords.get("dbname")) or "postgres"
    return postgres_url(HostPort(host, port), database)


def _parse_legacy_format(text: str) -> dict[str, Any]:
    """Parse the legacy, non-JSON format
    `postgres://host:port/db?application_name=<api_url>`.
    """
    url, _, query = replace_surrogates(text).partition("?")
    try:
        parameters = dict(parse_qsl(query))
    except ValueError:
        return {}
    return {"conn_url": url, "api_url": parameters.get("application_name")}


def _slots_at_risk(value: Any) -> tuple[SlotAtRisk, ...]:
    slots = value if isinstance(value, dict) else {}
    return tuple(
        SlotAtRisk(name=replace_surrogates(name), why=as_text(why) or "")
        for name, why in sorted(slots.items())
    )


def _risks(value: Any) -> tuple[MemberRisk, ...]:
    return tuple(
        MemberRisk(code=code, text=text, remedy=as_text(one.get("remedy")) or "")
        for one in (value if isinstance(value, list) else ())
        if isinstance(one, dict)
        and (code := as_text(one.get("code")))
        and (text := as_text(one.get("text")))
    )


def _dcs_servers(value: Any) -> DCSServers | None:
    """Return None unless every server is valid, because a majority of the rest means nothing."""
    match value:
        case {"product": str(product), "servers": [_, *_] as listed}:
            servers = tuple(
                DCSServer(
                    name=name,
                    host=as_text(one.get("host")),
                    works=is_true(one.get("works")),
                    is_local=is_true(one.get("is_local")),
                )
                for one in listed
                if isinstance(one, dict) and (name := as_text(one.get("name")))
            )
            if len(servers) == len(listed):
                return DCSServers(product=replace_surrogates(product), servers=servers)
    return None


def _unreachable(value: Any) -> tuple[UnreachableMember, ...]:
    return tuple(
        UnreachableMember(
            name=name,
            failure=cast(ContactFailure, one["failure"]),
            error=as_text(one.get("error")) or "",
        )
        for one in (value if isinstance(value, list) else ())
        if isinstance(one, dict)
        and (name := as_text(one.get("name")))
        and one.get("failure") in get_args(ContactFailure)
    )


def _texts(value: Any) -> tuple[str, ...]:
    texts = (as_text(one) for one in (value if isinstance(value, list) else ()))
    return tuple(text for text in texts if text)


def _boolean(value: Any) -> bool | None:
    return value if isinstance(value, bool) else None
