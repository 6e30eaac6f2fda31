"""Add the logs of members that have no journal to a report built from journals.

A log can prove a cause that the journals show only as probable.
"""

from collections.abc import Iterable

from regnal.messages.base import Seconds
from regnal.replay.explain.report import Story, Verdict, View
from regnal.replay.log_analysis.investigation import LogInvestigation

MATCH_WINDOW: Seconds = 60.0
"""Maximum distance between an outage in the logs and one in the journals for them to
match.
"""


def merge_log_report(report: Story, logs: LogInvestigation) -> Story:
    """Return the report merged with the matching outage in the logs, or unchanged if
    none.
    """
    matching = [
        one
        for one in logs.incidents
        if one.outage is not None
        and one.member == report.former
        and one.since <= report.ended + MATCH_WINDOW
        and one.until >= report.began - MATCH_WINDOW
    ]
    if not matching:
        return report
    log_report = logs.build_report(matching[-1])
    return report.model_copy(
        update={
            "verdict": _choose_verdict(report.verdict, log_report.verdict),
            "views": tuple(_merge_views(report.views, log_report.views)),
            "events": tuple(
                sorted((*report.events, *log_report.events), key=lambda one: one.moment)
            ),
            "troubles": (
                *report.troubles,
                *(one for one in log_report.troubles if one.code != "REGNAL_LOG"),
            ),
        }
    )


def _choose_verdict(journals: Verdict, logs: Verdict) -> Verdict:
    if journals.certainty == "shown" or logs.certainty != "shown":
        return journals
    # The journals are more accurate about the successor and the duration of the outage.
    headline = logs.sentence.partition("; ")[0]
    rest = journals.sentence.partition("; ")[2]
    return logs.model_copy(update={"sentence": f"{headline}; {rest}"})


def _merge_views(journals: Iterable[View], logs: Iterable[View]) -> Iterable[View]:
    from_logs = {view.member: view for view in logs}
    for view in journals:
        yield view if view.has_journal else from_logs.get(view.member, view)
