"""The verdict of a process that cannot read the DCS, from what the members report directly."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from regnal.messages.base import MemberName
from regnal.messages.probes import PeerStatus
from regnal.messages.settings import Settings
from regnal.verdict.model import CLUSTER, Finding, Verdict

DCS_UNREACHABLE = "DCS_UNREACHABLE"

_REMEDY = "check the DCS servers and the network; a failover needs the DCS"


class MemberReports(NamedTuple):
    """The recent responses of the members in the last snapshot."""

    peers: Sequence[PeerStatus]
    troubles: Mapping[MemberName, str]
    """The problem of each member that reports one."""

    is_outdated: bool = False
    """True if that snapshot was old when the DCS failed, so its members and settings may differ."""

    @property
    def primaries(self) -> list[PeerStatus]:
        return [one for one in self.peers if one.role in ("primary", "promoted")]

    @property
    def accepts_writes(self) -> bool:
        """True if exactly one member is a primary, and it runs without a problem."""
        match self.primaries:
            case [primary]:
                return primary.state == "running" and primary.name not in self.troubles
            case _:
                return False


def judge_without_dcs(
    settings: Settings | None, reports: MemberReports | None
) -> Verdict:
    """Return the verdict. `reports` is None if the members have not been asked recently."""
    text = "the DCS cannot be reached from here, so the state of the cluster is unknown"
    remedy = _REMEDY
    if settings is not None and reports is not None:
        if known := _describe_writes(settings, reports):
            text = f"the DCS cannot be reached from here, and there is no failover without it; {known}"
        if reports.primaries and (settings.failsafe_mode or reports.is_outdated):
            remedy = "check the DCS servers and the network, and stop no member until the DCS is back"
    finding = Finding(DCS_UNREACHABLE, "critical", CLUSTER, text, remedy)
    return Verdict((finding,), {}, (), None, None)


def _describe_writes(settings: Settings, reports: MemberReports) -> str | None:
    """Return what the responses show about writes, or None if they show nothing."""
    silent = ", ".join(one.name for one in reports.peers if not one.answered)
    if settings.is_standby_cluster or not reports.peers:
        return None
    if not reports.primaries:
        return (
            None
            if silent or reports.is_outdated
            else "no known member is a primary, so writes have stopped"
        )
    if len(reports.primaries) > 1:
        names = ", ".join(one.name for one in reports.primaries)
        return f"several members report that they are the primary: {names}"
    (primary,) = reports.primaries
    if not reports.accepts_writes:
        problem = reports.troubles.get(primary.name, f"its state is {primary.state}")
        return f"{primary.name} is the primary, but writes may fail: {problem}"
    accepts = f"{primary.name} accepts writes"
    if settings.paused or reports.is_outdated:
        return accepts
    if not settings.failsafe_mode:
        return f"{accepts}, but stops within {settings.ttl:g} s of losing the DCS (failsafe_mode is off)"
    if silent:
        return f"{accepts}, but stops if it reaches neither the DCS nor {silent} (no response here)"
    return (
        f"{accepts}, and continues as long as every member confirms it (failsafe_mode)"
    )
