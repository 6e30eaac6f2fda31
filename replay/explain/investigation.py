"""Find the incidents in a cluster's journals, and build the report for one of them.

There are two passes. The first condenses each journal, whatever its size, into a small
history and finds the incidents in the histories. The second reads the full records
around the selected incident.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path

from regnal.journal.progress import Progress, ignore_progress
from regnal.journal.reader import ALL_RECORDS, JournalWindow, segments_in_window
from regnal.messages.base import MemberName, Seconds
from regnal.messages.incidents import IncidentAcknowledged
from regnal.replay.evidence.evidence import Evidence, Timestamp, build_evidence
from regnal.replay.evidence.history_builder import build_history
from regnal.replay.evidence.incident_ids import find_end_of_term, match_recorded_ids
from regnal.replay.evidence.incidents import DetectedIncident, find_incidents
from regnal.replay.evidence.member_history import MemberHistory
from regnal.replay.evidence.terms import find_duplicate_timelines, find_terms
from regnal.replay.evidence.wall_clock import format_clock, parse_wall_time
from regnal.replay.evidence.write_intervals import (
    find_write_intervals,
)
from regnal.replay.explain.classify import analyze_incident, merge_site_losses
from regnal.replay.explain.findings import CauseAnalysis
from regnal.replay.explain.journal_gaps import is_in_removed_period, warn_of_gaps
from regnal.replay.explain.minor_report import build_minor_report
from regnal.replay.explain.outage_report import build_outage_report
from regnal.replay.explain.report import IncidentTold, Story, Trouble
from regnal.replay.explain.report_builder import build_list_entry
from regnal.replay.explain.restores import describe_last_restore, note_restore_steps
from regnal.replay.explain.silent_leader import warn_of_silent_leader
from regnal.replay.explain.two_primaries import warn_of_two_primaries
from regnal.replay.explain.verdict import (
    ReportInput,
    explain_incident,
)
from regnal.replay.explain.window import IncidentRecords, read_incident_records
from regnal.replay.sources.progress import build_progress_counter

MARGIN_BEFORE: Seconds = 2.0
MARGIN_AFTER: Seconds = 3.0
"""Time after an incident that its report includes. `MARGIN_BEFORE` is the time before it."""

LATEST = "latest"


class NoSuchIncident(Exception):
    """The requested incident does not exist. The message explains why."""

    def __init__(self, problem: str, listed: str = "") -> None:
        """`listed` names what the list of incidents shows instead, if that would help."""
        self.problem = problem
        self.listed = listed
        super().__init__(self.describe("`regnal explain --list`"))

    def describe(self, listing: str) -> str:
        """Return the message for a user who lists incidents with `listing`."""
        advice = f"; {listing} shows {self.listed}" if self.listed else ""
        return self.problem + advice


def select_latest[Notable](
    notable: Sequence[Notable], selector: str, gaps: str = ""
) -> Notable:
    """Return the incident that `latest` or `latest~N` selects, or raise NoSuchIncident.

    `gaps` is a clause about missing journals, or an empty string.
    """
    back = selector.partition("~")[2]
    steps = int(back) if back.isdecimal() else 0
    if not notable:
        problem = "nothing has happened that needs an explanation"
        raise NoSuchIncident(
            f"the journals show nothing that needs an explanation{gaps}"
            if gaps
            else problem,
            "the planned changes",
        )
    if steps >= len(notable):
        raise NoSuchIncident(f"there are only {len(notable)} notable incidents", "them")
    return notable[-1 - steps]


class Investigation:
    """The journals of one cluster, and the incidents found in them."""

    def __init__(
        self,
        directories: Mapping[MemberName, Path],
        *,
        since: str | None = None,
        until: str | None = None,
        read_until: str | None = None,
        expected: Iterable[MemberName] = (),
        problems: Sequence[Trouble] = (),
        progress: Progress = ignore_progress,
    ) -> None:
        """Read all journals. Raise OSError if one cannot be read.

        `since` and `until` are timestamps in `format_wall_time` format. Only incidents that
        overlap this range are reported, and segments that end before `since` are not
        read. Neither are the records from `read_until` on. `expected` lists the cluster's members, including any whose journals are
        unavailable.
        """
        histories = {
            member: build_history(
                directory,
                _window_since(directory, since)._replace(until=read_until),
                build_progress_counter(progress, f"reading {member}", directory),
            )
            for member, directory in directories.items()
        }
        self._directories = dict(directories)
        self._since = 0.0 if since is None else parse_wall_time(since)
        self._until = math.inf if until is None else parse_wall_time(until)
        self.evidence: Evidence = build_evidence(histories.values())
        self.expected = tuple(
            sorted({*expected, *_find_known_members(histories.values())})
        )
        self.terms = find_terms(self.evidence)
        self.intervals = find_write_intervals(self.evidence, self.terms)
        self._source_problems = problems

    @cached_property
    def problems(self) -> tuple[Trouble, ...]:
        """The warnings about the sources and about what the journals show."""
        return (*self._source_problems, *self._collect_warnings())

    @cached_property
    def incidents(self) -> tuple[DetectedIncident, ...]:
        """The incidents that overlap the selected time range, in chronological order."""
        return tuple(
            incident
            for incident in self._all_incidents
            if incident.ended >= self._since and incident.started < self._until
        )

    @cached_property
    def _all_incidents(self) -> tuple[DetectedIncident, ...]:
        found = merge_site_losses(self.evidence, find_incidents(self.evidence))
        return tuple(
            one for one in found if not is_in_removed_period(self.evidence, one)
        )

    @cached_property
    def _recorded_ids(self) -> dict[str, tuple[str, ...]]:
        return match_recorded_ids(self.evidence, self.terms, self._all_incidents)

    @cached_property
    def _ended_terms(self) -> dict[str, str]:
        """The name of the incident in which each term ended, by the name of the term."""
        return {
            term.name: incident.name
            for term in self.terms
            if (incident := find_end_of_term(term, self._all_incidents)) is not None
        }

    def find(self, selector: str) -> DetectedIncident:
        """Return the incident selected by `latest`, `latest~N`, an ID or a number in
        the list.

        `latest` is the most recent unplanned outage or second primary, or degradation
        since the last leader change. If there is none, it is the most recent planned
        outage, or else any other non-routine incident. `latest~N` goes back N such
        incidents. Raise NoSuchIncident if nothing matches.
        """
        if not self.incidents:
            raise NoSuchIncident(
                f"there is no incident in these journals for that time{self._describe_gaps()}"
                + describe_last_restore(self.evidence)
            )
        if selector.partition("~")[0] == LATEST:
            return select_latest(
                self.find_notable(),
                selector,
                self._describe_gaps() + describe_last_restore(self.evidence),
            )
        if selector.isdecimal() and 0 < int(selector) <= len(self.incidents):
            return self.incidents[int(selector) - 1]
        for incident in self.incidents:
            if selector == incident.name:
                return incident
        for incident in self.incidents:
            if selector in self._find_aliases(incident):
                return incident
        raise NoSuchIncident(f"there is no incident {selector!r}", "all of them")

    def _describe_gaps(self) -> str:
        silent = warn_of_silent_leader(self.evidence, self.intervals)
        if warnings := [one.text for one in (*silent, *warn_of_gaps(self.evidence))]:
            return f", but {'; '.join(warnings)}"
        missing = ", ".join(
            one for one in self.expected if one not in self.evidence.members
        )
        if not missing:
            return ""
        return (
            f", but they end at {format_clock(self.evidence.end)} UTC and lack that of {missing}, "
            "so an outage is not ruled out; check `regnalctl list`"
        )

    def analyze(self, incident: DetectedIncident) -> CauseAnalysis:
        return analyze_incident(self.evidence, incident)

    def list_incidents(self) -> tuple[IncidentTold, ...]:
        """Return a summary of every incident, in chronological order."""
        return tuple(self._summarize(incident) for incident in self.incidents)

    def build_report(
        self, incident: DetectedIncident, *, with_records: bool = True
    ) -> Story:
        """Build the report of the incident. Raise OSError if a journal cannot be read.

        Without `with_records`, the journals are not read again, and the report omits the
        causal chain and the other parts that quote records.
        """
        since, until = self._get_time_range(incident)
        records = self.read_records(incident) if with_records else IncidentRecords()
        inputs = ReportInput(
            evidence=self.evidence,
            incident=incident,
            analysis=self.analyze(incident),
            records=records,
            expected=self.expected,
            intervals=self.intervals,
            since=since,
            until=until,
            problems=(
                *self._list_report_warnings(incident, records.is_truncated),
                *self._note_later_changes(incident),
                *note_restore_steps(self._directories, since, until),
            ),
            aliases=self._find_aliases(incident),
        )
        if incident.outage is not None:
            return build_outage_report(inputs)
        return build_minor_report(inputs)

    def read_records(self, incident: DetectedIncident) -> IncidentRecords:
        """Read all members' messages and steps in the incident's window. May raise
        OSError.
        """
        since, until = self._get_time_range(incident)
        return read_incident_records(self._directories, self.evidence, since, until)

    def _get_time_range(
        self, incident: DetectedIncident
    ) -> tuple[Timestamp, Timestamp]:
        """Return the time range of the report, which does not extend into the next
        outage.
        """
        later = [
            other.started
            for other in self.incidents
            if other.outage is not None and other.started > incident.started
        ]
        until = max(incident.ended, min([incident.ended + MARGIN_AFTER, *later]))
        return incident.started - MARGIN_BEFORE, until

    def find_notable(self) -> list[DetectedIncident]:
        """Return the incidents among which `latest` chooses, in chronological order."""
        return (
            self.find_serious()
            or [one for one in self.incidents if _is_change(one) or _has_resumed(one)]
            or [one for one in self.incidents if not _is_routine(one)]
        )

    def find_serious(self) -> list[DetectedIncident]:
        """Return the outages, second primaries, and degradations since the last change."""
        outages = [
            one for one in self.incidents if one.outage and one.severity == "outage"
        ]
        changes = [one for one in self.incidents if _is_change(one)]
        last_change = changes[-1].started if changes else 0.0
        return [
            one
            for one in self.incidents
            if one.severity == "outage"
            or one.kind == "second_primary"
            or (
                one.severity == "degraded"
                and one.ended > last_change
                and not _is_aftermath(one, outages)
            )
        ]

    def _summarize(self, incident: DetectedIncident) -> IncidentTold:
        return build_list_entry(
            explain_incident(self.evidence, incident, self.analyze(incident)),
            acknowledged_by=self._acknowledged_by(incident),
            recorded_as=self._recorded_ids.get(incident.name, ()),
        )

    def _find_aliases(self, incident: DetectedIncident) -> tuple[str, ...]:
        """Return the incident's other IDs: those that members assigned, and those of
        its terms.
        """
        names = {
            term for term, owner in self._ended_terms.items() if owner == incident.name
        }
        names.update(self._recorded_ids.get(incident.name, ()))
        return tuple(sorted(names - {incident.name}))

    def _acknowledged_by(self, incident: DetectedIncident) -> str | None:
        names = {incident.name, *self._find_aliases(incident)}
        for done in self.evidence.between(
            incident.started, self.evidence.end, IncidentAcknowledged
        ):
            if done.content.incident in names:
                return done.content.by
        return None

    def _collect_warnings(self) -> list[Trouble]:
        found = [
            Trouble(code="DAMAGED", text=f"{history.member}: {text}")
            for history in self.evidence.histories.values()
            for text in history.problems
        ]
        found += warn_of_gaps(self.evidence)
        found += warn_of_silent_leader(self.evidence, self.intervals)
        found += warn_of_two_primaries(
            self.evidence, self.terms, self.intervals, self._all_incidents
        )
        found += [
            Trouble(
                code="EQUAL_TIMELINES",
                text=(
                    f"{' and '.join(members)} each started a timeline {number} independently: "
                    "their WAL differs although the timeline number is the same. Compare "
                    "their data before either is rewound or reinitialized"
                ),
            )
            for number, members in find_duplicate_timelines(self.evidence)
        ]
        found += [
            Trouble(
                code="CLOCK_SKEW",
                text=(
                    f"the wall clock of {skew.member} is {abs(skew.ahead):.1f} s "
                    f"{'ahead of' if skew.ahead > 0 else 'behind'} the others; this report "
                    "uses the time of the others"
                ),
            )
            for skew in self.evidence.clocks.skews
        ]
        found += [
            Trouble(
                code="CLOCK_NOT_ALIGNED",
                text=(
                    f"the times of {run.member} from {format_clock(run.started)} on could not "
                    "be aligned with the other members and rely on its wall clock"
                ),
            )
            for runs in self.evidence.runs.values()
            for run in runs
            if not self.evidence.clocks.is_aligned(run.run.boot)
        ]
        return found

    def _note_later_changes(self, incident: DetectedIncident) -> tuple[Trouble, ...]:
        """Return notes on the outages and leader changes after the incident, as `latest` skips
        planned ones, and on the loss of replication behind a commit wait.
        """
        following = [one for one in self.incidents if one.started > incident.started]
        later = [one for one in following if one.kind == "leader_changed"]
        notes = [
            Trouble(
                code="OTHER_INCIDENTS",
                text=(
                    "writes were paused later for a major version upgrade"
                    if one.outage and one.outage.upgrade
                    else f"writes stopped again later, at {format_clock(one.started, with_date=True)[:19]} UTC"
                )
                + f"; see incident {one.name}",
            )
            for one in following
            if one not in later and (_is_change(one) or _has_resumed(one))
        ][-1:]
        notes += [
            Trouble(
                code="OTHER_INCIDENTS",
                text=f"{one.minor_incidents[0].text}; see incident {one.name}",
            )
            for one in self.incidents
            if (incident.kind, one.kind) == ("commits_waited", "replica_lost")
            and one.started <= incident.ended <= one.ended
        ]
        if not later:
            return tuple(notes)
        last = later[-1]
        times = "" if len(later) == 1 else f" {len(later)} times, last"
        how = " in a planned change" if last.severity == "notice" else ""
        text = (
            f"the leader changed later{times} from {last.member} to {last.successor}{how}; "
            f"see incident {last.name}"
        )
        return (*notes, Trouble(code="OTHER_INCIDENTS", text=text))

    def _list_report_warnings(
        self, incident: DetectedIncident, is_truncated: bool
    ) -> tuple[Trouble, ...]:
        missing = [
            Trouble(code="MISSING_MEMBER", text=f"the journal of {member} is missing")
            for member in self.expected
            if member not in self.evidence.histories
        ]
        truncated = [
            Trouble(
                code="WINDOW_CUT",
                text="this period has too many records; only the first ones are shown",
            )
        ]
        problems = (one.for_report_of(incident.name) for one in self.problems)
        return (*problems, *missing, *(truncated if is_truncated else ()))


def _is_aftermath(
    incident: DetectedIncident, outages: Iterable[DetectedIncident]
) -> bool:
    """Return True if the incident began during an outage, or within `AFTERMATH_PERIOD`
    after one. Commits that wait after the recovery are an incident of their own.
    """
    period = 0.0 if incident.kind == "commits_waited" else AFTERMATH_PERIOD
    return any(
        outage.started <= incident.started <= outage.ended + period
        for outage in outages
    )


AFTERMATH_PERIOD: Seconds = 600.0


def _is_change(incident: DetectedIncident) -> bool:
    """Return True for a change of the leader or of the major version, and for a restore."""
    is_upgrade = incident.outage is not None and incident.outage.upgrade is not None
    return is_upgrade or incident.kind in (
        "leader_changed",
        "stopped_for_restore",
        "cluster_restored",
    )


def _has_resumed(incident: DetectedIncident) -> bool:
    """Return True for an outage that ended within the journals."""
    return incident.outage is not None and incident.outage.ended is not None


def _is_routine(incident: DetectedIncident) -> bool:
    """Return True if the incident is a routine part of setting up or maintaining a
    cluster.
    """
    return incident.kind in ROUTINE_KINDS


ROUTINE_KINDS = (
    "cluster_created",
    "primary_interrupted",
    "replica_rebuilt",
    "stall",
    "synchronous_changed",
)
"""Incident kinds that are routine if their severity is `notice`."""


def _window_since(directory: Path, since: str | None) -> JournalWindow:
    """Return the record range to read for `since`.

    It starts at a segment boundary, because a segment's first record identifies the
    daemon run.
    """
    if since is None:
        return ALL_RECORDS
    found = segments_in_window(directory, JournalWindow(since=since))
    return JournalWindow(after=found[0].first - 1) if found else ALL_RECORDS


def _find_known_members(histories: Iterable[MemberHistory]) -> set[MemberName]:
    """Return the names of all members that appear in any recorded DCS snapshot."""
    return {
        name
        for history in histories
        for key in history.leader_keys
        for name in key.members
    }
