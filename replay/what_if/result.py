"""The result models of a what-if analysis, which also define its JSON output.

Times (`Timestamp`) are Unix timestamps in seconds, on a time scale that all members share.
"""

from typing import Any, ClassVar, Literal

from pydantic import BaseModel, ConfigDict

from regnal.messages.base import MemberName
from regnal.replay.what_if.divergence_point import EndReason

WHAT_IF_FORMAT = 1
"""Version of the JSON format. Fields can be added without changing it."""

Timestamp = float


class ResultPart(BaseModel):
    """Base class for the immutable parts of a what-if result."""

    model_config: ClassVar[ConfigDict] = ConfigDict(frozen=True, extra="forbid")


class EmittedMessage(ResultPart):
    """A message that a step emits."""

    kind: str
    data: dict[str, Any]


class RunDecision(ResultPart):
    """An actor's decision in one of the two runs."""

    rule: str | None
    facts: dict[str, Any]
    said: tuple[EmittedMessage, ...]
    """The emitted messages that can affect subsequent events."""

    besides: tuple[str, ...]
    """The kinds of the other emitted messages, such as timers, polls and status
    updates.
    """


class DecisionDifference(ResultPart):
    """A decision that differs between the recording (`then`) and the what-if run
    (`now`).
    """

    member: MemberName
    actor: str
    moment: Timestamp
    offset: float
    """Offset that converts a monotonic time in the facts or messages to a Unix
    timestamp.
    """

    heard: str
    """The kind of the message that triggered the decision."""

    record: int | None
    """The journal record of the triggering message, or None if the message occurs only
    in the what-if run.
    """

    then: RunDecision | None
    """The recorded decision, or None if the actor received no such message in the
    recording.
    """

    now: RunDecision | None
    """The decision in the what-if run, or None if there is none."""

    is_minor: bool
    """True if the difference is unimportant: the decision is only shifted slightly in
    time, or it neither affects which member accepts writes nor evaluates candidates.
    """

    repeats: int = 0
    """The number of additional steps of the actor that differ in the same way."""

    then_at: Timestamp | None = None
    """Time at which the recording contains the what-if decision, or None if it does
    not.
    """


class Assumption(ResultPart):
    """A command result that is not in the recording and was assumed."""

    member: MemberName
    moment: Timestamp
    command: str
    """The kind of the command."""

    text: str
    count: int = 1


class RecordingEnd(ResultPart):
    """The point at which a member's recording stops being valid for the what-if run."""

    member: MemberName
    moment: Timestamp
    record: int | None
    """The last valid record of the member's journal, or None if it is unknown."""

    why: EndReason
    command: str | None
    """The kind of the command that ended the run, or None if no command of this member
    did.
    """

    text: str


class Echo(ResultPart):
    """A value that reflects the changed configuration without changing the decision."""

    member: MemberName
    actor: str
    name: str
    """`fact NAME` for a fact, or else the kind of a message."""

    count: int


class Consequence(ResultPart):
    """A consequence of the hypothetical circumstances."""

    certainty: Literal["shown", "inferred"]
    """`shown` if the consequence follows from the recorded inputs and the rules alone.
    `inferred` if it is derived from the recording by arithmetic or from the behavior of
    the DCS.
    """

    member: MemberName | None
    moment: Timestamp | None
    text: str


class MemberResult(ResultPart):
    """The what-if result for one member."""

    member: MemberName
    settings: dict[str, tuple[Any, Any]]
    """The recorded and the new value of each changed setting, by name."""

    steps: int
    """The number of steps that were compared."""

    differences: tuple[DecisionDifference, ...]
    end: RecordingEnd


class WhatIfProblem(ResultPart):
    code: str
    text: str


class AssumedDown(ResultPart):
    """A member that is assumed to be down."""

    member: MemberName
    since: Timestamp


DataLoss = Literal["none", "no_failover", "possible"]


class SimulatedRange(ResultPart):
    """The shortest and the longest write outage of several simulations, in seconds.

    0 means less than a second. None means that writes did not resume.
    """

    shortest: float | None
    longest: float | None


class Outcome(ResultPart):
    """The write outage and the data loss under the hypothetical circumstances."""

    basis: Literal["recorded", "simulated", "unknown"]
    """`recorded` if the recording still applies. `unknown` if it does not, and the
    incident cannot be simulated.
    """

    reason: str | None = None
    """The reason why the incident cannot be simulated."""

    outage: SimulatedRange | None = None
    baseline_outage: SimulatedRange | None = None
    """The simulated outage without the changes. Its distance from `recorded_outage`
    shows how well the simulation matches the real cluster.
    """

    fault_duration: float | None = None
    """The recorded duration of the fault, or None if it was simulated as permanent."""

    loss: DataLoss | None = None
    """Whether acknowledged commits would be lost, or None if nothing was simulated."""

    assumes_working_postgres: bool = False
    """True if only the daemon was simulated as frozen, although the journals do not show
    that PostgreSQL kept working.
    """

    is_clean_stop: bool = False
    """True if the simulated primary sent all of its WAL before it stopped."""

    lasting_outage: SimulatedRange | None = None
    """The outage if the fault had not ended. It is simulated only if the recorded fault
    ends without a failover, and is None otherwise.
    """

    lasting_loss: DataLoss | None = None
    """The `loss` that corresponds to `lasting_outage`."""

    recorded_outage: float | None
    recorded_certainty: Literal["measured", "at_most", "at_least"] | None
    recorded_loss: str | None
    """The incident report's sentence about data loss, or None if it has none."""


class WhatIfResult(ResultPart):
    """The complete result of a what-if analysis."""

    question: Literal["what_if"] = "what_if"
    format: int = WHAT_IF_FORMAT
    changes: tuple[str, ...]
    downs: tuple[AssumedDown, ...]
    since: Timestamp | None
    """Time at which the changes take effect, or None for the start of the recording."""

    until: Timestamp | None
    incident: str | None
    verdict: Literal["same", "differs", "unchanged"]
    """`differs` if an important decision differs. `same` if at most minor steps differ.
    `unchanged` if the changes affect no setting that the actors use and no member is
    down.
    """

    outcome: Outcome | None = None
    """The outage and data loss, or None if a period was analyzed instead of an incident."""

    incident_began: Timestamp | None = None

    first: DecisionDifference | None
    """The first difference that is not minor, or None if there is none."""

    end: RecordingEnd | None
    """The first point at which a member's recording stops being valid, or None if all
    recordings remain valid.
    """

    consequences: tuple[Consequence, ...]
    members: tuple[MemberResult, ...]
    assumed: tuple[Assumption, ...]
    echoes: tuple[Echo, ...]
    warnings: tuple[str, ...]
    troubles: tuple[WhatIfProblem, ...]


class CodeDifference(ResultPart):
    """The first step of a member that another version of Regnal decides differently."""

    member: MemberName
    actor: str
    record: int
    moment: Timestamp
    heard: str
    here: dict[str, Any] | None
    """This version's step (`rule`, `facts` and `said`, or `error`), or None if the
    actor emits nothing.
    """

    there: dict[str, Any] | None


class CodeComparison(ResultPart):
    """The result of replaying one recording with this version and another version of
    Regnal.
    """

    question: Literal["other_code"] = "other_code"
    format: int = WHAT_IF_FORMAT
    verdict: Literal["same", "differs"]
    steps: int
    """The number of this version's steps that were compared."""

    count: int
    """The number of steps that differ."""

    differences: tuple[CodeDifference, ...]
    """The first difference of each member that has one. Later differences might be
    consequences of it.
    """
