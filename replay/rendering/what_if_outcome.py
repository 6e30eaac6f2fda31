"""Format the outage and the data loss of a what-if analysis as two lines."""

from collections.abc import Mapping

from regnal.messages.base import Seconds
from regnal.replay.explain.clauses import QUALIFIERS
from regnal.replay.what_if.result import DataLoss, Outcome, SimulatedRange

MAX_SHORTFALL: Seconds = 2.0
"""Time by which the recorded outage may exceed its simulation without a caveat."""

_LOSSES: Mapping[DataLoss, str] = {
    "none": "none of the commits that waited for a standby",
    "no_failover": "none, because no other member would be promoted",
    "possible": "any acknowledged commits that the new leader might lack",
}


def format_outcome(outcome: Outcome) -> tuple[str, str]:
    """Return the line about the outage and the line about data loss."""
    outage = _describe_recorded_outage(outcome)
    if outcome.basis == "recorded":
        loss = outcome.recorded_loss or "no other member was promoted"
        return f"Outage: {outage}, as recorded.", f"Data loss, as recorded: {loss}."
    if outcome.outage is None or outcome.loss is None:
        reason = f"The change may affect the outcome, and {outcome.reason}."
        return f"Outage: unknown; recorded: {outage}. {reason}", "Data loss: unknown."
    length, loss = _describe_range(outcome.outage), _LOSSES[outcome.loss]
    if outcome.lasting_outage is not None and outcome.lasting_outage != outcome.outage:
        length += (
            f" if the fault ends after {outcome.fault_duration:.1f} s as recorded, "
            f"otherwise {_describe_range(outcome.lasting_outage)}"
        )
    if outcome.is_clean_stop and outcome.loss == "none":
        loss = "none, because the primary sends all of its WAL before it stops"
    elif outcome.lasting_loss == "possible" and outcome.loss != "possible":
        loss = (
            f"in a failover, {_LOSSES['possible']}; none only if the fault ends before "
            "a failover, as it would here"
        )
    elif outcome.lasting_loss == "none":
        loss = _LOSSES["none"]
    caveat = ""
    if outcome.assumes_working_postgres:
        caveat = (
            " This assumes that PostgreSQL kept working while its daemon was frozen, "
            "which the journals do not show."
        )
    baseline = outcome.baseline_outage
    longest = None if baseline is None else baseline.longest
    if (
        longest is not None
        and (outcome.recorded_outage or 0.0) > longest + MAX_SHORTFALL
        and outcome.recorded_certainty != "at_most"
    ):
        caveat += (
            " The simulation misses some of the real delays: without the change, it gives "
            f"only {longest:.1f} s."
        )
    return (
        f"Outage: {length} (simulated); recorded: {outage}.{caveat}",
        f"Data loss: {loss} (simulated).",
    )


def describe_simulation(outcome: Outcome) -> str | None:
    """Describe how the outcome was simulated, or return None if it was not."""
    if outcome.baseline_outage is None:
        return None
    duration = outcome.fault_duration
    ends = (
        ""
        if duration is None
        else f" The fault ends after {duration:.1f} s, as recorded."
    )
    return (
        "The incident's cause was simulated just after and just before a renewal of the "
        f"lease.{ends} Without the change, the simulated outage is "
        f"{_describe_range(outcome.baseline_outage)}."
    )


def _describe_recorded_outage(outcome: Outcome) -> str:
    if outcome.recorded_outage is None or outcome.recorded_certainty is None:
        return "none"
    return f"{QUALIFIERS[outcome.recorded_certainty]}{outcome.recorded_outage:.1f} s"


def _describe_range(outages: SimulatedRange) -> str:
    shortest, longest = outages.shortest, outages.longest
    if shortest is None:
        return "until an operator intervenes or the fault ends"
    if longest is None:
        return f"from {shortest:.1f} s to as long as the fault lasts"
    if not longest:
        return "under 1 s"
    if shortest == longest:
        return f"{longest:.1f} s"
    return (
        f"{shortest:.1f} to {longest:.1f} s" if shortest else f"up to {longest:.1f} s"
    )
