"""Determine the root cause, the decisive cause and the blockers of any kind of
incident.
"""

from collections.abc import Iterator

from regnal.messages.frozen import replace
from regnal.replay.evidence.evidence import Evidence
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.explain.cause_rules import find_root_cause
from regnal.replay.explain.causes import REQUESTED_CAUSES
from regnal.replay.explain.failover_blockers import find_blockers, find_decisive_cause
from regnal.replay.explain.findings import CauseAnalysis
from regnal.replay.explain.journal_symptoms import extract_journal_symptoms
from regnal.replay.explain.minor_causes import find_minor_cause
from regnal.replay.explain.observed_symptoms import extract_observed_symptoms
from regnal.replay.explain.outage_context import OutageContext
from regnal.replay.explain.site_loss import find_site_loss, is_effect
from regnal.replay.explain.symptoms import Symptom


def analyze_incident(evidence: Evidence, incident: DetectedIncident) -> CauseAnalysis:
    if incident.outage is None:
        finding = find_minor_cause(evidence, incident.minor_incidents[0])
        return CauseAnalysis(f"cause_of_{incident.kind}", finding, finding, ())
    context = OutageContext(evidence, incident.outage)
    rule, root = find_root_cause(extract_symptoms(context))
    if site_loss := find_site_loss(context, root):
        rule, root = "its_site_was_lost", site_loss
    found = find_blockers(context)
    if root.code in REQUESTED_CAUSES:  # a pause does not block a requested change
        found = tuple(one for one in found if one.code != "paused")
    if root.code.startswith("dcs_"):
        # A rejection, or a DCS outage that has ended, is then the root cause itself.
        found = tuple(
            one
            for one in found
            if one.code not in ("dcs_certificate", "dcs_write_rejected")
            and (one.code != "dcs_down" or not one.duration)
        )
    decided = (
        None
        if incident.kind == "cluster_stopped"
        else find_decisive_cause(context, root, found)
    )
    return CauseAnalysis(rule, root, decided or root, found)


def merge_site_losses(
    evidence: Evidence, incidents: tuple[DetectedIncident, ...]
) -> tuple[DetectedIncident, ...]:
    """Make the standbys that were lost with the leader's site a part of that incident."""
    merged = list(incidents)
    for incident in incidents:
        if incident.outage is None:
            continue
        context = OutageContext(evidence, incident.outage)
        effects = [one for one in merged if is_effect(one, context)]
        if effects and analyze_incident(evidence, incident).root.code == "site_lost":
            parts = (
                part for one in (incident, *effects) for part in one.minor_incidents
            )
            whole = replace(incident, minor_incidents=tuple(parts))
            merged = [
                whole if one is incident else one
                for one in merged
                if one not in effects
            ]
    return tuple(merged)


def extract_symptoms(context: OutageContext) -> Iterator[Symptom | None]:
    if context.is_observed:
        return extract_observed_symptoms(context)
    return extract_journal_symptoms(context)
