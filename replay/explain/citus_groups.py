"""Investigate the groups of a Citus cluster, each from its own journals.

Groups have their own leaders, terms and incident IDs, so their evidence is never merged. Only
the list of incidents is, and the report of a worker's outage quotes the coordinator.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from regnal.messages.settings import COORDINATOR_GROUP
from regnal.replay.evidence.incidents import DetectedIncident
from regnal.replay.explain.coordinator_reaction import find_reaction
from regnal.replay.explain.investigation import (
    LATEST,
    Investigation,
    NoSuchIncident,
    select_latest,
)
from regnal.replay.explain.report import IncidentTold, Story, Trouble


class GroupIncident(NamedTuple):
    group: int
    investigation: Investigation
    incident: DetectedIncident

    @property
    def name(self) -> str:
        """Return the ID that is unique among all groups."""
        return f"{self.group}/{self.incident.name}"


class CitusInvestigation:
    """A view with the interface of `Investigation` over several groups."""

    def __init__(
        self, groups: Mapping[int, Sequence[Investigation]], reported: Collection[int]
    ) -> None:
        """`groups` has the investigations of each group, the older journals first. Only the
        incidents of the groups in `reported` are listed.
        """
        self._coordinator = groups.get(COORDINATOR_GROUP, ())
        self._reported = [(group, one) for group in reported for one in groups[group]]
        self._incidents = sorted(
            (
                GroupIncident(group, one, incident)
                for group, one in self._reported
                for incident in one.incidents
            ),
            key=lambda found: found.incident.started,
        )
        problems = (
            Trouble(code=problem.code, text=f"group {group}: {problem.text}")
            for group, one in self._reported
            for problem in one.problems
        )
        self.problems: tuple[Trouble, ...] = tuple(dict.fromkeys(problems))

    def find(self, selector: str) -> GroupIncident:
        """Return an incident as `Investigation.find` does, or raise NoSuchIncident. An ID that
        several groups use must be given as `GROUP/ID`.
        """
        if not self._incidents:
            raise NoSuchIncident("there is no incident in these journals for that time")
        if selector.partition("~")[0] == LATEST:
            return select_latest(self._find_notable(), selector)
        if selector.isdecimal():
            found = self._incidents[int(selector) - 1 : int(selector)]
        else:
            found = self._find_by_name(selector)
        if not found:
            raise NoSuchIncident(f"there is no incident {selector!r}", "all of them")
        if len(found) > 1:
            names = " or ".join(one.name for one in found)
            raise NoSuchIncident(f"several groups have {selector!r}; specify {names}")
        return found[0]

    def build_report(self, found: GroupIncident) -> Story:
        group, investigation, incident = found
        report = investigation.build_report(incident)
        reaction = None
        if group != COORDINATOR_GROUP and incident.outage is not None:
            reaction = find_reaction(report, group, investigation, self._coordinator)
        troubles = (*report.troubles, *self._note_other_groups(found))
        return report.model_copy(
            update={"group": group, "coordinator": reaction, "troubles": troubles}
        )

    def list_incidents(self) -> tuple[IncidentTold, ...]:
        entries = (
            entry.model_copy(update={"group": group})
            for group, one in self._reported
            for entry in one.list_incidents()
        )
        return tuple(sorted(entries, key=lambda entry: entry.began))

    def _find_by_name(self, selector: str) -> list[GroupIncident]:
        found: dict[int, GroupIncident] = {}
        for group, one in self._reported:
            with suppress(NoSuchIncident):
                incident = one.find(selector.removeprefix(f"{group}/"))
                found[group] = GroupIncident(group, one, incident)
        return list(found.values())

    def _find_notable(self) -> list[GroupIncident]:
        """Return the notable incidents of all groups, or only the most serious kind of them."""
        names = {
            (group, incident.name)
            for group, one in self._reported
            for incident in one.find_notable()
        }
        notable = [
            one for one in self._incidents if (one.group, one.incident.name) in names
        ]
        return (
            [one for one in notable if one.incident.severity != "notice"]
            or [one for one in notable if one.incident.outage is not None]
            or notable
        )

    def _note_other_groups(self, found: GroupIncident) -> tuple[Trouble, ...]:
        """Return a note on the last outage of another group, if it was not over before."""
        others = [
            one
            for one in self._incidents
            if one.group != found.group
            and one.incident.outage is not None
            and one.incident.ended > found.incident.started
        ]
        return tuple(
            Trouble(
                code="OTHER_INCIDENTS",
                text=(
                    f"group {one.group} was interrupted at the same time or later; "
                    f"see incident {one.name}"
                ),
            )
            for one in others[-1:]
        )
