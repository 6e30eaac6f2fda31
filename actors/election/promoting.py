"""Rules of a standby that has the lease: what it waits for, and its promotion."""

from regnal.actors.election.knowledge import AwaitedRecord, Race
from regnal.actors.election.lease import give_the_lease_back
from regnal.actors.election.planned_change import clear_failover
from regnal.actors.election.ranking import has_the_votes, own_place, ranked_candidates
from regnal.actors.election.state import PROMOTION_RESERVE, Election
from regnal.actors.rule_list import Conclusion, known_as, logged_as
from regnal.messages.base import Instant
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.frozen import replace
from regnal.messages.operations import BecomePrimary
from regnal.messages.postgres import ObservePostgres
from regnal.messages.reasons import because
from regnal.messages.store import WriteSync

LAST_RECORD_POLL = 0.02
"""Seconds between two looks at our position while the last records arrive."""

LAST_RECORD_PATIENCE = 0.5
"""Seconds without a byte of them after which no more are on their way.  A host without
power, or cut off in one direction, closes no connection: WAL receivers seem to stream
from it for wal_receiver_timeout (60 s)."""

GAVE_WAY = because("GAVE_WAY")


def leave_a_lease_that_sync_does_not_allow(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """SYNC-15: what we were elected by was older than `sync` is.  Others have led or been
    chosen since, and may have rows that we lack; we had not heard of it.  Or who handed
    the lease to us has taken it back (TAKE-14)."""
    settings = view.settings
    if settings is None or not settings.is_synchronous:
        return None
    if not is_about_to_promote(view, now) or _sync_allows_our_lease(view, now):
        return None
    assert view.cluster is not None
    return Conclusion(
        replace(view, lease=replace(view.lease, asking="release")),
        said=(give_the_lease_back(view, now),),
        facts={"sync": view.cluster.sync},
    )


def _sync_allows_our_lease(view: Election, now: Instant) -> bool:
    if not view.race.is_elected:
        return not (_was_handed(view) and view.is_outside_the_sync_key)
    own = own_place(ranked_candidates(view), view)
    is_allowed = own is None or own.verdict.code != "CANDIDATE_NOT_SYNCHRONOUS"
    return is_allowed and has_the_votes(view, now)


def wait_for_the_first_standbys(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """TAKE-13: were we lost right after the promotion, nobody could take our place unless
    the claim names them."""
    by = view.takeover.first_standbys_by
    if by is None or now >= by or not is_about_to_promote(view, now):
        return None
    return Conclusion(view)


def claim_the_sync_key(view: Election, now: Instant) -> Conclusion[Election] | None:
    """SYNC-02: before we take writes nobody else may be promoted by `sync`."""
    cluster, settings = view.cluster, view.settings
    if cluster is None or settings is None or not settings.is_synchronous:
        return None
    if not is_about_to_promote(view, now) or _sync_is_ours(view):
        return None
    if view.race.claiming_sync:
        return Conclusion(view)
    sync, first = cluster.sync, view.takeover.first_standbys
    if first is not None:
        # The former leader's last records may have come since they were chosen.
        first = first.model_copy(update={"lsn": max(first.lsn, view.position)})
    return Conclusion(
        replace(view, race=replace(view.race, claiming_sync=True)),
        said=(
            WriteSync(
                leader=view.member,
                standbys=(),
                quorum=0,
                if_revision=view.sync_revision,
                deadline=now + settings.retry_timeout,
                first_standbys=first,
            ),
        ),
        facts={"sync": sync},
    )


@known_as("wait_for_the_last_record")
def wait_for_the_last_record(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """The old leader's last records are still on their way to us: while they come we
    may yet receive them all, and promoting would cut them off."""
    if not is_about_to_promote(view, now):
        return None
    assert view.cluster is not None
    assert view.postgres is not None
    wanted = view.cluster.status.optime if view.cluster.status else 0
    if view.position >= wanted:
        return None
    if view.postgres.replication_state != "streaming" and not _was_handed(view):
        return None
    awaited = view.race.awaited
    if awaited is None or (awaited.wanted, awaited.position) != (wanted, view.position):
        awaited = AwaitedRecord(wanted=wanted, position=view.position, since=now)
    if now >= awaited.since + LAST_RECORD_PATIENCE:
        return None
    facts = {"wanted": wanted, "position": view.position}
    if view.race.poll_at is not None:
        return Conclusion(
            replace(view, race=replace(view.race, awaited=awaited)), facts=facts
        )
    return Conclusion(
        replace(
            view,
            race=replace(view.race, poll_at=now + LAST_RECORD_POLL, awaited=awaited),
        ),
        said=(ObservePostgres(),),
        facts=facts,
    )


def leave_a_lease_without_the_last_record(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """SYNC-20: a leader that stopped handed the lease to us, and we have not received all
    that it wrote.  A race decides then, in which it is waited for; the request has failed."""
    if not is_about_to_promote(view, now) or not _was_handed(view):
        return None
    assert view.cluster is not None
    status, request = view.cluster.status, view.cluster.failover
    if status is None or view.position >= status.optime:
        return None
    is_clearing = view.requests.clearing_failover or request is not None
    return Conclusion(
        replace(
            view,
            lease=replace(view.lease, asking="release"),
            requests=replace(view.requests, clearing_failover=is_clearing),
        ),
        said=(
            *((clear_failover(view, now),) if request is not None else ()),
            give_the_lease_back(view, now),
        ),
        facts={
            "left_by": status.left_by,
            "wanted": status.optime,
            "position": view.position,
        },
    )


def _was_handed(view: Election) -> bool:
    """Whether a leader that stopped in good order chose us, and nobody has compared us with
    the others.  Whom a person named for a failover leads, whatever it lacks."""
    assert view.cluster is not None
    status, request = view.cluster.status, view.cluster.failover
    if status is None or status.left_by is None or view.race.is_elected:
        return False
    return request is None or request.leader is not None


@logged_as("promoted self to leader by acquiring session lock")
def promote_with_the_lease(view: Election, now: Instant) -> Conclusion[Election] | None:
    """Law 3: with the lease in hand and time to spare; law 2: fencing stands."""
    if not is_about_to_promote(view, now) or view.fencing.answer != "stands":
        return None
    if view.is_synchronous and not _sync_is_ours(view):
        return None
    race = replace(
        view.race, sync_is_claimed=False, is_elected=False, awaits_since=None
    )
    return Conclusion(
        replace(view, busy="become_primary", race=race),
        said=(
            BecomePrimary(
                not_after=view.last_moment,
                reason=because("LEADER_CHANGED", leader=view.member),
            ),
        ),
        facts={
            "lease_left": view.lease_left(now),
            "position": view.position,
            "timeline": view.postgres.timeline if view.postgres else 0,
        },
    )


def take_a_promotion_for_done(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """Nobody confirmed the promotion, and yet PostgreSQL was a primary when it ended.

    It has begun a timeline, which another member would begin anew, and nobody could tell
    the two apart: so it is a primary that crashed, to be started again (ELEC-11).
    """
    if (
        not view.has_lease
        or view.failed.intent != "become_primary"
        or view.lease.asking
    ):
        return None
    if view.phase != "stopped" or view.control is None or view.control.is_of_a_standby:
        return None
    return Conclusion(
        replace(
            view,
            failed=replace(view.failed, intent=None),
            following=replace(view.following, was_primary=True),
        ),
        said=(ObservePostgres(),),
        facts={"reason": view.failed.reason, "control": view.control},
    )


def release_after_a_failed_promotion(
    view: Election, now: Instant
) -> Conclusion[Election] | None:
    """We hold the lease and cannot use it (CB-08, ELEC-14).

    Then it is somebody else's turn: we stand back for a while, and a request that
    named us as the candidate has failed; left there it would keep the others out.
    """
    if (
        not view.has_lease
        or view.failed.intent != "become_primary"
        or view.lease.asking
    ):
        return None
    if view.settings is None or view.phase == "primary":
        return None
    request = view.cluster.failover if view.cluster else None
    names_us = request is not None and request.candidate == view.member
    return Conclusion(
        replace(
            view,
            lease=replace(view.lease, asking="release"),
            failed=replace(
                view.failed, intent=None, retry_at=now + view.settings.loop_wait
            ),
            race=give_way(view, now),
            requests=replace(
                view.requests,
                clearing_failover=view.requests.clearing_failover or names_us,
            ),
        ),
        said=(
            *((clear_failover(view, now),) if names_us else ()),
            CandidacyJudged(reason=GAVE_WAY),
            give_the_lease_back(view, now),
        ),
        facts={"reason": view.failed.reason, "request": request if names_us else None},
    )


def give_way(view: Election, now: Instant) -> Race:
    """We give the lead up, and leave it to others for a while: they shall not wait for us
    to come back with what only we have."""
    assert view.settings is not None
    until = now + view.settings.loop_wait
    return replace(view.race, stand_back_until=until, unfit=GAVE_WAY)


def is_about_to_promote(view: Election, now: Instant) -> bool:
    """The lease is ours with time to spare, and PostgreSQL is a standby."""
    settings = view.settings
    if (
        settings is None
        or view.is_standby_cluster
        or view.paused
        or view.shutdown.asked
    ):
        return False
    if view.is_barred or view.lease.given_up:
        return False
    if (
        not view.is_standby
        or view.lease.handed_to is not None
        or view.lease.asking in ("release", "hand_over")
    ):
        return False
    if view.failed.intent == "become_primary" or view.leader not in (None, view.member):
        return False
    return view.lease_left(now) >= view.margin + PROMOTION_RESERVE


def _sync_is_ours(view: Election) -> bool:
    """Whether the key lets nobody but us be promoted.  What we wrote ourselves may name
    standbys, from when we led before: we are about to take writes that wait for none."""
    sync = view.cluster.sync if view.cluster else None
    if sync is None or not view.race.sync_is_claimed:
        return False
    if sync.leader != view.member or sync.standbys:
        return False
    written, chosen = sync.first_standbys, view.takeover.first_standbys
    if written is None or chosen is None:
        return written == chosen
    as_chosen = written.model_copy(update={"lsn": chosen.lsn})
    return as_chosen == chosen and written.lsn >= chosen.lsn
