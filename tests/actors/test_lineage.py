"""RWD-21: health checks, the election and the comparison agree with the true timeline tree.

Every combination of timeline relation, `history` key, tags, streaming state and pause is
enumerated. The LSNs come from a seeded generator.
"""

import itertools
import json
from dataclasses import dataclass, replace
from random import Random
from typing import Any

import pytest

from regnal.actors.dcs_watcher.member_document import build_member_content
from regnal.actors.shared.candidates import rank_candidates
from regnal.actors.shared.divergence import lineage_of, local_lineage
from regnal.bridges.dcs.member_values import parse_member
from regnal.messages.cluster import ClusterObserved, ClusterView, HistoryLine
from regnal.messages.operations import FollowLeader
from regnal.messages.settings import PROTOCOL
from tests.actors.builders import member, primary, settings, standby, tags, view
from tests.actors.election.views import (
    NOW,
    PG2,
    PG3,
    STANDBY,
    STOPPED,
    decide,
    peer,
    with_postgres,
    with_settings,
)
from tests.actors.operator_model import control
from tests.actors.rest.requests import leader, replica, snapshot
from tests.examples import slow_after

ANCESTORS = (1, 3, 4)
CURRENT = 6
"""The leader's timeline. The cluster has abandoned timelines 2 and 5."""

HEALTHY = ("current", "behind", "at the fork")
DIVERGED = ("beyond the fork", "abandoned", "abandoned last", "later")
KEYS = ("complete", "truncated", "stale", "of another branch", "missing")
TAGS: tuple[dict[str, Any], ...] = ({}, {"nostream": True}, {"replicatefrom": "pg3"})
SENDERS = (None, "pg2", "pg3", "lost")
SEEDS = slow_after(range(4), 1)


@dataclass(frozen=True)
class Case:
    """A standby in a cluster that pg2 leads."""

    relation: str
    key: str
    publishes_start: bool
    timeline: int
    lsn: int
    cluster: ClusterView

    @property
    def is_provable(self) -> bool:
        """Return True if the DCS has enough to prove that the standby has diverged."""
        if self.relation == "later":
            return True
        if not self.publishes_start:
            return False
        start = self.cluster.members[1].timeline_start or 0
        return self.key == "complete" or self.lsn > start


def cases(seed: int) -> list[Case]:
    random = Random(seed)
    return [
        _case(random, *one)
        for one in itertools.product((*HEALTHY, *DIVERGED), KEYS, (True, False))
    ]


def _case(random: Random, relation: str, key: str, publishes_start: bool) -> Case:
    lsns = sorted(random.sample(range(100, 1000, 10), len(ANCESTORS)))
    forks = dict(zip(ANCESTORS, lsns, strict=True))
    ancestor, beyond = random.choice(ANCESTORS), random.choice((1, 5000))
    timeline, lsn = {
        "current": (CURRENT, lsns[-1] + beyond),
        "behind": (ancestor, forks[ancestor] - 1),
        "at the fork": (ancestor, forks[ancestor]),
        "beyond the fork": (ancestor, forks[ancestor] + beyond),
        "abandoned": (2, forks[1] + beyond),
        "abandoned last": (5, forks[4] + beyond),
        "later": (CURRENT + 1, lsns[-1] + beyond),
    }[relation]
    lines = [HistoryLine(timeline=one, lsn=forks[one], reason="") for one in ANCESTORS]
    history = {
        "complete": tuple(lines),
        "truncated": tuple(lines[-1:]),
        "stale": tuple(lines[: random.choice((1, 2))]),
        "of another branch": (HistoryLine(timeline=1, lsn=50, reason=""),),
        "missing": None,
    }[key]
    start = lsns[-1] if publishes_start else None
    cluster = view(
        "pg1",
        member("pg2", role="primary", timeline=CURRENT, timeline_start=start),
        member("pg3", timeline=timeline),
        leader="pg2",
        history=history,
    )
    return Case(relation, key, publishes_start, timeline, lsn, cluster)


def status_fields(case: Case, sender: str | None) -> dict[str, Any]:
    receiver = standby().status.receiver
    assert receiver is not None
    return {
        "timeline": case.timeline,
        "replayed_lsn": case.lsn,
        "received_lsn": case.lsn,
        "receiver": sender and receiver.model_copy(update={"sender_host": sender}),
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_health_checks_fail_only_and_always_with_proof(seed: int) -> None:
    for tag, paused in itertools.product(TAGS, (False, True)):
        started = replica(paused=paused, tags=tags(**tag))
        for case in cases(seed):
            informed = started.receive(ClusterObserved(view=case.cluster))
            for sender in SENDERS:
                observed = informed.receive(standby(**status_fields(case, sender)))
                passes = snapshot(observed).is_replica
                if case.relation in HEALTHY:
                    assert passes, (case, tag, sender, paused)
                elif case.is_provable:
                    assert not passes, (case, tag, sender, paused)


@pytest.mark.parametrize("seed", SEEDS)
def test_diverged_standby_is_compared_unless_the_cluster_is_paused(seed: int) -> None:
    for case, tag, sender, paused in itertools.product(
        cases(seed), TAGS, SENDERS, (False, True)
    ):
        upstream = None if "nostream" in tag else PG2
        if "replicatefrom" in tag:
            upstream = PG3.model_copy(update={"is_leader": False})
        given = with_postgres(
            with_settings(STANDBY, paused=paused, tags=tags(**tag)),
            **status_fields(case, sender),
            primary_conninfo_host=upstream and upstream.host,
        )
        following = replace(
            given.following,
            upstream=upstream,
            told_at=NOW - 10,
            without_stream_since=None if sender else NOW - 10,
        )
        step = decide(replace(given, cluster=case.cluster, following=following))
        commands = [one for one in step.emitted if isinstance(one, FollowLeader)]
        is_compared = any(one.check_divergence for one in commands)
        is_verified = case.key == "complete" and case.publishes_start
        if paused or case.relation == "current":
            assert not commands, (case, tag, sender)
        elif case.relation in DIVERGED:
            has_no_other_check = "nostream" in tag or (not tag and sender is None)
            if case.is_provable or has_no_other_check:
                assert is_compared, (case, tag, sender)
        elif "nostream" in tag and is_verified:
            assert not commands, (case, sender)


def may_lead(case: Case, cluster: ClusterView) -> bool:
    candidate = peer("pg1", timeline=case.timeline, position=case.lsn)
    ranked = rank_candidates(
        (candidate,), cluster, settings(), requested=None, allow_asynchronous=False
    )
    return ranked[0].may_lead


@pytest.mark.parametrize("seed", SEEDS)
def test_diverged_standby_is_no_candidate(seed: int) -> None:
    for case in cases(seed):
        leaderless = case.cluster.model_copy(update={"leader": None})
        if case.relation in HEALTHY and case.key != "of another branch":
            assert may_lead(case, case.cluster), case
            assert may_lead(case, leaderless), case
        if case.relation in DIVERGED and case.is_provable:
            assert not may_lead(case, case.cluster), case
        if case.relation in ("beyond the fork", "abandoned"):
            has_more_wal = case.lsn > 1000
            if case.key == "complete" or (case.key == "truncated" and has_more_wal):
                assert not may_lead(case, leaderless), case


def test_later_timeline_proves_nothing_against_an_outdated_view() -> None:
    cluster = view(member("pg1", role="primary", timeline=1))
    assert lineage_of(2, 900, cluster).verdict == "diverged"
    assert lineage_of(2, 900, cluster, is_view_current=False).verdict == "suspect"
    history = (HistoryLine(timeline=1, lsn=800, reason=""),)
    promoted = cluster.model_copy(update={"history": history})
    assert lineage_of(2, 900, promoted).verdict == "suspect"


def test_mark_of_divergence_counts_while_streaming_from_another_standby() -> None:
    cluster = view(member("pg2", role="primary", timeline=1), "pg1", leader="pg2")
    status = standby(has_diverged=True).status
    assert local_lineage(status, cluster).verdict == "diverged"


@pytest.mark.parametrize(
    ("end", "is_compared"), [(800, False), (801, True), (None, True)]
)
def test_former_primary_with_nostream_is_compared_before_it_starts(
    end: int | None, is_compared: bool
) -> None:
    cluster = view(
        "pg1",
        member("pg2", role="primary", timeline=2),
        leader="pg2",
        history=(HistoryLine(timeline=1, lsn=800, reason=""),),
    )
    given = with_postgres(STOPPED, control=control("in production"), disk_lsn=end)
    given = with_settings(replace(given, cluster=cluster), tags=tags(nostream=True))
    (follow,) = (one for one in decide(given).emitted if isinstance(one, FollowLeader))
    without_slot = PG2.model_copy(update={"slot": None})
    assert follow.upstream == (without_slot if is_compared else None)


def test_primary_publishes_the_start_of_its_timeline() -> None:
    promoted = primary(timeline=3, timeline_start=800)
    content = build_member_content(leader(promoted, protocol=PROTOCOL).state)
    assert content["timeline_start"] == 800
    assert parse_member("pg1", json.dumps(content)).timeline_start == 800
