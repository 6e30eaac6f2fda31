"""The inputs and the result of `judge_cluster`."""

from collections.abc import Mapping
from typing import Literal

from regnal.actors.shared.early_takeover import EarlyTakeoverStatus
from regnal.actors.shared.failover_forecast import FailoverForecast
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import KnownMember
from regnal.messages.frozen import frozen

Level = Literal["safe", "at_risk", "down"]

Severity = Literal["note", "warning", "critical"]
"""A note leaves the cluster safe."""

CLUSTER = "cluster"
"""The subject of a finding that concerns no single member or feature."""

DCS_UNKNOWN = "the DCS must keep its majority (unknown)"


@frozen
class Observations:
    """What no DCS key can show."""

    now: float
    """Unix time."""

    dcs_write_blocker: str | None = None
    """The reason why the DCS rejects writes, or None if none is known."""


@frozen
class Finding:
    code: str
    severity: Severity
    subject: str
    """A member's name, a feature such as `takeover`, or `CLUSTER`."""

    text: str
    """One short sentence. It does not repeat the name of a member that is the subject."""

    remedy: str
    stops_writes: bool = False
    is_member_problem: bool = False
    """True if `Verdict.problems` has it too."""

    def __str__(self) -> str:
        return self.text if self.subject == CLUSTER else f"{self.subject}: {self.text}"


@frozen
class LeaderLoss:
    """What the loss of the leader's host would cost."""

    forecast: FailoverForecast
    """The election, provided that the DCS works."""

    blocker: str | None
    """The reason why the election would have no winner, or None if it would have one."""

    obstacle: Finding | None
    """What would prevent the election, or None if nothing is known to."""

    doubt: Finding | None
    """What might prevent it, as far as the keys show."""

    within: Seconds | None
    """The time until the election starts, or None without a successor."""

    loss: Literal["none", "possible", "upstream"] | None
    """The loss of acknowledged commits. It is `upstream` in a standby cluster, which has none
    of its own, and None without a successor.
    """

    knows_dcs: bool
    """True if a member reports which DCS servers work."""

    @property
    def has_failover(self) -> bool:
        return self.blocker is None and self.obstacle is None

    @property
    def is_early(self) -> bool:
        return self.forecast.takeover_after is not None

    def __str__(self) -> str:
        if not self.has_failover:
            return "no automatic failover"
        delay = f"{'about' if self.is_early else 'up to'} {self.within:g} s"
        loss = (
            "data loss possible" if self.loss == "possible" else "no data loss expected"
        )
        doubt = f"; in doubt: {self.doubt.text}" if self.doubt else ""
        dcs = "" if self.knows_dcs else f"; {DCS_UNKNOWN}"
        return f"failover after {delay}; {loss}{dcs}{doubt}"


@frozen
class Verdict:
    findings: tuple[Finding, ...]
    """The most severe comes first."""

    problems: Mapping[MemberName, str]
    """The full description of each member's problem. Each is also a finding."""

    absent: tuple[KnownMember, ...]
    leader_loss: LeaderLoss | None
    """None if there is no leader, or the DCS is unreachable."""

    takeover: EarlyTakeoverStatus | None
    """None unless `takeover_after` is set."""

    @property
    def level(self) -> Level:
        if any(one.stops_writes for one in self.findings):
            return "down"
        is_safe = all(one.severity == "note" for one in self.findings)
        return "safe" if is_safe else "at_risk"
