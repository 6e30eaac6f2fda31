"""Judge whether a cluster is safe. `list`, `doctor`, the metrics and the console render this."""

from collections.abc import Iterator
from typing import get_args

from regnal.messages.cluster import ClusterView
from regnal.messages.settings import Settings
from regnal.verdict import dcs_layout, failover, members, writes
from regnal.verdict.member_problems import member_problems
from regnal.verdict.model import Finding, Observations, Severity, Verdict
from regnal.verdict.sites import SITES, site_warnings


def judge_cluster(
    view: ClusterView, settings: Settings, observed: Observations
) -> Verdict:
    """Return the verdict. All views agree if `settings` are those of `judged_settings`."""
    absent = members.absent_members(view, settings)
    problems = member_problems(view, observed.now)
    loss = failover.leader_loss(view, settings, observed)
    takeover = failover.takeover_status(view, settings, loss)
    # In failsafe mode, every member has responded, even one whose key has expired.
    is_failsafe = writes.continues_without_key(view, settings)
    findings = [
        *writes.write_findings(view, settings),
        *members.member_findings(view, settings, problems),
        *members.absence_findings(view, settings, () if is_failsafe else absent),
        *dcs_layout.server_findings(view),
        *failover.failover_findings(view, settings, observed, loss, takeover),
        *_site_findings(view, settings),
    ]
    ranks = get_args(Severity)
    findings.sort(key=lambda one: (not one.stops_writes, -ranks.index(one.severity)))
    return Verdict(tuple(findings), problems, absent, loss, takeover)


def _site_findings(view: ClusterView, settings: Settings) -> Iterator[Finding]:
    for text, remedy in site_warnings(view, settings):
        yield Finding(SITES, "warning", "sites", text, remedy)
