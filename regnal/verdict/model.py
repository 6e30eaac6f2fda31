"""The inputs and the result of `judge_cluster`."""

from collections.abc import Mapping
from dataclasses import field
from typing import Literal

from regnal.actors.shared.early_takeover import EarlyTakeoverStatus
from regnal.actors.shared.failover_forecast import FailoverForecast
from regnal.messages.base import MemberName, Seconds
from regnal.messages.cluster import KnownMember
from regnal.messages.frozen import frozen
from regnal.messages.probes import PeerStatus
from regnal.messages.reasons import Reason

Level = Literal["safe", "at_risk", "down"]

Severity = Literal["note", "warning", "critical"]
"""A note leaves the cluster safe."""

CLUSTER = "cluster"
"""The subject of a finding that concerns no single member or feature."""


@frozen
class DCSLayout:
    """The DCS servers that the configuration names."""

    product: str = "the DCS"
    hosts: tuple[str, ...] = ()
    """The host of each configured address, which may also be a proxy or an agent."""

    ensemble: tuple[str, ...] = ()
    """The host of each server, or nothing unless the configuration seems to list all."""


@frozen
class Responses:
    """What the members have just said. It is more recent than their keys."""

    peers: tuple[PeerStatus, ...]
    holds: Mapping[MemberName, Reason] = field(default_factory=dict)
    """The members that `min_time_between_failovers` keeps out of an election."""

    obsolete: Mapping[MemberName, Reason] = field(default_factory=dict)
    """The members whose data an upgrade or its undo has made obsolete."""


@frozen
class Observations:
    """What the caller knows apart from the DCS keys."""

    now: float
    """Unix time."""

    dcs: DCSLayout = field(default_factory=DCSLayout)
    dcs_write_blocker: str | None = None
    """The reason why the DCS rejects writes, or None if none is known."""

    lacks_spare_voter: bool = False
    """True if the embedded Raft is known to need each node that it has left."""

    responses: Responses | None = None
    """None if the members were not queried."""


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
    """What might prevent it, as far as the addresses show."""

    within: Seconds | None
    """The time until the election starts, or None without a successor."""

    loss: Literal["none", "possible", "upstream"] | None
    """The loss of acknowledged commits. It is `upstream` in a standby cluster, which has none
    of its own, and None without a successor.
    """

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
        return f"failover after {delay}; {loss}{doubt}"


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
