"""The report of a simulation campaign: the number and duration of write outages, and
any failures.
"""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from regnal.messages.base import Seconds
from regnal.replay.simulation.campaign import CampaignEpisode
from regnal.replay.simulation.limits import LIMITS
from regnal.replay.simulation.profiles import HOUR
from regnal.replay.simulation.run import ClientOutage

BUCKET_BOUNDS: tuple[Seconds, ...] = (1, 2, 5, 10, 20, 30, 45, 60, 120, 300)
"""Bucket boundaries of the outage duration histogram."""

_BAR_WIDTH = 24
"""Width of the longest histogram bar, in characters."""

Style = Callable[[str, str], str]


class HistogramBucket(NamedTuple):
    """One histogram bucket: the outages whose duration lies between two boundaries."""

    lower: Seconds
    upper: Seconds
    """The exclusive upper bound, which is infinity for the last bucket."""

    times: int
    total: Seconds


class FaultStatistics(NamedTuple):
    """Outage statistics for one fault kind."""

    kind: str
    times: int
    outages: int
    median: Seconds
    worst: Seconds


@dataclass(frozen=True)
class CampaignReport:
    hours: float
    """Duration of the campaign, or 0 for a single run, for which no rates are reported."""

    episodes: tuple[CampaignEpisode, ...]

    @property
    def faults(self) -> int:
        return sum(len(episode.spec.schedule) for episode in self.episodes)

    @property
    def simulated_seconds(self) -> Seconds:
        return sum(episode.result.simulated_seconds for episode in self.episodes)

    @property
    def outages(self) -> list[ClientOutage]:
        return [o for episode in self.episodes for o in episode.result.outages]

    @property
    def failed(self) -> list[CampaignEpisode]:
        return [episode for episode in self.episodes if episode.result.has_failed]

    @property
    def stranded(self) -> int:
        return sum(len(episode.result.stranded) for episode in self.episodes)

    @property
    def limits(self) -> Counter[str]:
        """Return the number of runs that have met each documented limit."""
        return Counter(name for one in self.episodes for name in one.result.limits)

    @property
    def acknowledged(self) -> int:
        return sum(episode.result.acknowledged for episode in self.episodes)

    @property
    def lost(self) -> int:
        return sum(episode.result.lost for episode in self.episodes)

    @property
    def worst(self) -> tuple[CampaignEpisode, ClientOutage] | None:
        """Return the longest outage and the simulation run in which it occurred, or
        None if there was no outage.
        """
        every = [(e, o) for e in self.episodes for o in e.result.outages]
        return max(every, key=lambda one: one[1].duration, default=None)

    def distribution(self) -> list[HistogramBucket]:
        """Return the histogram buckets, from the first non-empty one to the last."""
        durations = [outage.duration for outage in self.outages]
        bounds = zip(BUCKET_BOUNDS, (*BUCKET_BOUNDS[1:], math.inf), strict=True)
        rows = [_build_bucket(lower, upper, durations) for lower, upper in bounds]
        filled = [number for number, row in enumerate(rows) if row.times]
        return rows[filled[0] : filled[-1] + 1] if filled else []

    def by_fault(self) -> list[FaultStatistics]:
        """Return the statistics of each fault kind, starting with the kind that caused
        the most outages.
        """
        counts = Counter(f.kind for e in self.episodes for f in e.spec.schedule)
        durations: dict[str, list[Seconds]] = {kind: [] for kind in counts}
        for outage in self.outages:
            kind = outage.fault.partition(" ")[0]
            durations.setdefault(kind, []).append(outage.duration)
        rows = [
            FaultStatistics(
                kind, counts[kind], len(d), quantile(d, 0.5), max(d, default=0.0)
            )
            for kind, d in durations.items()
        ]
        return sorted(rows, key=lambda row: (-row.outages, row.kind))

    def as_json(self) -> dict[str, Any]:
        durations = [outage.duration for outage in self.outages]
        return {
            "hours": self.hours,
            "hours_played": round(self.simulated_seconds / HOUR, 3),
            "episodes": len(self.episodes),
            "faults": self.faults,
            "outages": len(durations),
            "outage_seconds": round(sum(durations), 1),
            "writable": _writable_fraction(durations, self.hours)
            if self.hours
            else None,
            "quantiles": {str(q): quantile(durations, q) for q in (0.5, 0.9, 0.99, 1)},
            "distribution": [
                {
                    "at_least": row.lower,
                    "less_than": None if math.isinf(row.upper) else row.upper,
                    "count": row.times,
                    "seconds": round(row.total, 1),
                }
                for row in self.distribution()
            ],
            "by_fault": [
                {
                    "fault": row.kind,
                    "count": row.times,
                    "outages": row.outages,
                    "median": row.median,
                    "worst": row.worst,
                }
                for row in self.by_fault()
            ],
            "acknowledged_rows": self.acknowledged,
            "lost_rows": self.lost,
            "stranded": self.stranded,
            "limits": dict(self.limits),
            "worst": _worst_as_json(self.worst),
            "broken": [
                {
                    "what": e.result.failure,
                    "why": e.result.reason,
                    "seed": e.spec.seed,
                    "faults": [str(fault) for fault in e.spec.schedule],
                }
                for e in self.failed
            ],
        }


def format_campaign_report(report: CampaignReport, style: Style) -> str:
    lines = [_format_heading(report), ""]
    durations = [outage.duration for outage in report.outages]
    if durations:
        lines += [style(_format_totals(report, durations), "heading"), ""]
        lines += _distribution_lines(report.distribution())
        lines += ["", _format_quantiles(durations)]
    else:
        lines.append(style("Writes never stopped for a second or longer.", "good"))
    lines += ["", *_fault_lines(report.by_fault())]
    lines += ["", *_format_losses(report, style)]
    return "\n".join(lines)


def _format_heading(report: CampaignReport) -> str:
    faults = _pluralize(report.faults, "fault")
    if not report.hours:
        return f"One run of {report.simulated_seconds:.0f} s, with {faults}"
    return (
        f"{report.hours:g} cluster hours, {faults} in "
        f"{_pluralize(len(report.episodes), 'episode')} "
        f"({report.simulated_seconds / HOUR:.1f} h simulated)"
    )


def _format_totals(report: CampaignReport, durations: Sequence[Seconds]) -> str:
    times, seconds = _pluralize(len(durations), "time"), sum(durations)
    if not report.hours:
        return f"Writes stopped {times}, {seconds:.0f} s in total."
    per_1000 = len(durations) * 1000 / report.hours
    return (
        f"Writes stopped {times} ({per_1000:.1f} in 1000 hours), {seconds:.0f} s "
        f"in total; writable {_writable_fraction(durations, report.hours):.4%} of the time."
    )


def _pluralize(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _format_quantiles(durations: Sequence[Seconds]) -> str:
    named = (("median", 0.5), ("90 %", 0.9), ("99 %", 0.99), ("longest", 1))
    return "  ".join(f"{name} {quantile(durations, q):.1f} s" for name, q in named)


def quantile(values: Sequence[float], q: float) -> float:
    """Return the smallest value that a fraction `q` of the values does not exceed, or 0
    if there are no values.
    """
    if not values:
        return 0.0
    ordered = sorted(values)
    return round(ordered[min(len(ordered) - 1, math.ceil(q * len(ordered)) - 1)], 3)


def _build_bucket(
    lower: Seconds, upper: Seconds, durations: Sequence[Seconds]
) -> HistogramBucket:
    within = [d for d in durations if lower <= d < upper]
    return HistogramBucket(lower, upper, len(within), sum(within))


def _distribution_lines(rows: Sequence[HistogramBucket]) -> list[str]:
    highest = max(row.times for row in rows)
    lines = [f"{'outage':>12}  {'times':>6}  {'seconds':>8}"]
    for row in rows:
        if math.isinf(row.upper):
            span = f"{row.lower:g} s or more"
        else:
            span = f"{row.lower:g} to {row.upper:g} s"
        bar = "#" * math.ceil(_BAR_WIDTH * row.times / highest)
        line = f"{span:>12}  {row.times:6}  {row.total:8.0f}  {bar}"
        lines.append(line.rstrip())
    return lines


def _fault_lines(rows: Sequence[FaultStatistics]) -> list[str]:
    if not rows:
        return ["No fault occurred; simulate more hours or choose another profile."]
    width = max(len("after"), *(len(row.kind) for row in rows))
    stopped, times = "stopped writes", f"{'median':>8}  {'longest':>8}"
    lines = [f"{'after':{width}}  {'faults':>6}  {stopped}  {times}"]
    for row in rows:
        median = f"{row.median:.1f} s" if row.outages else "-"
        worst = f"{row.worst:.1f} s" if row.outages else "-"
        lines.append(
            f"{row.kind or 'no fault':{width}}  {row.times:6}  {row.outages:14}  "
            f"{median:>8}  {worst:>8}"
        )
    return lines


def _format_losses(report: CampaignReport, style: Style) -> list[str]:
    lines = []
    if report.lost:
        text = f"{report.lost} of {report.acknowledged} acknowledged rows were lost"
        if not any(
            one.result.lost and (one.result.has_failed or one.result.limits)
            for one in report.episodes
        ):
            text += ": asynchronous replication allows it (synchronous_mode does not)"
        lines.append(f"{text}.")
    else:
        lines.append(f"None of {report.acknowledged} acknowledged rows was lost.")
    if report.stranded:
        lines.append(
            f"{_pluralize(report.stranded, 'time')} a member needed manual repair at the "
            "end: its data had diverged, and may be neither rewound nor removed."
        )
    lines += [
        f"{_pluralize(count, 'episode')} met the limit {name}: {LIMITS[name]}."
        for name, count in report.limits.most_common()
    ]
    if report.failed:
        text = f"{_pluralize(len(report.failed), 'episode')} failed."
        lines.append(style(text, "bad"))
    elif report.limits:
        lines.append(style("No invariant was violated outside those limits.", "good"))
    else:
        lines.append(
            style("No safety invariant was violated; all episodes recovered.", "good")
        )
    return lines


def _writable_fraction(durations: Sequence[Seconds], hours: float) -> float:
    """Return the fraction of the time in which writes were acknowledged."""
    return 1 - sum(durations) / (hours * HOUR)


def _worst_as_json(
    worst: tuple[CampaignEpisode, ClientOutage] | None,
) -> dict[str, Any] | None:
    if worst is None:
        return None
    episode, outage = worst
    return {
        "seconds": round(outage.duration, 3),
        "began": round(outage.started, 3),
        "after": outage.fault,
        "seed": episode.spec.seed,
        "faults": [str(fault) for fault in episode.spec.schedule],
    }
