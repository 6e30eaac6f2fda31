"""Recognize logs that come from more than one cluster, such as two units in one journal."""

from itertools import combinations

from regnal.messages.base import MemberName, Seconds
from regnal.messages.frozen import replace
from regnal.replay.explain.report import Trouble
from regnal.replay.log_analysis.gaps import MAX_CYCLE_GAP
from regnal.replay.log_analysis.outages import find_log_outages
from regnal.replay.log_analysis.write_intervals import find_log_write_intervals
from regnal.replay.logs.log_events import Log
from regnal.replay.logs.timeline import LogTimeline, TimedLogEvent, build_log_timeline

MIN_OVERLAP: Seconds = 5.0
"""Two members that renew a leader key at the same time for longer do not share that key."""

Cluster = frozenset[MemberName]


def find_logs_of_other_clusters(
    log_timeline: LogTimeline,
) -> tuple[list[Log], list[Trouble]]:
    """Return the logs to leave out, and a warning if there are any.

    The cluster with the latest outage is kept, or else the largest one.
    """
    clusters = _find_concurrent_clusters(log_timeline)
    if not clusters:
        return [], []

    def logs_of(members: Cluster) -> list[Log]:
        sources = (one for one in log_timeline.sources if one.member in members)
        return [log for source in sources for log in source.logs]

    def rank(cluster: Cluster) -> tuple[list[float], int]:
        own = build_log_timeline(logs_of(cluster))
        outages = find_log_outages(own, find_log_write_intervals(own))
        return sorted((one.until for one in outages), reverse=True)[:1], len(cluster)

    chosen = max(clusters, key=rank)
    others = frozenset().union(*clusters) - chosen
    text = (
        f"the logs of {', '.join(sorted(others))} are left out, because they show another leader "
        f"key at the same time as those of {', '.join(sorted(chosen))}. Explain each cluster or "
        "Citus group separately. If this is one cluster, its members use different DCS keys, and "
        "it has two primaries"
    )
    return logs_of(others), [Trouble(code="SEVERAL_CLUSTERS", text=text)]


def _find_concurrent_clusters(log_timeline: LogTimeline) -> list[Cluster]:
    """Return the groups of members that had a leader while an unrelated group had one too.

    Members are related if one names the other.
    """
    groups = {name: frozenset({name}) for name in log_timeline.known_members}
    for event in log_timeline.events:
        named = event.leader or event.facts.get("member")
        if named and event.member in groups and named not in groups[event.member]:
            merged = groups[event.member] | groups[named]
            groups |= dict.fromkeys(merged, merged)
    if len(set(groups.values())) < 2:
        return []
    found = {
        groups[term.member]
        for one, other in combinations(_find_terms(log_timeline), 2)
        if groups[one.member] != groups[other.member]
        and min(one.until, other.until) - max(one.timestamp, other.timestamp)
        > MIN_OVERLAP
        for term in (one, other)
    }
    return sorted(found, key=sorted)


def _find_terms(log_timeline: LogTimeline) -> list[TimedLogEvent]:
    """Return one event for each unbroken series of cycles in which a member was the leader."""
    terms: dict[MemberName, list[TimedLogEvent]] = {}
    for event in log_timeline.events:
        if event.kind == "leads":
            own = terms.setdefault(event.member, [])
            if own and event.timestamp - own[-1].until <= MAX_CYCLE_GAP:
                own[-1] = replace(own[-1], until=max(own[-1].until, event.until))
            else:
                own.append(event)
    return [term for own in terms.values() for term in own]
