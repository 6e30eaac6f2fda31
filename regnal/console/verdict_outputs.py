"""Render the verdict for `GET /overview` and `GET /metrics`."""

from collections.abc import Iterator
from typing import Any, get_args

from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.verdict.model import Level, Verdict

VERDICT = Metric(
    "regnal_cluster_verdict",
    "gauge",
    "Value is 0 if the cluster is safe, 1 if it is at risk, 2 if it is down.",
)
FINDING = Metric(
    "regnal_cluster_finding",
    "gauge",
    "Value is 1 for each finding of the verdict.",
)
TAKEOVER_POSSIBLE = Metric(
    "regnal_takeover_possible",
    "gauge",
    "Value is 1 if standbys may replace this leader before its lease expires, 0 if they must wait for it to expire.",
)
"""Reported by a leader with `takeover_after`. The `why` label names what prevents a
takeover.
"""


def verdict_document(verdict: Verdict) -> dict[str, Any]:
    loss = verdict.leader_loss
    return {
        "level": verdict.level,
        "leader_loss": None if loss is None else str(loss),
        "findings": [
            {
                "code": one.code,
                "severity": one.severity,
                "subject": one.subject,
                "text": str(one),
                "remedy": one.remedy,
            }
            for one in verdict.findings
        ],
    }


def verdict_metrics(verdict: Verdict, *, is_leader: bool) -> Iterator[Measurement]:
    yield Measurement(VERDICT, (Sample(get_args(Level).index(verdict.level)),))
    # The texts are no labels, because each change would start a new series.
    findings = {(one.code, one.severity, one.subject) for one in verdict.findings}
    samples = [
        Sample(1, {"code": code, "level": severity, "subject": subject})
        for code, severity, subject in sorted(findings)
    ]
    if samples:
        yield Measurement(FINDING, samples)
    if is_leader and (takeover := verdict.takeover) is not None:
        labels = {"why": takeover.blocker} if takeover.blocker else {}
        sample = Sample(int(takeover.after is not None), labels)
        yield Measurement(TAKEOVER_POSSIBLE, (sample,))
