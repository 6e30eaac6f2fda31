"""Rules of a cluster whose store has lost what it knew.

Members that have the data remember what the store said (`known/cluster_memory.py`), and elect a leader by
that; it writes the keys anew.  Whoever has no data asks the others first.
"""

from regnal.actors.election.race import stay_out
from regnal.actors.election.ranking import may_race
from regnal.actors.election.reading import read_since
from regnal.actors.election.state import Election
from regnal.actors.rule_list import Conclusion
from regnal.messages.base import Instant, MemberName, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.frozen import replace
from regnal.messages.reasons import because

LOOK_AGAIN_AFTER: Seconds = 2.0
"""While members are missing that may have more than we."""

OTHERS_SHOW_WITHIN: Seconds = 1.0
"""From our first look at a store without a cluster, until members that have its data have
written their keys again."""


def wait_for_members_that_are_not_back(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """KNOW-04: somebody who does not answer may have led, and even write until its lease
    ends.  After that half of the members would not do: the others may have gone on without
    them.  A person who asks for us knows better."""
    lost_at, settings = view.memory.lost_at, view.settings
    if lost_at is None or settings is None or not may_race(view, now):
        return None
    if not view.peers_are_fresh(now) or _is_asked_for(view):
        return None
    missing = _missing(view)
    if not missing or (now >= lost_at + settings.ttl and _suffices(view, missing)):
        return None
    if view.race.may_try_at is not None and now < view.race.may_try_at:
        return Conclusion(view, facts={"missing": missing})
    reason = because("MEMBERS_NOT_BACK", members=", ".join(missing), member=view.member)
    return stay_out(view, now + LOOK_AGAIN_AFTER, reason, ())


def _is_asked_for(view: Election) -> bool:
    request = view.cluster.failover if view.cluster else None
    return request is not None and request.candidate == view.member


def _missing(view: Election) -> tuple[MemberName, ...]:
    """Members that there were, and that do not answer."""
    answered = {peer.name for peer in view.race.peers if peer.answered}
    return tuple(
        member.name
        for member in view.known_members
        if member.name != view.member and member.name not in answered
    )


def _suffices(view: Election, missing: tuple[MemberName, ...]) -> bool:
    """Whether enough are here to go on without the others.  In asynchronous mode one is, if
    it has seen for itself what the store knew: a failover may lose rows there."""
    if 2 * len(missing) < len(view.known_members):
        return True
    assert view.settings is not None
    return view.memory.is_seen and not view.settings.is_synchronous


def let_members_with_data_begin(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """KNOW-05: the store knows no cluster, and we have no data.  That is how a new cluster
    begins, and also what a store shows that lost everything: members that have the data
    write their keys again as soon as they reach it."""
    cluster = view.cluster
    if cluster is None or not _would_begin(view, cluster):
        return None
    with_data = _with_data(view, cluster)
    if with_data:
        if view.race.may_try_at is not None and now < view.race.may_try_at:
            return Conclusion(view, facts={"with_data": with_data})
        reason = because("DATA_ARE_ELSEWHERE", members=", ".join(with_data))
        return stay_out(view, now + LOOK_AGAIN_AFTER, reason, ())
    if view.race.leader_gone_at is None or cluster.position is None:
        return None  # who has data objects while we create ours, too
    until = view.race.leader_gone_at + OTHERS_SHOW_WITHIN
    if now >= until:
        return read_since(view, until, now)  # a watch may be late with their keys
    race = replace(view.race, may_try_at=until)
    return Conclusion(replace(view, race=race), facts={"until": until})


def _would_begin(view: Election, cluster: ClusterView) -> bool:
    if cluster.initialize is not None or cluster.leader is not None:
        return False
    is_empty = view.phase == "absent" and view.data_is_missing
    return is_empty and view.creation.initialize == "no" and not view.paused


def _with_data(view: Election, cluster: ClusterView) -> tuple[MemberName, ...]:
    return tuple(
        member.name
        for member in cluster.members
        if member.name != view.member and member.role != "uninitialized"
    )
