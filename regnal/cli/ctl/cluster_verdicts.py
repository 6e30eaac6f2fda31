"""Read and judge several clusters once, for `verdict`."""

from collections.abc import Iterable
from contextlib import closing
from typing import NamedTuple

from regnal.bridges.dcs.interface import DCSDenied
from regnal.bridges.error_text import without_errno
from regnal.cli.ctl.session import CtlSession
from regnal.cli.ctl.verdict_lines import judge
from regnal.operations.dcs_client import ClusterDCSClient, is_dcs_outage
from regnal.operations.errors import CommandError
from regnal.operations.groups import Groups
from regnal.operations.session import is_absent
from regnal.verdict.model import Verdict
from regnal.verdict.writes import NO_LEADER


class ClusterVerdict(NamedTuple):
    """The verdict on a cluster or a Citus group, or else the reason why there is none."""

    scope: str | None
    """None if no cluster could be found in the namespace."""

    group: int | None
    verdict: Verdict | None
    error: str | None

    @property
    def level(self) -> str:
        """The verdict's level, or `unknown`. That includes a cluster without a leader key
        whose primary may still run, which stays "at risk" even if all of its hosts are lost.
        """
        verdict = self.verdict
        if verdict is None:
            return "unknown"
        is_leaderless = any(one.code == NO_LEADER for one in verdict.findings)
        return "unknown" if is_leaderless and verdict.level != "down" else verdict.level


def judge_namespace(session: CtlSession) -> list[ClusterVerdict]:
    """Return at least one result. Raises CommandError if the configuration is unusable."""
    # Any scope will do for listing the namespace.
    with closing(
        session.new_dcs_client(session.document.get("scope") or "regnalctl")
    ) as dcs:
        try:
            scopes = dcs.list_scopes()
        except CommandError as error:
            return [_unknown(None, None, f"could not list the clusters. {error}")]
    if not scopes:
        return [_unknown(None, None, f"there is no cluster in {_namespace(dcs)}")]
    return judge_scopes(session, scopes, None)


def judge_scopes(
    session: CtlSession, scopes: Iterable[str], group: int | None
) -> list[ClusterVerdict]:
    """Return at least one result for each scope. Raises CommandError if the configuration is
    unusable.

    An unresponsive DCS is not asked again, because each attempt would take the whole timeout.
    """
    results: list[ClusterVerdict] = []
    outage: str | None = None
    for scope in sorted(set(scopes)):
        if outage is not None:
            results.append(_unknown(scope, group, outage))
            continue
        with closing(session.new_dcs_client(scope, group)) as dcs:
            try:
                results += _judge_scope(scope, dcs)
            except CommandError as error:
                results.append(_unknown(scope, group, str(error)))
                if is_dcs_outage(error) and not isinstance(error.__cause__, DCSDenied):
                    outage = str(error)
    return results


def _judge_scope(scope: str, dcs: ClusterDCSClient) -> list[ClusterVerdict]:
    """Judge the cluster, or each of its Citus groups unless the client is for one."""
    group, views = dcs.options.group, dcs.read_cluster_or_groups()
    if group in views and is_absent(views[group]):
        return [
            _unknown(scope, group, f"there is no such cluster in {_namespace(dcs)}")
        ]
    groups, blocker = Groups(scope, views, dcs.options), dcs.find_write_blocker()
    return [
        ClusterVerdict(scope, one, judge(groups, one, blocker), None) for one in views
    ]


def _unknown(scope: str | None, group: int | None, reason: str) -> ClusterVerdict:
    return ClusterVerdict(scope, group, None, without_errno(reason))


def _namespace(dcs: ClusterDCSClient) -> str:
    return f"the namespace /{dcs.options.namespace} of the DCS"
