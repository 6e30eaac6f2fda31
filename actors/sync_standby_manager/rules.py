"""Rules of the synchronous standby manager, which execute the plan and poll the
standbys.
"""

from collections.abc import Mapping
from typing import TypeAlias

from regnal.actors.rule_list import RuleResult, known_as
from regnal.actors.sync_standby_manager.cross_site import (
    expects_remote_standby,
    remote_members,
)
from regnal.actors.sync_standby_manager.heartbeat_targets import (
    inherited_takeover_after,
)
from regnal.actors.sync_standby_manager.initial_standbys import candidates
from regnal.actors.sync_standby_manager.key_ownership import may_change_key, next_term
from regnal.actors.sync_standby_manager.plan import (
    NO_VOTERS,
    SetValue,
    SyncSituation,
    Voters,
    WriteKey,
    next_change,
)
from regnal.actors.sync_standby_manager.reconnection import awaits_reconnection
from regnal.actors.sync_standby_manager.situation import (
    has_missing_standby,
    quorum_candidates,
    sync_situation,
    usable_standbys,
)
from regnal.actors.sync_standby_manager.spelling import format_value, member_spellings
from regnal.actors.sync_standby_manager.state import UNKNOWN_REVISION, SyncManager
from regnal.actors.sync_standby_manager.update import FOLLOWER_TIMEOUT, POLL_TIMER
from regnal.messages.application_name import PLACEHOLDER, sender_key
from regnal.messages.base import Instant, Message, Seconds
from regnal.messages.dcs_commands import (
    DeleteSync,
    ReadCluster,
    WriteSync,
    sync_request_id,
)
from regnal.messages.frozen import replace
from regnal.messages.postgres import (
    ObservePostgres,
    SetSynchronousStandbys,
)
from regnal.messages.synchronous_standby_names import standby_names
from regnal.messages.timers import SetTimer

POLL_INTERVAL: Seconds = 0.5
"""Poll interval while a standby is expected to connect or catch up."""

FAST_POLL_INTERVAL: Seconds = 0.1
"""The shorter poll interval of a new leader that has no eligible successor yet, or whose first
commits wait for a standby. The monitor reports a standby that starts to stream without being asked.
"""

FIRST_STANDBYS_PREFERRED_FOR: Seconds = 0.1
"""How long after a promotion other standbys are not named in place of the first standbys."""

OptionalResult: TypeAlias = RuleResult[SyncManager] | None


def read_the_key_again(manager: SyncManager, now: Instant) -> OptionalResult:
    """Reread the `sync` key after the DCS has rejected a write, since it must have
    changed.
    """
    if not manager.read_due or manager.settings is None:
        return None
    return RuleResult(
        manager,
        emitted=(ReadCluster(deadline=now + manager.settings.retry_timeout),),
        facts={"key": manager.key},
    )


def look_twice_at_the_value(manager: SyncManager, now: Instant) -> OptionalResult:
    """Poll again after observing an unexpected value, which may be outdated
    (P-SYNC-08).
    """
    if not (manager.looking_twice and manager.look_due):
        return None
    return RuleResult(manager, emitted=(ObservePostgres(),))


def take_the_next_step(manager: SyncManager, now: Instant) -> OptionalResult:
    """On the primary, make the next safe change to `sync` or synchronous_standby_names."""
    settings = manager.settings
    if settings is None or not settings.is_synchronous or manager.awaits_config:
        return None
    if not manager.is_primary or manager.cluster is None or manager.is_waiting:
        return None
    if not may_change_key(manager, now) or awaits_reconnection(manager, now):
        return None
    situation = sync_situation(manager)
    facts = {
        "key": manager.key,
        "value": manager.value_text,
        "wanted": situation.desired,
        "count": situation.count,
        "caught_up": situation.caught_up,
        "streaming": situation.streaming,
    }
    if manager.awaits_followers and not situation.desired:
        return None
    if manager.awaits_remote_standby and remote_members(manager).isdisjoint(
        situation.desired
    ):
        return None
    if manager.first_standbys is not None and manager.holds_commits:
        return _release_held_commits(manager, situation, now, facts)
    match next_change(situation):
        case WriteKey(voters=voters) if not voters.names and (
            _awaits_first_standbys(manager, situation.desired, now)
        ):
            return None
        case WriteKey(voters=voters, rule_name=rule_name):
            after = inherited_takeover_after(manager, voters)
            return write_sync_key(manager, voters, now, rule_name, facts, after)
        case SetValue(value=value) if value == manager.value and (
            now < manager.ask_again_at
        ):
            return None  # commits were just seen not to wait under this value
        case SetValue(value=value, rule_name=rule_name):
            return set_standby_names(
                manager, format_value(manager, value), rule_name, facts
            )
        case None:
            return None


def _awaits_first_standbys(
    manager: SyncManager, desired: tuple[str, ...], now: Instant
) -> bool:
    """Return True if a first standby streams and will enter the key once it has caught
    up.
    """
    first = manager.first_standbys
    if first is None or now >= manager.followers_until:
        return False
    return any(name in desired for name in first.names)


def _release_held_commits(
    manager: SyncManager,
    situation: SyncSituation,
    now: Instant,
    facts: Mapping[str, object],
) -> OptionalResult:
    """Name the first standbys once all stream on the new timeline, or remove them from
    the key.

    Each of them may take over, so no commit may be acknowledged without all of them.
    """
    first = manager.first_standbys
    assert first is not None
    if all(name in situation.streaming for name in first.names):
        value = format_value(manager, standby_names(first.names, len(first.names)))
        return set_standby_names(manager, value, "wait_for_the_first_standbys", facts)
    promoted_at = manager.followers_until - FOLLOWER_TIMEOUT
    if now < promoted_at + FIRST_STANDBYS_PREFERRED_FOR:
        return None
    if _awaits_first_standbys(manager, situation.desired, now):
        return None
    return write_sync_key(manager, NO_VOTERS, now, "withdraw_lost_standbys", facts)


def delete_the_key_when_the_mode_is_off(
    manager: SyncManager, now: Instant
) -> OptionalResult:
    """Remove everything but the term record from `sync`. A standby cluster keeps no record."""
    settings = manager.settings
    if settings is None or settings.is_synchronous or manager.is_waiting:
        return None
    if not manager.are_settings_confirmed or not may_change_key(manager, now):
        return None
    if not manager.has_lease or manager.key is None:
        return None
    has_unused_term = manager.key.term is not None and not manager.keeps_terms
    if not manager.key_exists and not has_unused_term:
        return None
    if (term := next_term(manager)) is not None:
        empty = WriteSync(
            leader=None,
            standbys=(),
            quorum=0,
            if_revision=manager.key.revision,
            deadline=now + settings.retry_timeout,
            term=term,
        )
        return _write(manager, empty, {"key": manager.key})
    return RuleResult(
        replace(manager, deleting=True, request=sync_request_id(manager.key.revision)),
        emitted=(
            DeleteSync(
                if_revision=manager.key.revision,
                deadline=now + settings.retry_timeout,
            ),
        ),
        facts={"key": manager.key},
    )


def restore_the_users_value(manager: SyncManager, now: Instant) -> OptionalResult:
    """Restore the configured synchronous_standby_names when the mode is off
    (P-SYNC-12).

    The DCS must have confirmed that the mode is off. A primary also needs a DCS snapshot
    without the `sync` key.
    """
    settings = manager.settings
    if settings is None or settings.is_synchronous or not manager.restore_due:
        return None
    if not manager.are_settings_confirmed:
        return None
    may_have_key = manager.key_exists or manager.cluster is None
    may_commit = manager.has_lease or manager.phase == "primary"
    if not _may_set(manager) or (may_have_key and may_commit):
        return None
    if manager.value_text == settings.synchronous_standby_names:
        return RuleResult(replace(manager, restore_due=False))
    return set_standby_names(
        manager,
        settings.synchronous_standby_names,
        "restore_the_users_value",
        {"value": manager.value_text},
    )


def prepare_a_standby_for_promotion(
    manager: SyncManager, now: Instant
) -> OptionalResult:
    """Set the value that must be in effect at the moment of a promotion (SYNC-04,
    SYNC-18).
    """
    settings = manager.settings
    if settings is None or not settings.is_synchronous or not manager.is_standby:
        return None
    if manager.first_standbys is not None or candidates(manager) is not None:
        return None
    if manager.awaits_config:
        return None
    desired = _value_before_promotion(manager)
    if not _may_set(manager) or manager.value_text == desired:
        return None
    return set_standby_names(
        manager,
        desired,
        "prepare_a_standby_for_promotion",
        {"value": manager.value_text},
    )


def _value_before_promotion(manager: SyncManager) -> str:
    """Return the placeholder if the first commits must wait for a standby, or else "".

    No member is named, because any of them might be ahead of this one
    (`is_on_current_timeline`).
    """
    expects_standbys = manager.is_about_to_lead and (
        manager.holds_commits
        or bool(manager.expected_followers)
        or expects_remote_standby(manager)
    )
    must_wait = expects_standbys or manager.is_strict or _may_succeed_leader(manager)
    return PLACEHOLDER if must_wait else ""


def _may_succeed_leader(manager: SyncManager) -> bool:
    """Return True if an immediate switchover may choose this member, and standbys would follow.

    The value is then set while the leader still runs, which shortens the outage.
    """
    request = manager.cluster.failover if manager.cluster else None
    if request is None or request.scheduled_at or manager.settings is None:
        return False
    if request.leader is None or request.leader == manager.member:
        return False
    if manager.settings.is_standby_cluster:
        return False
    if request.candidate is None and not manager.settings.tags.may_lead:
        return False
    is_candidate = request.candidate in (None, manager.member)
    others = {*manager.expected_followers} - {sender_key(request.leader)}
    return is_candidate and (bool(others) or expects_remote_standby(manager))


def look_for_standbys(manager: SyncManager, now: Instant) -> OptionalResult:
    """Poll PostgreSQL, so that a standby is added as soon as it has caught up."""
    if not manager.look_due:
        return None
    if manager.is_catching_up or _has_unlisted_standby(manager):
        polling = replace(manager, is_catching_up=True)
    elif manager.is_watching or _expects_connection(manager, now):
        polling = manager
    else:
        return None
    # Set the timer together with the poll, because an unchanged result would not
    # trigger another one.
    return RuleResult(
        polling, emitted=(ObservePostgres(), _next_poll_timer(manager, now))
    )


def poll_again_while_commits_wait(manager: SyncManager, now: Instant) -> OptionalResult:
    """Schedule the next poll only after the previous one has returned.

    A newer observation supersedes one that is still queued. On a busy host, polling at
    a fixed rate would therefore keep every result from arriving.
    """
    if not (manager.is_observed and manager.is_primary):
        return None
    if not _do_first_commits_wait(manager):
        return None
    if manager.setting is not None:
        return None  # Polls would compete with that change for the session.
    timer = SetTimer(name=POLL_TIMER, at=now + FAST_POLL_INTERVAL)
    return RuleResult(manager, emitted=(timer,))


@known_as("watch_a_standby_that_owes")
def watch_a_standby_that_owes(manager: SyncManager, now: Instant) -> OptionalResult:
    """Poll frequently while commits wait or a synchronous standby confirms no WAL, and check
    that the DCS responds.
    """
    settings, wait = manager.settings, manager.commit_wait
    if settings is None or not (manager.is_observed and manager.is_watching):
        return None
    emitted: tuple[Message, ...] = (_next_poll_timer(manager, now),)
    if wait is not None and not wait.is_store_asked:
        manager = replace(manager, commit_wait=replace(wait, is_store_asked=True))
        emitted += (ReadCluster(deadline=now + settings.retry_timeout),)
    return RuleResult(manager, emitted=emitted, facts={"silences": manager.silences})


def _do_first_commits_wait(manager: SyncManager) -> bool:
    return manager.awaits_remote_standby or (
        manager.holds_commits and manager.awaits_followers
    )


def _next_poll_timer(manager: SyncManager, now: Instant) -> SetTimer:
    interval = (
        FAST_POLL_INTERVAL if manager.has_no_successor_yet(now) else POLL_INTERVAL
    )
    if _do_first_commits_wait(manager):
        # Only a fallback: the poll's result schedules the next poll.
        at = max(manager.followers_until, now + POLL_INTERVAL)
        return SetTimer(name=POLL_TIMER, at=at)
    return SetTimer(name=POLL_TIMER, at=now + interval)


def _expects_connection(manager: SyncManager, now: Instant) -> bool:
    """Return True if a standby, or a connection that used a standby's name, may connect
    soon.
    """
    do_commits_wait = (
        manager.awaits_followers
        or manager.awaits_remote_standby
        or manager.awaits_upgraded_standby
    )
    if manager.is_primary and (now < manager.watch_until or do_commits_wait):
        return True
    return now < manager.look_until and _needs_more_standbys(manager)


def _needs_more_standbys(manager: SyncManager) -> bool:
    """Return True if a recently started member would be chosen once it streams."""
    settings = manager.settings
    if settings is None or not settings.is_synchronous or not manager.is_primary:
        return False
    situation = sync_situation(manager)
    desired = max(settings.synchronous_node_count, 1)
    if len(situation.desired) >= desired and not situation.by_quorum:
        return False
    return has_missing_standby(manager) or len(quorum_candidates(manager)) < len(
        usable_standbys(manager)
    )


def _has_unlisted_standby(manager: SyncManager) -> bool:
    settings = manager.settings
    if settings is None or not settings.is_synchronous or not manager.is_primary:
        return False
    if manager.is_waiting or manager.cluster is None:
        return False
    voters = manager.voters
    names = voters.names if voters else ()
    return any(name not in names for name in sync_situation(manager).desired)


def _may_set(manager: SyncManager) -> bool:
    """Return True if PostgreSQL is running, its value is known, and no change is
    pending.
    """
    return (
        not manager.is_waiting
        and manager.value_text is not None
        and (manager.phase in ("primary", "standby") or manager.is_standby)
        and manager.postgres is not None
        and manager.postgres.is_accepting
    )


def write_sync_key(
    manager: SyncManager,
    voters: Voters,
    now: Instant,
    rule_name: str,
    facts: Mapping[str, object],
    takeover_after: Seconds | None = None,
) -> RuleResult[SyncManager]:
    """Write the `sync` key. Omitting `takeover_after` revokes the early takeover
    permission.
    """
    assert manager.settings is not None
    standbys = tuple(sorted(member_spellings(manager, voters.names)))
    command = WriteSync(
        leader=manager.member,
        standbys=standbys,
        quorum=voters.quorum,
        if_revision=manager.key.revision if manager.key else None,
        deadline=now + manager.settings.retry_timeout,
        takeover_after=takeover_after,
        term=next_term(manager),
    )
    return _write(replace(manager, is_catching_up=False), command, facts, rule_name)


def _write(
    manager: SyncManager,
    command: WriteSync,
    facts: Mapping[str, object],
    rule_name: str | None = None,
) -> RuleResult[SyncManager]:
    writing = command.as_written(UNKNOWN_REVISION)
    return RuleResult(
        replace(manager, writing=writing, request=command.request),
        emitted=(command,),
        name=rule_name,
        facts=facts,
    )


def set_standby_names(
    manager: SyncManager, text: str, rule_name: str, facts: Mapping[str, object]
) -> RuleResult[SyncManager]:
    assert manager.settings is not None
    return RuleResult(
        replace(
            manager,
            setting=text,
            is_catching_up=False,
            restore_due=manager.restore_due or manager.settings.is_synchronous,
        ),
        emitted=(
            SetSynchronousStandbys(value=text, timeout=manager.settings.retry_timeout),
        ),
        name=rule_name,
        facts=facts,
    )
