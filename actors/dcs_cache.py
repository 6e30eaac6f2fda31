"""The actor that saves a copy of the DCS keys on local disk, in case the DCS loses
them.

The copy includes the term record, and is read after a daemon restart (`shared/last_dcs_state.py`).
"""

from regnal.actors.facts import Facts
from regnal.actors.shared.last_dcs_state import snapshot_to_save
from regnal.actors.step import ActorDefinition, Step
from regnal.messages.base import MemberName, Message
from regnal.messages.cluster import ClusterObserved, ClusterView
from regnal.messages.dcs_cache import ClusterRecalled, KeepClusterMemory
from regnal.messages.envelope import Envelope
from regnal.messages.frozen import frozen, replace


@frozen
class DCSCache(Facts):
    kept: ClusterView | None = None
    """The cluster view that was last saved, or None if none has been saved."""


def handle(
    before: DCSCache, cache: DCSCache, envelope: Envelope[Message]
) -> Step[DCSCache]:
    message = envelope.message
    if isinstance(message, ClusterRecalled):
        cache = replace(cache, kept=message.view)
    snapshot = snapshot_to_save(cache.dcs_memory)
    if snapshot is None or snapshot.has_same_content(cache.kept):
        return Step(cache)
    return Step(
        replace(cache, kept=snapshot),
        emitted=(KeepClusterMemory(view=snapshot),),
        rule="keep_what_the_store_says",
    )


def initial(member: MemberName) -> DCSCache:
    return DCSCache(member=member)


DCS_CACHE = ActorDefinition(
    name="cluster_keeper",
    handles=(ClusterRecalled, ClusterObserved),
    state=DCSCache,
    initial=initial,
    handle=handle,
)
