"""Which beats the guard must be bound to, so that `/sync` may allow a takeover.

Of the K standbys in the key q + 1 may take over when they have missed the leader.  So
PostgreSQL has to end before fewer than K - q of them have answered for that long.
"""

from collections.abc import Iterable

from regnal.actors.sync_standby_manager.plan import Electors
from regnal.actors.sync_standby_manager.state import SyncManager
from regnal.messages.base import Seconds
from regnal.messages.probes import ProbeTarget
from regnal.messages.sender_names import sender_key
from regnal.messages.takeover import SendBeats

PATIENCE_WITH_ONE = 1.5
"""By how many times `takeover_after` the only standby must miss us before it takes over."""


def wished_after(manager: SyncManager) -> Seconds | None:
    """`takeover_after`; None: it is not set, or nobody could see to it."""
    settings = manager.settings
    if settings is None or settings.paused:
        return None
    if not settings.is_synchronous or not settings.guard:
        return None
    return settings.takeover_after


def beats_for(manager: SyncManager, electors: Electors) -> SendBeats | None:
    """By which these could be let take over; None: they cannot."""
    after, targets = wished_after(manager), targets_among(manager, electors.names)
    if after is None or not targets:
        return None
    if len(targets) < len(electors.names):
        return None  # a member of the peer cannot promise anything
    return SendBeats(
        to=targets,
        needed=len(electors.names) - electors.quorum,
        after=after * (1 if electors.quorum else PATIENCE_WITH_ONE),
        binding=False,
    )


def targets_among(
    manager: SyncManager, names: Iterable[str]
) -> tuple[ProbeTarget, ...]:
    """Those of them that can hear beats."""
    cluster = manager.cluster
    members = {sender_key(one.name): one for one in cluster.members} if cluster else {}
    found = [members.get(name) for name in names]
    return tuple(
        ProbeTarget(name=member.name, api_url=member.api_url)
        for member in found
        if member is not None and member.api_url and member.runs_regnal
    )


def covers(beats: SendBeats, electors: Electors, after: Seconds) -> bool:
    """Whether a guard that is bound to these beats has ended PostgreSQL before enough of
    `electors` have missed it for `after`."""
    others = sum(sender_key(target.name) not in electors.names for target in beats.to)
    is_enough = beats.needed - others >= len(electors.names) - electors.quorum
    return is_enough and beats.after <= after


def carried_over(manager: SyncManager, electors: Electors) -> Seconds | None:
    """After how long a key that names these may let them take over from its first moment,
    as when another standby joins; None: the guard has to be bound anew first."""
    takeover, order = manager.takeover, manager.takeover.order
    if order is None or not takeover.is_bound or not takeover.may_be_taken:
        return None
    if takeover.heard == "few" or manager.unsettled or manager.doubtful:
        return None
    if beats_for(manager, electors) is None or not covers(order, electors, order.after):
        return None
    return order.after
