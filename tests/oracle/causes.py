"""Check what reports say about causes, members and lost transactions."""

import re

from regnal.replay.explain.report_builder import OUTAGE_KINDS
from regnal.replay.fakes.postgres import BYTES_PER_RECORD
from tests.oracle.durations import DETECTION_TIME, EPOCH, TOLERANCE
from tests.oracle.faults import CAUSES_OF, CONSEQUENCES, TRACELESS, TRUE_CAUSES
from tests.oracle.paragraph import UNKNOWN

OTHER_RECORDS = 5

CIRCUMSTANCES = {
    r"(cluster|failover) (was|had been|is no longer) paused|during a pause": {"paused"},
    r"was cut off|while other members could": {
        *("leader_cut_off_from_members", "leader_cut_off_from_dcs")
    },
}
"""The words that state a circumstance, and the causes of which one must be true."""


def check_cause(report, view, truth):
    """A cause is one of the faults. So is a probable one, or one of its alternatives.

    Two faults can look like a third in incomplete journals, but only like one that leaves no trace.
    """
    verdict = report.verdict
    started = {
        kind for at, kind, _ in truth.faults if at <= report.ended - EPOCH + 0.01
    }
    true = {cause for kind in started for cause in TRUE_CAUSES.get(kind, ())}
    yield from check_circumstances(report, true)
    # The manual defines a lost host as the end of both.
    is_killed = started & {"kill_daemon", "kill_daemon_and_guard"}
    if is_killed and started & {"kill_postgres", "stop_postgres"}:
        true.add("host_lost")
    if report.kind not in OUTAGE_KINDS:
        true |= CONSEQUENCES
    is_clear = view.name == "all" and len(truth.faults) == 1
    if verdict.certainty == "unknown":
        if is_clear and report.outage is not None:
            yield "unknown cause", "all journals are there"
    elif verdict.certainty == "shown" or is_clear:
        if verdict.root not in true:
            yield "false cause", verdict.root
    elif view.name != "all" and len(truth.faults) > 1 and verdict.root in TRACELESS:
        return
    elif true.isdisjoint((verdict.root, *verdict.alternatives)):
        yield "false probable cause", f"{verdict.root}, or else {verdict.alternatives}"


def check_circumstances(report, true):
    """A pause or a partition that is stated without doubt is among the `true` causes."""
    verdict = report.verdict
    texts = (verdict.sentence, verdict.remedy, *(one.text for one in report.episodes))
    for clause in "; ".join(texts).lower().split("; "):
        for pattern, causes in CIRCUMSTANCES.items():
            is_stated = re.search(pattern, clause) and "probably" not in clause
            if is_stated and true.isdisjoint(causes):
                yield "invented circumstance", clause


def find_failover(reading, truth):
    """Return the start of the primary that ended the outage, or None."""
    own = [one for one in truth.failovers if one.successor == reading.report.leader]
    return min(own, key=lambda one: abs(one.at - reading.period.until), default=None)


def check_members(reading, view, truth):
    """The paragraph blames the primary that stopped, and names the one that followed."""
    said, period = reading.said, reading.period
    before = [one for one in truth.failovers if one.at < period.until - TOLERANCE / 2]
    stopped = {before[-1].successor} | {
        one.former
        for one in truth.failovers
        if period.since <= one.at <= period.until + TOLERANCE
    }
    if said.blamed not in (None, *stopped):
        yield "false blame", f"{stopped} stopped"
    followed = {
        one.successor
        for one in truth.failovers
        if period.since - TOLERANCE
        <= one.at
        <= min(period.until, view.until) + TOLERANCE
    }
    if said.successor and said.successor not in followed and not truth.two_primaries:
        yield "false successor", f"{followed} followed"


def check_loss(reading, view, truth):
    report, said = reading
    failover = find_failover(reading, truth)
    if failover is None or truth.two_primaries:
        return
    lost, acknowledged = failover.lost, failover.acknowledged
    actual = f"{lost} rows were lost, {acknowledged} of them acknowledged"
    # Without synchronous replication, a row is acknowledged one moment after it is written.
    most = acknowledged + failover.acknowledged_locally + (not truth.is_synchronous)
    is_loaded = any(kind.endswith("_load") for _, kind, _ in truth.faults)
    if said.wal_bytes.most < BYTES_PER_RECORD * lost or (
        said.wal_bytes.least > BYTES_PER_RECORD * (lost + OTHER_RECORDS)
        and not is_loaded
    ):
        yield "false loss", f"{actual}, in {BYTES_PER_RECORD} bytes each"
    elif (
        not said.lost.least <= lost <= said.lost.most
        or said.acknowledged.most < acknowledged
        or said.acknowledged.least > most
    ):
        yield "false loss", actual
    elif report.loss and not (
        is_within(report.loss.transactions, said.lost)
        and is_within(report.loss.acknowledged, said.acknowledged)
    ):
        yield "other loss", f"the fields have {report.loss}"
    elif view.name == "all" and said.lost == UNKNOWN:
        if lost and report.loss is None:
            yield "omitted loss", actual
        elif report.loss is not None and has_kept_its_disk(failover, truth):
            yield "unknown loss", actual


def is_within(count, bounds):
    return count is None or bounds.least <= count <= bounds.most


def has_kept_its_disk(failover, truth):
    """Return True if the former primary returned to its successor with the WAL that shows the loss."""
    kinds = {kind for _, kind, _ in truth.faults}
    replaced = {
        "replace_host",
        "restore_disk",
        "restore_by_hand",
        "upgrade",
        "reinitialize",
    }
    is_last = failover is truth.failovers[-1] and truth.has_recovered
    return is_last and not kinds & replaced


def check_concurrent(reading, view, truth):
    """A fault is named as the cause, as an obstacle to the failover, or in a note."""
    report = reading.report
    codes = {report.verdict.root, *report.verdict.hindrances}
    blamed = (None, report.former, *report.verdict.facts.get("members", ()))
    notes = [one for one in report.episodes if one.is_concurrent_fault]
    for fault in truth.lasting if view.name == "all" else ():
        if fault.period.overlap(reading.period) < 2 * TOLERANCE:
            continue
        lasted = min(fault.period.until, reading.period.until) - fault.period.since
        if fault.kind == "store_outage" and lasted < 2 * DETECTION_TIME:
            continue  # No request need have failed by the end of the report.
        later = [one.period for one in truth.lasting if one.member == fault.member]
        if fault.kind == "stall" and any(
            abs(one.since - fault.period.until) < 0.1
            for one in (*later, *truth.down.get(fault.member, ()))
        ):
            continue  # A daemon that is killed in a stall never records it.
        is_cause = fault.member in blamed and codes & CAUSES_OF[fault.kind]
        if not is_cause and not any(
            one.kind == fault.kind and fault.member in (None, *one.members)
            for one in notes
        ):
            yield "unnamed fault", str(fault)
