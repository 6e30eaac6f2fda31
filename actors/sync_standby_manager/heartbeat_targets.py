"""Compute the heartbeat acknowledgments that the guard must require for an early
takeover.

Of the K standbys in `sync`, any q + 1 may take over after missing the leader's
heartbeats for `takeover_after`. The guard must therefore stop PostgreSQL before fewer
than K - q have acknowledged for that long. A guard that enforces this is called
*bound*.
"""

from collections.abc import Iterable

from regnal.actors.shared.early_takeover import outdated_member
from regnal.actors.sync_standby_manager.plan import Voters
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.application_name import sender_key
from regnal.messages.base import Seconds
from regnal.messages.probes import ProbeTarget
from regnal.messages.takeover import SendBeats

SINGLE_STANDBY_TIMEOUT_FACTOR = 1.5
"""Factor applied to `takeover_after` if a single standby can take over without other
votes.
"""

LATENCY_FACTOR = 6
"""Minimum timeout, as a multiple of the latency of the DCS. A leader that misses
acknowledgments has 3/8 of the timeout for a read and a write, and must otherwise stop.
"""


def effective_takeover_after(manager: SyncManager) -> Seconds | None:
    """Return `takeover_after`, or None if it is unset or cannot be enforced.

    It requires synchronous mode and the guard, and does not apply during a pause.
    """
    settings = manager.settings
    if settings is None or settings.paused:
        return None
    if not settings.is_synchronous or not settings.guard:
        return None
    if outdated_member(manager.cluster, settings) is not None:
        return None
    return settings.takeover_after


def heartbeats_for(manager: SyncManager, voters: Voters) -> SendBeats | None:
    """Return the heartbeat command that would let `voters` take over, or None if none
    can.
    """
    after, targets = (
        effective_takeover_after(manager),
        targets_among(manager, voters.names),
    )
    if after is None or not targets:
        return None
    if len(targets) < len(voters.names):
        return None  # a member that runs Patroni cannot make a promise
    if not has_eligible_member(manager, voters):
        return None
    after *= 1 if voters.quorum else SINGLE_STANDBY_TIMEOUT_FACTOR
    return SendBeats(
        to=targets,
        needed=len(voters.names) - voters.quorum,
        after=max(after, LATENCY_FACTOR * manager.store_latency),
        binding=False,
    )


def has_eligible_member(manager: SyncManager, voters: Voters) -> bool:
    """Return True unless the tags of all `voters` forbid them to become the leader."""
    members = manager.cluster.members if manager.cluster else ()
    barred = {sender_key(one.name) for one in members if not one.tags.may_lead}
    return not barred.issuperset(voters.names)


def targets_among(
    manager: SyncManager, names: Iterable[str]
) -> tuple[ProbeTarget, ...]:
    """Return the named members that run Regnal and can therefore receive heartbeats."""
    cluster = manager.cluster
    members = {sender_key(one.name): one for one in cluster.members} if cluster else {}
    found = [members.get(name) for name in names]
    return tuple(
        ProbeTarget(name=member.name, api_url=member.api_url)
        for member in found
        if member is not None and member.api_url and member.runs_regnal
    )


def covers(heartbeats: SendBeats, voters: Voters, after: Seconds) -> bool:
    """Return True if a guard bound to `heartbeats` stops PostgreSQL before `voters` can
    take over.

    `after` is how long they must miss the heartbeats first.
    """
    others = sum(
        sender_key(target.name) not in voters.names for target in heartbeats.to
    )
    is_enough = heartbeats.needed - others >= len(voters.names) - voters.quorum
    return is_enough and heartbeats.after <= after


def inherited_takeover_after(manager: SyncManager, voters: Voters) -> Seconds | None:
    """Return the `takeover_after` that a new key for `voters` may carry from the
    start.

    This avoids a gap when, for example, a standby joins. Return None if the guard must
    be bound again first.
    """
    takeover, command = manager.takeover, manager.takeover.order
    if command is None or not takeover.is_bound or not takeover.may_be_taken:
        return None
    if takeover.heard == "few" or manager.unsettled or manager.doubtful:
        return None
    if heartbeats_for(manager, voters) is None or not covers(
        command, voters, command.after
    ):
        return None
    return command.after
