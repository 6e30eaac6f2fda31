"""Decode the journal records that serve as evidence into typed values.

A message is decoded into its class in `messages/`. The journal stores the facts of an
election step without a schema, so their classes are defined here, as are those of the
events that the history derives. The analysis queries events by these classes and never
indexes a record's dictionary.
"""

from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from pydantic import ConfigDict

from regnal.actors.shared.candidates import ELIGIBLE_VERDICTS
from regnal.bridges.dcs.json_values import parse_object
from regnal.messages.base import LSN, JsonText, MemberName, Seconds, Timeline, Value
from regnal.messages.cluster import FailoverRequest
from regnal.messages.reasons import Reason
from regnal.messages.registry import MESSAGE_TYPES
from regnal.messages.restore import RestoreRecord, parse_record
from regnal.messages.upgrade import UpgradeRecord
from regnal.replay.evidence.sanitize import parse_valid_fields


class RecordedFacts(Value):
    """The fields of a record that the analysis uses. Other fields are kept unchecked."""

    model_config = ConfigDict(extra="allow")


class JudgedCandidate(RecordedFacts):
    """A candidate with the verdict that an election step gave it."""

    member: MemberName
    verdict: Reason
    position: LSN | None = None
    timeline: Timeline | None = None

    @property
    def is_eligible(self) -> bool:
        return self.verdict.code in ELIGIBLE_VERDICTS


class CandidatesJudged(RecordedFacts):
    """An election step that evaluated the candidates."""

    candidates: tuple[JudgedCandidate, ...] = ()


class RaceJudged(CandidatesJudged):
    """A member's decision whether to compete for a free lease."""


class SwitchoverJudged(CandidatesJudged):
    """The leader's decision to start or to reject a requested leader change."""

    request: FailoverRequest | None = None
    refused: bool = False


class HandOverWithdrawn(RecordedFacts):
    """The leader's decision to take back a lease that the candidate did not use."""


class ScheduleDropped(RecordedFacts):
    """The leader's decision to discard a scheduled switchover."""

    request: FailoverRequest | None = None


class RestartBegun(RecordedFacts):
    """A member's decision to restart PostgreSQL on request."""


class RestoreBegun(RecordedFacts):
    """A member's decision to stop for a point-in-time recovery."""


class RestoreRecorded(RecordedFacts):
    """A member's first sight of a step of a point-in-time recovery."""

    stored: dict[str, Any]

    @property
    def record(self) -> RestoreRecord:
        return parse_record(self.stored) or RestoreRecord()


class KeyRetakeBegun(RecordedFacts):
    """The leader's decision to acquire its key again."""

    leader: str | None = None
    """The name in the key, or None if the key was gone."""


class FailoverPostponed(RecordedFacts):
    """A candidate's decision to wait, because the last failover was too recent."""


class DataLossNoticed(RecordedFacts):
    """A member's decision to stop or to release the lease, because its data are gone."""


class CrashLimitReached(RecordedFacts):
    """The leader's decision to release the lease after too many crashes."""


class Silence(RecordedFacts):
    """A synchronous standby that has left WAL unconfirmed for `lasted` seconds."""

    name: str
    lasted: Seconds = 0.0


class StandbysWatched(RecordedFacts):
    """The leader's decision to poll standbys that have not confirmed all WAL."""

    silences: tuple[Silence, ...] = ()

    @property
    def names(self) -> tuple[str, ...]:
        """The standbys that have been silent for a second. A healthy one takes milliseconds."""
        return tuple(one.name for one in self.silences if one.lasted >= 1)


class BackendCrashed(RecordedFacts):
    """A crash recovery under the same postmaster."""

    pid: int | None = None
    oom_killed: bool | None = None
    full_disk: str | None = None


class SlowRenewal(RecordedFacts):
    """A lease renewal that the DCS confirmed late."""

    took: Seconds = 0.0


class PromptRenewal(RecordedFacts):
    """The first prompt renewal after a slow or unconfirmed one."""


FACT_TYPES: Mapping[str, type[Value]] = {
    "election/stay_out_of_the_race": RaceJudged,
    "election/stay_out_of_a_race_that_we_must_not_win": RaceJudged,
    "election/leave_the_race_to_a_better_one": RaceJudged,
    "election/acquire_as_the_best_candidate": RaceJudged,
    "election/acquire_as_the_next_candidate": RaceJudged,
    "election/begin_the_switchover": SwitchoverJudged,
    "election/hand_the_lease_over": CandidatesJudged,
    "election/withdraw_an_unanswered_hand_over": HandOverWithdrawn,
    "election/drop_a_stale_schedule": ScheduleDropped,
    "election/restart_this_member": RestartBegun,
    "election/stop_for_a_restore": RestoreBegun,
    "election/retake_a_deleted_lease": KeyRetakeBegun,
    "election/acquire_the_lease_to_continue": KeyRetakeBegun,
    "election/hold_the_failover_after_a_recent_one": FailoverPostponed,
    "election/give_the_lease_up_after_too_many_crashes": CrashLimitReached,
    "election/end_a_server_that_lost_its_data": DataLossNoticed,
    "election/release_the_lease_of_a_lost_data_directory": DataLossNoticed,
    "sync_standby_manager/watch_a_standby_that_owes": StandbysWatched,
    "backend_crashed": BackendCrashed,
    "slow_renewal": SlowRenewal,
    "prompt_renewal": PromptRenewal,
    "restore_recorded": RestoreRecorded,
    "upgrade_recorded": UpgradeRecord,
}
"""The class of each step (`actor/rule`) and derived event that the analysis uses."""


def decode_event(kind: str, data: dict[str, Any]) -> Value | None:
    """Return the typed content of an event, and remove invalid values from `data`.

    Return None if the kind is unknown or a required field is unusable.
    """
    model: type[Value] | None = FACT_TYPES.get(kind) or MESSAGE_TYPES.get(kind)
    return None if model is None else parse_valid_fields(model, data)[0]


class StepDownReason(RecordedFacts):
    """The reason that a leader published in its member key when it stepped down."""

    code: str
    directory: str | None = None
    signal: int | None = None
    status: int | None = None
    oom_killed: bool | None = None


def decode_step_down_reason(text: JsonText) -> StepDownReason | None:
    return parse_valid_fields(StepDownReason, parse_object(text))[0]


class RecordedSettings(TypedDict, total=False):
    """The journaled settings that the analysis uses (see `messages/settings.py`).

    A missing key has no default, because today's may not apply to an old daemon.
    """

    ttl: Seconds
    loop_wait: Seconds
    retry_timeout: Seconds
    primary_start_timeout: Seconds
    frozen_after: Seconds
    takeover_after: Seconds | None
    synchronous_mode: Literal["off", "on", "quorum"]
    synchronous_mode_strict: bool
    synchronous_node_count: int
    synchronous_cross_site: str
    synchronous_commit: str
    failsafe_mode: bool
    paused: bool
    standby_cluster: dict[str, Any] | None
    use_pg_rewind: bool
    guard: bool
    watchdog_mode: Literal["off", "automatic", "required"]
    watchdog_safety_margin: Seconds


def is_synchronous(settings: RecordedSettings) -> bool:
    """Return True if the settings show that a synchronous mode was on."""
    return settings.get("synchronous_mode") not in (None, "off")
