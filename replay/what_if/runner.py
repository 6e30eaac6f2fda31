"""Run a what-if analysis over the journals of all members together.

    runner = WhatIfRunner(directories, evidence, WhatIfScenario(changes, downs, since, until))
    runner.run()
    runner.reruns["pg2"].differences

A control run without any change follows the same replay. It shows from when on the simulation of
coalesced intervals causes differences, which must not be attributed to the changes.
"""

import math
from collections.abc import Mapping
from pathlib import Path

from regnal.journal.progress import Progress, ignore_progress
from regnal.messages.base import MemberName
from regnal.messages.frozen import replace
from regnal.replay.evidence.evidence import Evidence, Timestamp
from regnal.replay.what_if.divergence_point import DivergencePoint
from regnal.replay.what_if.overrides import ConfigOverrides
from regnal.replay.what_if.recording import WINDOW_MARGIN, MergedRecording
from regnal.replay.what_if.scenario_run import ScenarioRun, WhatIfScenario


class WhatIfRunner(ScenarioRun):
    """One what-if analysis of the journals of one cluster."""

    def __init__(
        self,
        directories: Mapping[MemberName, Path],
        evidence: Evidence,
        scenario: WhatIfScenario,
        progress: Progress = ignore_progress,
    ) -> None:
        """Scan the journals in preparation for the run. Raise OSError if one cannot be
        read.
        """
        self._recording = MergedRecording(
            directories, evidence, scenario.since, scenario.until, progress
        )
        super().__init__(self._recording, scenario)
        unchanged = replace(scenario, changes=ConfigOverrides(), downs=())
        self._control = ScenarioRun(self._recording, unchanged)
        self._is_control_running = True
        self._simulated_from: Timestamp = math.inf
        """The end of the first coalesced interval that is simulated."""

    def run(self) -> None:
        """Replay all journals in time order under the hypothetical circumstances.

        Raise ConfigurationError if a journal does not contain the effective
        configuration.
        """
        for event in self._recording.replay(self._narrow_replay):
            self.process(event, self._is_simulation_needed)
            if self._is_control_running:
                self._control.process(
                    event, lambda until: until >= self._simulated_from
                )
                self._is_control_running = self._is_control_needed(event.order)
        self.finish()
        if self._simulated_from < math.inf:
            self._end_where_inexact()

    def _is_control_needed(self, now: Timestamp) -> bool:
        """Return True if a departure of the control run could still shorten a member's analysis."""
        ends = [rerun.end.timestamp for rerun in self.reruns.values() if rerun.end]
        if len(ends) < len(self.reruns):
            return True
        return self._simulated_from < math.inf and now <= max(ends) + WINDOW_MARGIN

    def _end_where_inexact(self) -> None:
        """End the analysis where the control run departs from the recording."""
        control = self._control
        control.finish()
        departures = [
            one.timestamp
            for rerun in control.reruns.values()
            for one in rerun.differences.found
            if not one.is_minor
        ]
        if not departures:
            return
        until = math.nextafter(min(departures), 0.0)
        text = "the journals omit repeated messages, so the replay is not exact from then on"
        for rerun in self.reruns.values():
            if rerun.end is not None and rerun.end.timestamp > until:
                rerun.differences.truncate(until)
                rerun.end = DivergencePoint(until, 0, "inexact", None, text)

    def _is_simulation_needed(self, until: Timestamp) -> bool:
        """Return True if the runs may differ from the recording by the end of that interval."""
        if any(down.since <= until for down in self.external.downs.values()) or any(
            rerun.is_affected for rerun in self.reruns.values()
        ):
            self._simulated_from = min(self._simulated_from, until)
        return until >= self._simulated_from

    def _narrow_replay(self, member: MemberName) -> bool:
        """Limit the member's replay to what can still affect the result, and return False
        if nothing can.

        Once the recording applies to no member, it is only searched for the decisions
        that the what-if run made earlier.
        """
        if self._is_control_running:
            return True
        self.discard_late_differences()
        actors = {one.actor for one in self.reruns[member].differences.unmatched}
        self._players[member].limit_to(actors)
        return bool(actors)
