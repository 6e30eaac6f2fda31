"""The verdict on a cluster, and the lines that it adds below the table of `list`."""

import time
from collections.abc import Iterator

from regnal.console.cluster_settings import cluster_settings, judged_settings
from regnal.messages.settings import Settings
from regnal.operations.groups import Groups
from regnal.verdict.failover import (
    DCS_REJECTS_WRITES,
    NO_EARLY_TAKEOVER,
    PAUSED,
)
from regnal.verdict.judge import judge_cluster
from regnal.verdict.members import CITUS_PROBLEM, SLOT_AT_RISK
from regnal.verdict.model import Observations, Verdict
from regnal.verdict.sites import SITES, site_losses

_OWN_LINES = frozenset(
    {
        CITUS_PROBLEM,
        DCS_REJECTS_WRITES,
        NO_EARLY_TAKEOVER,
        PAUSED,
        SITES,
        SLOT_AT_RISK,
    }
)
"""The findings that `list` shows in lines of their own, which precede the verdict."""


def judge(groups: Groups, group: int | None, write_blocker: str | None) -> Verdict:
    observed = Observations(time.time(), write_blocker)
    return judge_cluster(groups.views[group], _settings(groups, group), observed)


def describe_problems(verdict: Verdict) -> Iterator[str]:
    for name, problem in verdict.problems.items():
        yield f"{name}: {problem}"
    yield from (str(one) for one in verdict.findings if one.code == CITUS_PROBLEM)
    for one in verdict.findings:
        if one.code == SLOT_AT_RISK:
            yield f"{one.subject} {one.text}"


def describe_takeover(verdict: Verdict) -> Iterator[str]:
    status, loss = verdict.takeover, verdict.leader_loss
    if status is None or loss is None:
        return
    if status.after:
        yield f"Takeover: after the leader is unresponsive for {status.after:g} s"
    elif status.is_overdue:
        yield f"Takeover: overdue, and may have to wait for the lease: {status.blocker}"
    elif loss.obstacle is not None:
        yield f"Takeover: not expected: {loss.obstacle.text}"
    else:
        yield f"Takeover: not before the lease expires: {status.blocker}"


def describe_sites(
    groups: Groups, group: int | None, verdict: Verdict
) -> Iterator[str]:
    yield from (f"Sites: {one.text}" for one in verdict.findings if one.code == SITES)
    for loss in site_losses(groups.views[group], _settings(groups, group), verdict):
        yield f"If {loss.site} is lost: {loss.outcome}"


def describe_verdict(verdict: Verdict) -> Iterator[str]:
    if verdict.leader_loss is not None:
        yield f"If the leader's host is lost: {verdict.leader_loss}"
    yield f"Verdict: {verdict.level.replace('_', ' ')}"
    for one in verdict.findings:
        is_shown = one.is_member_problem or one.code in _OWN_LINES
        if one.severity != "note" and not is_shown:
            yield f"- {one}"
            yield f"  Remedy: {one.remedy}"


def _settings(groups: Groups, group: int | None) -> Settings:
    defaults = cluster_settings(groups.scope, None, group)
    return judged_settings(groups.views[group], defaults)
