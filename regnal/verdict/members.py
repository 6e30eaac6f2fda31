"""The findings about single members, including those that are absent."""

import shlex
from collections.abc import Iterator, Mapping
from math import inf

import yaml

from regnal.actors.shared.roster import updated_roster
from regnal.actors.shared.slot_names import slot_name
from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, KnownMember, MemberView
from regnal.messages.settings import Settings
from regnal.verdict.contacts import contact_findings, is_silent
from regnal.verdict.model import Finding

SLOT_AT_RISK = "SLOT_AT_RISK"
CITUS_PROBLEM = "CITUS_PROBLEM"


def absent_members(view: ClusterView, settings: Settings) -> tuple[KnownMember, ...]:
    """Return the members that have no key, and that no administrator has retired.

    Patroni keeps no roster. Under it, the retained replication slots show a lost member.
    """
    known = list(updated_roster(view, settings.retired_members))
    if view.status is not None and not view.status.roster:
        names = (*(one.name for one in known), *settings.retired_members)
        slots = set(view.status.retain_slots) - set(map(slot_name, names))
        known += [KnownMember(name=slot) for slot in sorted(slots)]
    return tuple(one for one in known if view.member(one.name) is None)


def absence_findings(
    view: ClusterView, settings: Settings, absent: tuple[KnownMember, ...]
) -> Iterator[Finding]:
    for one in absent:
        names = yaml.safe_dump(
            [one.name],
            default_flow_style=True,
            allow_unicode=one.name.isprintable(),
            width=inf,
        )
        assignment = shlex.quote(f"retired_members={names.strip()}")
        yield Finding(
            "MEMBER_ABSENT",
            "warning",
            one.name,
            "is absent",
            "start its host and its daemon; if it is gone for good, replace any DCS server "
            "that ran there, and run "
            f"regnalctl edit-config{_group(settings)} -s {assignment}",
        )
    for name in filter(view.member, settings.retired_members):
        yield Finding(
            "RETIRED_MEMBER_PRESENT",
            "note",
            name,
            "is listed in retired_members, so its loss would not be reported",
            "stop it, or remove it from retired_members",
        )


def member_findings(
    view: ClusterView,
    settings: Settings,
    problems: Mapping[MemberName, str],
) -> Iterator[Finding]:
    """The leader comes first, because its problem can be the cause of the others."""
    for member in sorted(view.members, key=lambda one: one.name != view.leader_name):
        name, is_leader = member.name, member.name == view.leader_name
        is_lost = is_silent(view, member)
        if name in problems:
            text, _, remedy = problems[name].partition("; ")
            yield Finding(
                member.problem or "MEMBER_PROBLEM",
                "warning",
                name,
                text,
                remedy or "see its log",
                is_member_problem=True,
            )
        elif is_lost and not is_leader:
            remedy = "check its host, its daemon and the network"
            yield Finding("MEMBER_SILENT", "warning", name, "does not respond", remedy)
        elif not (member.is_running or is_leader):
            text = f"its PostgreSQL is not available ({member.state})"
            yield Finding("MEMBER_UNAVAILABLE", "warning", name, text, "see its log")
        if not is_lost:
            yield from contact_findings(view, member)
        for risk in member.risks:
            yield Finding(risk.code, "warning", name, risk.text, risk.remedy)
        yield from _failover_findings(member, view)
        if member.pending_restart:
            yield Finding(
                "RESTART_PENDING",
                "note",
                name,
                "needs a restart for changed settings or a minor update",
                f"regnalctl roll {shlex.quote(settings.scope)} restart"
                f"{_group(settings)} --pending, at a quiet time",
            )
    for problem in view.leader_member.citus_problems if view.leader_member else ():
        yield Finding(CITUS_PROBLEM, "warning", "Citus", problem, "see docs/citus.md")


def _failover_findings(member: MemberView, view: ClusterView) -> Iterator[Finding]:
    is_leader = member.name == view.leader_name
    is_candidate = member.tags.may_lead and member.is_running and not is_leader
    if member.no_failover and is_candidate and view.leader is not None:
        yield Finding(
            "MEMBER_INELIGIBLE",
            "warning",
            member.name,
            f"could not replace a lost leader: {member.no_failover}",
            "see docs/configuration.md for how the new leader is chosen",
        )
    when = "any failover" if is_leader else f"a failover to {member.name}"
    for slot in member.slots_at_risk:
        yield Finding(
            SLOT_AT_RISK,
            "warning",
            f"Logical slot {slot.name}",
            f"would not survive {when}: {slot.why}",
            "see docs/logical-slots.md",
        )


def _group(settings: Settings) -> str:
    return f" --group {settings.citus.group}" if settings.citus else ""
