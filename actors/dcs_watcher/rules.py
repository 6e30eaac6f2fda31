"""Rules of the DCS watcher: `REPORTING_RULES` reports changes, and `KEY_MAINTENANCE_RULES` maintains keys."""

from typing import TypeAlias

from regnal.actors.dcs_watcher.history_lines import truncate_history
from regnal.actors.dcs_watcher.member_document import (
    build_member_content,
    compact_json,
    without_positions,
)
from regnal.actors.dcs_watcher.service_reports import unconfirmed_standbys
from regnal.actors.dcs_watcher.state import DcsWatcher, ReportedCluster
from regnal.actors.foreign.provisional_lease import may_write_history
from regnal.actors.rule_list import RuleResult
from regnal.actors.shared.wall_time import format_hlc
from regnal.messages.base import Instant, MemberName, Message
from regnal.messages.cluster import ClusterView, FailsafeMember, HistoryLine
from regnal.messages.dcs_changes import (
    ConfigurationKeyChanged,
    LeaderElected,
    LeaderHangChanged,
    LeaderLost,
    MemberJoined,
    MemberLeft,
    OwnMemberChanged,
    StoreBack,
    StoreLost,
)
from regnal.messages.dcs_commands import (
    ConfirmInitialize,
    TakeInitialize,
    TouchMember,
    WriteConfig,
    WriteFailsafe,
    WriteHistory,
    WriteSync,
)
from regnal.messages.frozen import replace
from regnal.messages.settings import Settings

OptionalResult: TypeAlias = RuleResult[DcsWatcher] | None


def _is_leader(watcher: DcsWatcher) -> bool:
    """Return True if this member holds the lease and the leader key names no other
    member.

    A daemon that was suspended for a long time can still believe that it holds the
    lease.
    """
    view = watcher.cluster
    holder = view.leader_name if view is not None else None
    return watcher.has_lease and holder in (None, watcher.member)


def tell_that_the_store_is_lost(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    if watcher.store_lost_at is None or watcher.lost_told:
        return None
    return RuleResult(
        replace(watcher, lost_told=True),
        emitted=(StoreLost(error=watcher.store_error),),
    )


def tell_that_the_store_is_back(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    if watcher.away_since is None:
        return None
    unreachable_for = max(0.0, now - watcher.away_since)
    return RuleResult(
        replace(watcher, lost_told=False),
        emitted=(StoreBack(away_for=unreachable_for),),
    )


def tell_what_changed(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """Emit one event for each change of the leader, the members or the configuration."""
    view, reported = watcher.cluster, watcher.told
    if view is None:
        return None
    leader = view.leader_name
    members = tuple(member.name for member in view.members)
    if reported is None:
        return RuleResult(
            replace(watcher, told=ReportedCluster(leader, leader, members, view.config))
        )
    own = watcher.member
    other = view.leader_member if leader != own else None
    is_hanging = other is not None and other.is_hanging
    current = ReportedCluster(
        leader, leader or reported.last_leader, members, view.config, is_hanging
    )
    if current == reported:
        return None
    emitted: list[Message] = [
        *_leader_change_events(reported, leader),
        *(
            MemberJoined(member=name)
            for name in members
            if name not in reported.members
        ),
        *(MemberLeft(member=name) for name in reported.members if name not in members),
    ]
    if is_hanging != reported.is_leader_hanging:
        emitted.append(LeaderHangChanged(is_hanging=is_hanging))
    if view.config != reported.config:
        emitted.append(ConfigurationKeyChanged(removed=view.config is None))
    # Rewrite this member's key if it was deleted or has expired.
    vanished = own in reported.members and own not in members
    return RuleResult(
        replace(watcher, told=current, touch_due=watcher.touch_due or vanished),
        emitted=tuple(emitted),
        facts={"leader": leader, "members": members},
    )


def _leader_change_events(
    reported: ReportedCluster, leader: str | None
) -> tuple[Message, ...]:
    if leader == reported.leader:
        return ()
    if leader is None:
        assert reported.leader is not None
        return (LeaderLost(previous=reported.leader),)
    return (LeaderElected(member=leader, previous=reported.last_leader),)


def write_the_history(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """Write `history` after a promotion, or if it is missing or outdated (ELEC-21,
    ELEC-23).
    """
    settings = watcher.settings
    if settings is None or not _is_leader(watcher) or not watcher.may_write("history"):
        return None
    if watcher.is_releasing_commits(now):
        return None
    granted = watcher.authority(now)
    if granted != "holder" and not (
        granted == "foreign" and may_write_history(watcher)
    ):
        return None
    lines = watcher.history
    if (corrected := _without_later_timelines(watcher, now)) is not None:
        lines = corrected
    elif not watcher.history_due and not watcher.lacks_history:
        if not watcher.completes_history(watcher.saved_history):
            return None
        lines = watcher.saved_history
    updated = replace(watcher, asked=(*watcher.asked, "history"), history_asked=lines)
    lines = truncate_history(lines or (), settings.max_timelines_history)
    return RuleResult(
        updated,
        emitted=(WriteHistory(lines=lines, deadline=now + settings.retry_timeout),),
        facts={"lines": len(lines)},
    )


def _without_later_timelines(
    watcher: DcsWatcher, now: Instant
) -> tuple[HistoryLine, ...] | None:
    """Return `history` up to the timeline of the confirmed primary, or None if it ends there.

    Later lines are from an earlier cluster, or from before an older backup was restored.
    """
    status, view = watcher.postgres, watcher.cluster
    if view is None or status is None or not status.is_primary or watcher.history_due:
        return None
    if not 0 < status.timeline < view.timeline or not watcher.may_publish_as_leader(
        now
    ):
        return None
    return tuple(one for one in view.history or () if one.timeline < status.timeline)


def write_the_term_back(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """Restore the `config` and `sync` keys after the DCS has lost writes (KNOW-06).

    The record comes first, so that only members with the latest one write their configuration.
    Even an equal one is written, so that a pending write by a member with an older record fails.
    They apply no other until a second write of the record has announced it. A member that only
    continues its own term may have run under another DCS, and leaves the configuration alone.
    The record permits no early takeover, because nothing shows that its holder is still fenced.

    While the leader key names another member, that one may be the primary of a cluster that has
    lost nothing. This member only publishes its objection then, and the leader either continues
    its term or gives the key up (`election/term.py`).
    """
    settings, view, past = watcher.settings, watcher.cluster, watcher.dcs_memory.past
    if watcher.standing != "rolled_back" or settings is None or view is None:
        return None
    if _may_be_working(view, watcher.member):
        return None
    assert past is not None
    assert past.sync is not None
    assert past.term is not None
    deadline = now + settings.retry_timeout
    command: WriteConfig | WriteSync
    has_record = view.term is not None and view.term.descends_from(past.term)
    is_restored = (
        has_record and watcher.is_config_rewritten and watcher.config == view.config
    )
    is_proven = not watcher.dcs_memory.is_disputed
    lacks_config = is_proven and watcher.config is not None and not is_restored
    if lacks_config and has_record:
        assert watcher.config is not None
        revision = "absent" if view.config is None else view.config_revision
        key = "config"
        command = WriteConfig(
            document=watcher.config, if_revision=revision, deadline=deadline
        )
    else:
        key = "sync"
        command = WriteSync(
            leader=past.sync.leader,
            standbys=past.sync.standbys,
            quorum=past.sync.quorum,
            if_revision=watcher.dcs_memory.sync_revision,
            deadline=deadline,
            term=past.term.model_copy(
                update={"recovered": True, "awaits_config": lacks_config}
            ),
            purpose="write_back",
        )
    if not watcher.may_write(key):
        return None
    return RuleResult(
        replace(watcher, asked=(*watcher.asked, key)),
        emitted=(command,),
        facts={"stored": past.term, "found": view.term},
    )


def _may_be_working(view: ClusterView, member: MemberName) -> bool:
    is_intact = view.term is not None and not view.term.recovered
    return is_intact and view.leader_name not in (None, member)


def write_the_configuration_again(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """Restore a missing `config` key from the last known configuration (CFG-17).

    A cluster that was initialized from an existing server and never had the key gets
    the bootstrap configuration (BOOT-25).
    """
    settings, view = watcher.settings, watcher.cluster
    if settings is None or view is None or view.config is not None:
        return None
    document = watcher.config
    if document is None and watcher.lacks_config:
        document = settings.bootstrap_config
    if not _must_restore_config(watcher) or document is None:
        return None
    if not watcher.may_write("config"):
        return None
    return RuleResult(
        replace(watcher, asked=(*watcher.asked, "config")),
        emitted=(
            WriteConfig(
                document=document,
                if_revision="absent",
                deadline=now + settings.retry_timeout,
            ),
        ),
        facts={"leader": view.leader_name},
    )


def _must_restore_config(watcher: DcsWatcher) -> bool:
    """Return True if this member is responsible for restoring the `config` key.

    It is if it holds the lease, or if it is the running primary whose leader key
    vanished with all other keys. No other member then knows the configuration better.
    """
    if watcher.has_lease:
        return True
    if watcher.told is None or watcher.phase != "primary":
        return False
    return watcher.told.leader is None and (watcher.told.last_leader == watcher.member)


def create_the_initialize_key_again(
    watcher: DcsWatcher, now: Instant
) -> OptionalResult:
    """On the primary or standby leader, restore a missing or empty `initialize` key.

    An empty key means that another member is bootstrapping because the DCS had lost
    this cluster (ELEC-21, P-ELEC-13, KNOW-05).
    """
    settings, view, status = (
        watcher.settings,
        watcher.cluster,
        watcher.postgres,
    )
    if settings is None or view is None or status is None:
        return None
    if view.initialize or not _is_leader(watcher):
        return None
    if view.leader_name != watcher.member:
        # All keys were wiped. The election actor must reacquire the lease first.
        return None
    is_primary = status.is_primary and watcher.phase == "primary"
    is_standby_leader = settings.is_standby_cluster and watcher.phase == "standby"
    if not is_primary and not is_standby_leader:
        return None
    if status.system_identifier is None or not watcher.may_write("initialize"):
        return None
    restore = TakeInitialize if view.initialize is None else ConfirmInitialize
    return RuleResult(
        replace(watcher, asked=(*watcher.asked, "initialize")),
        emitted=(
            restore(
                system_identifier=status.system_identifier,
                deadline=now + settings.retry_timeout,
            ),
        ),
        facts={"system_identifier": status.system_identifier},
    )


def list_the_members_for_failsafe(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """On the leader, keep the list of members in the `failsafe` key up to date.

    The primary must ask these members during a DCS outage, and only they may be
    elected. The list is frozen while failsafe mode is active, so that no member is
    added that has not consented (P-FSAFE-02).
    """
    settings, view = watcher.settings, watcher.cluster
    if settings is None or view is None or not settings.failsafe_mode:
        return None
    if watcher.leads_by_promise or not watcher.may_publish_as_leader(now):
        return None
    if not _is_leader(watcher) or not watcher.may_write("failsafe"):
        return None
    desired = _failsafe_members(watcher, settings)
    if desired == watcher.failsafe:
        return None
    return RuleResult(
        replace(watcher, asked=(*watcher.asked, "failsafe"), failsafe_asked=desired),
        emitted=(
            WriteFailsafe(members=desired, deadline=now + settings.retry_timeout),
        ),
        facts={"before": watcher.failsafe},
    )


def _failsafe_members(
    watcher: DcsWatcher, settings: Settings
) -> tuple[FailsafeMember, ...]:
    assert watcher.cluster is not None
    urls = {m.name: m.api_url for m in watcher.cluster.members if m.api_url}
    urls[watcher.member] = settings.api_url
    return tuple(
        FailsafeMember(name=name, api_url=url) for name, url in sorted(urls.items())
    )


def show_our_member(watcher: DcsWatcher, now: Instant) -> OptionalResult:
    """Write this member's key in every cycle, and at once after a significant change."""
    if not watcher.is_known or watcher.settings is None:
        return None
    content = build_member_content(watcher)
    if unconfirmed := unconfirmed_standbys(watcher, now):
        content["unconfirmed_standbys"] = unconfirmed
    published = compact_json(without_positions(content))
    changed = published != watcher.shown
    if watcher.ended and (not changed or watcher.shown is None):
        return None
    if not changed and not watcher.touch_due:
        return None
    hlc = watcher.hlc
    if changed and watcher.clock is not None:
        hlc = format_hlc(watcher.clock)
    touch = TouchMember(
        member=watcher.member,
        ttl=watcher.settings.ttl,
        document=compact_json({**content, "hlc": hlc, **_journal_head_entry(watcher)}),
        deadline=now + watcher.settings.retry_timeout,
    )
    written = replace(watcher, shown=published, hlc=hlc, touched_at=now)
    if not changed:
        return RuleResult(written, emitted=(touch,))
    return RuleResult(written, emitted=(touch, OwnMemberChanged(document=published)))


def _journal_head_entry(watcher: DcsWatcher) -> dict[str, str]:
    """Return the `journal_head` entry of the member key, if the head is known."""
    head = watcher.journal_head
    return {} if head is None else {"journal_head": head}


REPORTING_RULES = (
    tell_that_the_store_is_lost,
    tell_that_the_store_is_back,
    tell_what_changed,
)
KEY_MAINTENANCE_RULES = (
    write_the_term_back,
    write_the_history,
    write_the_configuration_again,
    create_the_initialize_key_again,
    list_the_members_for_failsafe,
    show_our_member,
)
