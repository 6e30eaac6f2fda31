"""Build the status snapshot that the HTTP bridge serves, and decide when to publish it."""

from regnal.actors.rest.cluster import (
    cluster_document,
    config_document,
    failsafe_document,
    history_document,
    without_leader,
)
from regnal.actors.rest.state import Documents, RestState
from regnal.actors.rest.status import (
    STATUS_INPUTS,
    is_quorum,
    is_running,
    is_synchronous,
    metrics,
    parse_object,
    role_of,
    state_of,
    status_document,
)
from regnal.actors.shared.divergence import local_lineage
from regnal.messages.base import LSN, Instant, Message
from regnal.messages.frozen import replace
from regnal.messages.settings import Settings
from regnal.messages.status import (
    PublishStatus,
    StatusSnapshot,
    TagText,
    WithdrawPrimary,
)


def publish(
    before: RestState, rest: RestState, now: Instant, *, is_cycle: bool
) -> tuple[RestState, tuple[Message, ...]]:
    """Publish a new snapshot if its content has changed.

    A change only in the liveness timestamps (last cycle, last DCS response) is
    published only if `is_cycle` is True, which is once per cycle.
    """
    settings = rest.settings
    if settings is None or rest is before:
        return rest, ()
    emitted: list[Message] = []
    if before.serves_writes(now) and not rest.serves_writes(now):
        emitted.append(WithdrawPrimary())
    documents = _documents(before, rest, now)
    rest = replace(rest, documents=documents)
    snapshot = _snapshot(rest, settings)
    if not _must_publish(rest.published, snapshot, is_cycle=is_cycle):
        return rest, tuple(emitted)
    emitted.append(PublishStatus(snapshot=snapshot))
    return replace(rest, published=snapshot), tuple(emitted)


def _must_publish(
    published: StatusSnapshot | None, snapshot: StatusSnapshot, *, is_cycle: bool
) -> bool:
    if published is None or published == snapshot:
        return published is None
    if is_cycle:
        return True
    same = {
        "heartbeat_at": published.heartbeat_at,
        "dcs_last_seen": published.dcs_last_seen,
    }
    return published != snapshot.model_copy(update=same)


def _documents(before: RestState, rest: RestState, now: Instant) -> Documents:
    """Return the response bodies, rebuilding only those whose inputs have changed."""
    documents = rest.documents
    first = rest.published is None
    settings = rest.settings
    assert settings is not None
    if first or STATUS_INPUTS(before) != STATUS_INPUTS(rest):
        documents = replace(
            documents, status=status_document(rest), metrics=metrics(rest)
        )
    view = rest.cluster
    if view is None:
        return documents
    is_known = rest.is_leader_known(now)
    changed = before.cluster is not view or before.settings != settings
    if first or changed or is_known != documents.cluster_is_known:
        former = None if first else before.cluster
        is_old_history = former is not None and former.history == view.history
        documents = replace(
            documents,
            cluster=cluster_document(
                view if is_known else without_leader(view), settings
            ),
            cluster_is_known=is_known,
            history=documents.history if is_old_history else history_document(view),
            failsafe=failsafe_document(view),
            config=config_document(view),
        )
    return documents


def _snapshot(rest: RestState, settings: Settings) -> StatusSnapshot:
    status = rest.postgres
    role = role_of(rest)
    runs = is_running(rest) and not rest.is_unusable and not _serves_diverged_data(rest)
    return StatusSnapshot(
        document=rest.documents.status,
        state=state_of(rest),
        role=role,
        name=settings.name,
        scope=settings.scope,
        leader_until=rest.leader_until,
        accepts_writes=rest.accepts_writes,
        is_standby_cluster=settings.is_standby_cluster,
        paused=settings.paused,
        paused_primary=settings.paused and not rest.store_known and rest.accepts_writes,
        store_known=rest.store_known,
        is_running=runs,
        is_replica=role == "replica" and runs,
        noloadbalance=settings.tags.noloadbalance,
        is_synchronous=is_synchronous(rest),
        is_quorum=is_quorum(rest),
        replication_state=status.replication_state if status is not None else None,
        replayed_lsn=(status.replayed_lsn or 0) if status is not None else 0,
        received_lsn=(status.received_lsn or 0) if status is not None else 0,
        leader_lsn=_leader_lsn(rest),
        maximum_lag_on_failover=settings.maximum_lag_on_failover,
        tags=_tag_texts(settings),
        ttl=settings.ttl,
        heartbeat_at=rest.heartbeat_at,
        loop_wait=settings.loop_wait,
        dcs_last_seen=rest.dcs_last_seen,
        metrics=rest.documents.metrics,
        config=rest.documents.config,
        history=rest.documents.history,
        failsafe=rest.documents.failsafe,
        cluster=rest.documents.cluster,
        cluster_is_known=rest.documents.cluster_is_known,
    )


def _serves_diverged_data(rest: RestState) -> bool:
    """Return True if the standby is known to have rows that the cluster does not have."""
    status = rest.postgres
    if status is None or not status.is_standby:
        return False
    if rest.standing == "forked":
        return True
    lineage = local_lineage(status, rest.cluster, is_view_current=rest.store_known)
    return lineage.verdict == "diverged"


def _leader_lsn(rest: RestState) -> LSN:
    """Return the leader's LSN from the DCS or the WAL receiver, whichever is higher
    (P-REST-12).
    """
    stored, upstream = rest.stored_lsn, 0
    if stored is None:
        stored = rest.optime
    status = rest.postgres
    if status is not None and status.receiver is not None:
        upstream = status.receiver.latest_end_lsn or 0
    return max(stored, upstream)


def _tag_texts(settings: Settings) -> tuple[TagText, ...]:
    """Return the tags as strings for matching. Non-string values are lowercased
    (REST-10).
    """
    tags = parse_object(settings.tags.document)
    return tuple(
        TagText(
            name=name, value=value if isinstance(value, str) else str(value).lower()
        )
        for name, value in tags.items()
    )
