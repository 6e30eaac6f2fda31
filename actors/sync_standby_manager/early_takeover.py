"""The leader's side of early takeover: permit it only while the primary is safely
fenced.

The `sync` key states after how many seconds without a heartbeat the standbys may take
over. It may do so only while PostgreSQL is certain to stop before then. Permission is
therefore granted in three steps:

1. The guard sends heartbeats, and all standbys acknowledge them.
2. The guard is *bound*: it will stop PostgreSQL in time if too few acknowledge.
3. The key is written with `takeover_after`.

It is revoked in reverse order. The guard is released only after the DCS has confirmed a
key without the permission.

A leader that reaches the DCS but not its standbys revokes the permission well before
they act, and loses only the fast failover. Any other change of the key also drops the
permission, unless the bound guard covers the new key too (`heartbeat_targets.py`).

The permission also reports to the operator that a takeover would work. It is therefore
revoked if any standby has not been ready for `UNREADY_GRACE`, although enough others
respond to keep the leader running.

If one standby can take over without other votes, losing that standby must not stop the
leader. The timeout is then longer, which leaves time to reach a DCS that may have lost
a node on the same host.
"""

from collections.abc import Collection

from regnal.actors.rule_list import Rule, RuleResult
from regnal.actors.shared.early_takeover import outdated_member
from regnal.actors.shared.lease_margins import step_down_margin
from regnal.actors.sync_standby_manager import initial_standbys, missed_heartbeats
from regnal.actors.sync_standby_manager.heartbeat_targets import (
    covers,
    effective_takeover_after,
    has_eligible_member,
    heartbeats_for,
    targets_among,
)
from regnal.actors.sync_standby_manager.key_ownership import may_change_key
from regnal.actors.sync_standby_manager.plan import NO_VOTERS
from regnal.actors.sync_standby_manager.rules import OptionalResult, write_sync_key
from regnal.actors.sync_standby_manager.situation import is_protected, usable_standbys
from regnal.actors.sync_standby_manager.state import (
    UNKNOWN_REVISION,
    SyncManager,
    voters_of,
)
from regnal.actors.sync_standby_manager.takeover_state import TakeoverPermission
from regnal.messages.application_name import sender_key
from regnal.messages.base import Instant, Seconds
from regnal.messages.dcs_commands import ReadCluster
from regnal.messages.frozen import replace
from regnal.messages.reasons import Reason, because
from regnal.messages.takeover import (
    MIN_BACKLOG,
    RECEIVER_STOP_MIN_VERSION,
    SendBeats,
    StopBeats,
    TakeoversJudged,
)

TAKEOVER_COOLDOWN: Seconds = 5.0
"""Time after missed acknowledgments before early takeover is permitted again."""

ACKNOWLEDGMENT_GRACE: Seconds = 5.0
"""Time that standbys get to acknowledge heartbeats before a problem is reported."""

UNREADY_GRACE: Seconds = 2.0
"""Time for which the permission is kept although a standby is not ready to take over. A
lost standby is removed from `sync` within this time.
"""

MAX_TIMEOUT_REDUCTION = 1.5
"""Largest factor by which the timeout of a bound guard is shortened. Its last acknowledgment can
be half of the former timeout old, and the primary stops after three quarters of the new one. A
larger change revokes the permission and grants it again.
"""

JOIN_GRACE: Seconds = 30.0
"""Time that standbys get to join `sync` after it changes before a problem is reported."""

UNREADY_PROBLEMS = (
    "RELOAD_IMPOSSIBLE",
    "NO_SESSION",
    "REPLAY_IS_PAUSED",
    "REPLAY_IS_DELAYED",
    "REPLAY_IS_BLOCKED",
)
"""Codes of the problems with which a running standby cannot take over."""


def forbid_the_takeover(manager: SyncManager, now: Instant) -> OptionalResult:
    """Revoke the takeover permission in `sync` if too few standbys acknowledge
    heartbeats.

    It is also revoked if a standby stays unready, if the set of standbys must change, or
    if the result of the write that granted it is unknown.
    """
    takeover, voters = manager.takeover, manager.voters
    if not takeover.may_be_taken or manager.phase == "standby" or voters is None:
        return None
    if manager.writing is not None or manager.deleting or not manager.has_lease:
        return None
    if manager.key is None or manager.key.revision == UNKNOWN_REVISION:
        return None
    if not may_change_key(manager, now):
        return None
    if manager.key_is_stale:
        return None  # the DCS rejected the last write; the key is being reread
    desired = desired_heartbeats(manager)
    is_current = _is_command_current(manager, desired)
    permits_takeover = manager.key.takeover_state is not None
    if is_current and permits_takeover and _are_standbys_ready(manager, now):
        is_check_due = takeover.is_late and not takeover.store_answers
        return _check_dcs_responds(manager, now) if is_check_due else None
    is_silent = takeover.order is not None and takeover.heard == "few"
    if is_silent and permits_takeover and not takeover.store_answers:
        return _check_dcs_responds(manager, now)
    if takeover.heard == "few":
        takeover = replace(takeover, rest_until=now + TAKEOVER_COOLDOWN)
    if manager.is_primary and manager.value is not None and not is_protected(manager):
        voters = NO_VOTERS  # the parameter was changed externally; list no standby
    return write_sync_key(
        replace(manager, takeover=takeover),
        voters,
        now,
        "forbid_the_takeover",
        {"key": manager.key, "heard": takeover.heard, "wished": desired},
    )


def _are_standbys_ready(manager: SyncManager, now: Instant) -> bool:
    """Return True unless the acknowledgments show that a takeover might fail."""
    heard, missed = manager.takeover.heard, manager.takeover.missed
    if heard == "enough" and missed is not None and manager.is_primary:
        return now < missed.noticed_at + UNREADY_GRACE
    return heard != "few"


def _is_command_current(manager: SyncManager, desired: SendBeats | None) -> bool:
    """Return True if the guard's current heartbeat command is still the right one.

    A leader that is stepping down changes nothing, because its standbys must be able to
    take over if its host fails meanwhile.
    """
    settings, command = manager.settings, manager.takeover.order
    if command is None or settings is None:
        return False
    if manager.is_stepping_down and not settings.paused:
        return settings.takeover_after is not None
    return desired == command.unbound or _covers_sync_key(manager, desired)


def _check_dcs_responds(manager: SyncManager, now: Instant) -> OptionalResult:
    """Check that the DCS responds before revoking the permission.

    The leader may be able to send but not receive. Its write would then block the
    takeover, and it would stop anyway, because it never gets the confirmation.

    The check starts as soon as acknowledgments are late, so that it does not use up the
    time that remains for the write.
    """
    asked_at, settings = manager.takeover.asked_at, manager.settings
    assert settings is not None
    if asked_at is not None and now < asked_at + settings.retry_timeout:
        return None
    return RuleResult(
        replace(manager, takeover=replace(manager.takeover, asked_at=now)),
        emitted=(ReadCluster(deadline=now + settings.retry_timeout),),
        name="ask_whether_the_store_answers",
    )


def stop_the_beats(manager: SyncManager, now: Instant) -> OptionalResult:
    """Stop the guard's heartbeats when no takeover is permitted or being prepared.

    A standby needs none: it accepts no writes, and claims the key before it does. The
    guard may still be bound by an earlier daemon run. It would then kill PostgreSQL
    after a promotion, after each restart of a primary, or while the primary runs, although the
    key permits no takeover. After a claim, no write of the earlier daemon can still permit one.
    """
    takeover, settings = manager.takeover, manager.settings
    is_standby = manager.phase == "standby" or _has_stepped_down(manager, now)
    if is_standby and (
        manager.is_being_promoted or initial_standbys.candidates(manager)
    ):
        return None
    may_be_sending = takeover.may_beat
    if may_be_sending is None:
        is_used = settings is not None and settings.takeover_after is not None
        has_claimed = manager.authority(now) == "holder" and may_change_key(
            manager, now
        )
        is_idle = is_standby or has_claimed or _is_resuming_as_leader(manager)
        may_be_sending = is_idle and (is_used or takeover.is_guard_reused)
    if not may_be_sending:
        return None
    if not is_standby and (
        takeover.may_be_taken
        or desired_heartbeats(manager)
        or _preliminary_heartbeats(manager)
    ):
        return None
    stopped = replace(manager, takeover=TakeoverPermission(may_beat=False))
    return RuleResult(stopped, emitted=(StopBeats(),))


def _is_resuming_as_leader(manager: SyncManager) -> bool:
    """Return True if the guard is or will be armed for a PostgreSQL that is not yet running.

    The lease of an earlier daemon run can be regained before or during the start as a standby.
    """
    if manager.cluster is None:
        return False
    if manager.phase == "starting" and manager.intent_kind == "follow_leader":
        return manager.has_lease or manager.cluster.leader_name == manager.member
    return manager.phase == "stopped" and manager.has_lease


def _has_stepped_down(manager: SyncManager, now: Instant) -> bool:
    """Return True if PostgreSQL was stopped and is becoming a standby, because its lease
    ran out, or because it gave up the lease and the standbys no longer respond.

    That transition can take a long time. If the lease were taken back meanwhile (TAKE-14),
    a guard that was still bound would kill the standby that is starting.
    """
    until, settings = manager.lease.until, manager.settings
    if manager.intent_kind != "follow_leader" or manager.phase in (
        "primary",
        "stopping",
    ):
        return False
    if not manager.takeover.may_be_taken:
        return False
    if not manager.has_lease and manager.takeover.heard == "few":
        return True
    if until is None or settings is None:
        return False
    return until - now <= step_down_margin(settings, None, manager.lease.ttl)


def send_beats_to_the_standbys(manager: SyncManager, now: Instant) -> OptionalResult:
    """Start heartbeats without binding the guard, to test that the standbys acknowledge
    them.
    """
    takeover = manager.takeover
    if takeover.may_be_taken:
        return None
    desired = desired_heartbeats(manager) or _preliminary_heartbeats(manager)
    if desired is None:
        return None
    is_current = takeover.order is not None and desired == takeover.order.unbound
    if is_current and not (_is_binding(takeover) and takeover.heard != "all"):
        return None
    return _send_heartbeat_command(manager, desired, now)


def bind_the_guard(manager: SyncManager, now: Instant) -> OptionalResult:
    """Once all standbys acknowledge, bind the guard to stop PostgreSQL if too few do."""
    takeover = manager.takeover
    if takeover.may_be_taken or _is_binding(takeover):
        return None
    if takeover.heard != "all" or now < takeover.rest_until:
        return None
    desired = desired_heartbeats(manager)
    if desired is None:
        return None
    return _send_heartbeat_command(
        manager, desired.model_copy(update={"binding": True}), now
    )


def follow_the_key_with_the_guard(manager: SyncManager, now: Instant) -> OptionalResult:
    """Give the guard the current revision and standbys of a key that permits a
    takeover.

    The guard stays bound during the update.
    """
    takeover, key = manager.takeover, manager.key
    if not takeover.is_bound or takeover.heard == "few" or manager.writing is not None:
        return None
    desired = desired_heartbeats(manager)
    if key is None or desired is None or not _covers_sync_key(manager, desired):
        return None
    if takeover.is_late and takeover.order and desired.after < takeover.order.after:
        return None  # A shorter timeout would leave no time to revoke the permission.
    command = desired.model_copy(update={"binding": True, "revision": key.revision})
    if key.revision == UNKNOWN_REVISION or command == takeover.order:
        return None
    rebinding = replace(takeover, order=command, is_bound=False)
    return RuleResult(replace(manager, takeover=rebinding), emitted=(command,))


def allow_the_takeover(manager: SyncManager, now: Instant) -> OptionalResult:
    """Permit early takeover in `sync` once the guard is bound and all standbys
    acknowledge.
    """
    takeover, key, command = manager.takeover, manager.key, manager.takeover.order
    if not manager.is_primary or key is None or command is None:
        return None
    if takeover.may_be_taken and key.takeover_after in (None, command.after):
        return None
    if not takeover.is_bound or takeover.heard != "all" or manager.is_waiting:
        return None
    voters = manager.voters
    if voters is None or not voters.names:
        return None
    if command.unbound != desired_heartbeats(manager) or not may_change_key(
        manager, now
    ):
        return None
    allowed = replace(takeover, may_be_taken=True)
    return write_sync_key(
        replace(manager, takeover=allowed),
        voters,
        now,
        "allow_the_takeover",
        {"key": key},
        takeover_after=command.after,
    )


def tell_whether_standbys_may_take_over(
    manager: SyncManager, now: Instant
) -> OptionalResult:
    """Report whether early takeover is possible, and why not, whenever that changes."""
    settings = manager.settings
    if settings is None or settings.takeover_after is None or settings.paused:
        return None
    if not manager.is_primary or manager.voters is None:
        return None
    # A value that ALTER SYSTEM overrides is retried indefinitely, so that wait never ends.
    if manager.is_waiting and (manager.takeover.may_be_taken or not manager.is_refused):
        return None
    if manager.first_standbys is not None:
        return None  # a transient state
    takeover, after = manager.takeover, settings.takeover_after
    reason = None if takeover.may_be_taken else _blocker(manager, now)
    if reason is None and not takeover.may_be_taken:
        return None  # it is being set up
    if takeover.may_be_taken and takeover.order is not None:
        after = takeover.order.after
    if takeover.may_be_taken and takeover.lag.is_lasting:
        reason = because("TAKEOVER_STANDBYS_BEHIND")
    verdict = TakeoversJudged(after=after, reason=reason)
    if verdict == takeover.told:
        return None
    updated = replace(manager, takeover=replace(takeover, told=verdict))
    return RuleResult(updated, emitted=(verdict,))


def _blocker(manager: SyncManager, now: Instant) -> Reason | None:
    """Return why early takeover is not permitted, or None if no obstacle is known."""
    voters, cluster, takeover = manager.voters, manager.cluster, manager.takeover
    if voters is None or cluster is None:
        return None
    if (outdated := outdated_member(cluster, manager.settings)) is not None:
        return because("TAKEOVER_OLD_MEMBER", member=outdated)
    if manager.is_refused:
        return because("TAKEOVER_STANDBY_NAMES")
    if not voters.names:
        if now < manager.key_written_at + JOIN_GRACE:
            return None
        return because("TAKEOVER_VOTERS")
    for member in cluster.members:
        if sender_key(member.name) in voters.names and not member.runs_regnal:
            return because("TAKEOVER_PEER", member=member.name)
    if not has_eligible_member(manager, voters):
        return because("TAKEOVER_NOFAILOVER")
    if takeover.order is None or takeover.heard == "all":
        return None
    if now < takeover.ordered_at + ACKNOWLEDGMENT_GRACE:
        return None
    return _unready_standby(manager, voters.names) or because("TAKEOVER_UNHEARD")


def _unready_standby(manager: SyncManager, names: Collection[str]) -> Reason | None:
    """Return why a synchronous standby is not ready according to its member key, or None."""
    cluster = manager.cluster
    if cluster is None:
        return None
    version = manager.postgres.server_version if manager.postgres else 0
    if 0 < version < RECEIVER_STOP_MIN_VERSION:
        return because("TAKEOVER_VERSION")
    for member in cluster.members:
        if sender_key(member.name) not in names:
            continue
        if not member.is_running or member.problem in UNREADY_PROBLEMS:
            problem = member.trouble or f"its state is {member.state}"
            return because(
                "TAKEOVER_STANDBY_PROBLEM", member=member.name, problem=problem
            )
        if member.replay_stalled:
            return because("TAKEOVER_REPLAY_STALLED", member=member.name)
        received, replayed = member.receive_lsn, member.replay_lsn
        if received and replayed and received - replayed >= MIN_BACKLOG:
            return because("TAKEOVER_REPLAY_BEHIND", member=member.name)
    return None


RULES: tuple[Rule[SyncManager], ...] = (
    initial_standbys.do_without_first_standbys,
    stop_the_beats,
    send_beats_to_the_standbys,
    bind_the_guard,
    initial_standbys.name_the_first_standbys,
    follow_the_key_with_the_guard,
    allow_the_takeover,
    missed_heartbeats.poll_after_missed_heartbeats,
    tell_whether_standbys_may_take_over,
)
"""The early takeover rules, evaluated after the main rules whichever of those fired."""


def desired_heartbeats(manager: SyncManager) -> SendBeats | None:
    """Return the desired heartbeat command, or None if no early takeover should be
    possible.
    """
    first = initial_standbys.candidates(manager)
    if first is None and (manager.phase != "standby" or manager.is_being_promoted):
        first = manager.first_standbys
    if first is not None and manager.phase in ("standby", "promoting"):
        return heartbeats_for(manager, first)
    voters = first or manager.voters
    if voters is None or not manager.is_primary:
        return None
    if manager.unsettled or len(manager.doubtful) > 0:
        return None
    heartbeats = heartbeats_for(manager, voters)
    return heartbeats if heartbeats is not None and is_protected(manager) else None


def _preliminary_heartbeats(manager: SyncManager) -> SendBeats | None:
    """Return heartbeats for the streaming standbys while `sync` lists none of them yet.

    Their acknowledgments are then already known when they are added to the key.
    """
    voters, after = manager.voters, effective_takeover_after(manager)
    if after is None or voters is None or voters.names or not manager.is_primary:
        return None
    targets = targets_among(
        manager, sorted(one.key for one in usable_standbys(manager))
    )
    if not targets:
        return None
    return SendBeats(to=targets, needed=1, after=after, binding=False)


def _covers_sync_key(manager: SyncManager, heartbeats: SendBeats | None) -> bool:
    """Return True if the guard can change to `heartbeats` while it stays bound, and would then
    fence the takeover that the key permits.
    """
    key = manager.key.takeover_state if manager.key else None
    voters = voters_of(key, manager.member)
    if (
        heartbeats is None
        or key is None
        or key.takeover_after is None
        or voters is None
    ):
        return False
    current = manager.takeover.order
    if current is not None and current.after > MAX_TIMEOUT_REDUCTION * heartbeats.after:
        return False
    return covers(heartbeats, voters, key.takeover_after)


def _send_heartbeat_command(
    manager: SyncManager, heartbeats: SendBeats, now: Instant
) -> RuleResult[SyncManager]:
    before = manager.takeover.order
    is_same = before is not None and before.unbound == heartbeats.unbound
    takeover = replace(
        manager.takeover,
        order=heartbeats,
        may_beat=True,
        is_bound=False,
        heard=manager.takeover.heard if is_same else "few",
        missed=manager.takeover.missed if is_same else None,
        ordered_at=manager.takeover.ordered_at if is_same else now,
    )
    return RuleResult(replace(manager, takeover=takeover), emitted=(heartbeats,))


def _is_binding(takeover: TakeoverPermission) -> bool:
    return takeover.order is not None and takeover.order.binding
