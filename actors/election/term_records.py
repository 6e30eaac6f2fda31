"""Build the values that the election writes to the `sync` key to claim or give back a term."""

from regnal.actors.election.state import Informed
from regnal.messages.base import Instant, MemberName, Timeline
from regnal.messages.cluster import FirstStandbys
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.term_record import PastTerm, ReplacedKey, Term, term_id

MAX_ANCESTORS = 32
"""Number of earlier terms in a record. A fork that is older is not recognized."""


def standby_claim(
    state: Informed, now: Instant, first: FirstStandbys | None
) -> WriteSync:
    """Return the claim that precedes a promotion. It leaves no other member eligible."""
    return WriteSync(
        leader=_leader_to_name(state),
        standbys=(),
        quorum=0,
        if_revision=state.sync_revision,
        deadline=now + state.settings.retry_timeout,
        first_standbys=first,
        term=term_before_promotion(state, now),
        purpose="claim" if state.keeps_terms else None,
    )


def term_before_promotion(state: Informed, now: Instant) -> Term | None:
    """Return the record for a standby's claim, or None if this member keeps no terms."""
    if not state.keeps_terms:
        return None
    sync, record, timeline = state.cluster.sync, state.term, state.own_timeline
    if record is not None and state.is_unused_claim(record) and not record.recovered:
        return _next_write(state, record)
    before = ReplacedKey(
        leader=sync.leader if sync else None,
        standbys=sync.standbys if sync else (),
        quorum=sync.quorum if sync else 0,
        recovered=state.dcs_memory.lost_at is not None,
        timeline=timeline,
    )
    term = _new_term(state, now, max(timeline, state.cluster.timeline) + 1)
    # A claim that joins two branches is final, or this member would be rewound to the other one.
    is_final = state.standing == "forked"
    return term if is_final else term.model_copy(update={"before": before})


def primary_claim(state: Informed, now: Instant) -> WriteSync:
    """Return the claim of a server that is already a primary.

    Its standbys stay in the key only if the DCS has kept every write of its term.
    """
    sync, record = state.cluster.sync, state.term
    is_own = record is not None and record.holder == state.member
    if (
        record
        and is_own
        and record.belongs_to(_system(state))
        and state.standing != "forked"
    ):
        term = _next_write(state, record).model_copy(
            update={"timeline": state.own_timeline or record.timeline, "before": None}
        )
    else:
        term = _new_term(state, now, state.own_timeline)
    is_lost = state.dcs_memory.lost_at is not None or state.dcs_memory.deleted_sync
    is_trusted = not is_lost and state.standing != "forked"
    kept = sync if sync and is_trusted and sync.leader == state.member else None
    return WriteSync(
        leader=_leader_to_name(state),
        standbys=kept.standbys if kept else (),
        quorum=kept.quorum if kept else 0,
        takeover_after=kept.takeover_after if kept else None,
        first_standbys=kept.first_standbys if kept else None,
        if_revision=state.sync_revision,
        deadline=now + state.settings.retry_timeout,
        term=term,
        purpose="claim",
    )


def return_of_claim(state: Informed, record: Term, now: Instant) -> WriteSync:
    """Return the write that restores what the unused claim `record` has replaced.

    The previous holder gets a new term, because the other members have already stored this one.
    """
    before, term = record.before, None
    assert before is not None
    if record.ancestors:
        previous = record.ancestors[-1]
        unused = record.lineage[-1]._replace(timeline=before.timeline)
        term = _begin(
            previous.holder, previous.timeline, (*record.ancestors, unused), record, now
        )
        term = term.model_copy(
            update={
                "system": record.system,
                "lease": record.lease,
                "recovered": before.recovered,
            }
        )
    return WriteSync(
        leader=before.leader,
        standbys=before.standbys,
        quorum=before.quorum,
        if_revision=state.sync_revision,
        deadline=now + state.settings.retry_timeout,
        term=term,
        purpose="give_back",
    )


def with_published_values(state: Informed, record: Term) -> Term:
    """Return `record` with the values on which the other members base their waits."""
    is_applied = state.reading.dynamic in (None, state.cluster.config)
    return record.model_copy(
        update={
            "address": state.settings.conn_url,
            "system": record.system or _system(state),
            # A changed `ttl` applies from the next renewal.
            "lease": float(max(state.settings.ttl, state.lease.ttl or 0)),
            "unfenced": state.paused,
            "config": state.cluster.config_revision if is_applied else record.config,
        }
    )


def _system(state: Informed) -> str | None:
    return state.cluster.initialize or None


def _leader_to_name(state: Informed) -> MemberName | None:
    """Return None in asynchronous mode. Patroni then treats the key as empty, and leaves it alone."""
    sync = state.cluster.sync
    is_named = state.is_synchronous or (sync is not None and sync.leader is not None)
    return state.member if is_named else None


def _next_write(state: Informed, record: Term) -> Term:
    update = {
        "sequence": record.sequence + 1,
        "recovered": False,
        "awaits_config": False,
    }
    return with_published_values(state, record.model_copy(update=update))


def _new_term(state: Informed, now: Instant, timeline: Timeline) -> Term:
    """Return a term that descends from both the stored record and the one in the DCS."""
    stored = state.stored_term
    ended: dict[str, PastTerm] = {}
    for record in filter(None, (stored, state.term)):
        # The timelines of another system, as before an upgrade, are not comparable.
        is_comparable = record.belongs_to(_system(state))
        for past in record.lineage:
            one = past if is_comparable else past._replace(timeline=0)
            # After a fork, common terms keep their early places and are dropped first.
            known = (ended.get if state.standing == "forked" else ended.pop)(
                one.id, one
            )
            ended[one.id] = max(known, one, key=lambda term: term.sequence)
    term = _begin(
        state.member, timeline, tuple(ended.values()), state.term or stored, now
    )
    return with_published_values(state, term)


def _begin(
    holder: MemberName,
    timeline: Timeline,
    ended: tuple[PastTerm, ...],
    parent: Term | None,
    now: Instant,
) -> Term:
    return Term(
        id=term_id(holder, len(ended), now),
        holder=holder,
        sequence=1,
        timeline=timeline,
        origin=(parent.origin or parent.id) if parent else None,
        number=parent.number + 1 if parent else 1,
        ancestors=ended[-MAX_ANCESTORS:],
    )
