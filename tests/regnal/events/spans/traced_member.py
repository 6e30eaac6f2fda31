"""Feed the messages of one member to a tracer."""

from dataclasses import dataclass, field

from regnal.events.cloudevents import Reporter
from regnal.events.spans.span import Span
from regnal.events.spans.state import FiredRule
from regnal.events.spans.tracer import Tracer
from regnal.messages.base import MemberName, Message, Seconds
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    FailoverRequest,
    LeaderView,
)
from regnal.messages.envelope import Envelope, HybridTime, MessageId, PartName
from regnal.messages.operations import Phase, PhaseChanged
from tests.actors.builders import view

START_US = 1_700_000_000_000_000


def led_by(
    name: str | None, revision: int = 0, *, request: FailoverRequest | None = None
) -> ClusterObserved:
    """Return a DCS observation with this leader and an optional switchover request."""
    cluster: ClusterView = view("pg1", "pg2", "pg3", leader=name)
    key = LeaderView(name=name, revision=revision) if name else None
    return ClusterObserved(
        view=cluster.model_copy(update={"leader": key, "failover": request})
    )


def phase(now: Phase, before: Phase = "unknown") -> PhaseChanged:
    return PhaseChanged(phase=now, previous=before, state="running", intent=None)


@dataclass
class TracedMember:
    """A member and the spans built from its messages."""

    member: MemberName = "pg2"
    now: Seconds = 100.0
    share: float = 0.0
    spans: list[Span] = field(default_factory=list)
    count: int = 0

    def __post_init__(self) -> None:
        self.tracer = Tracer(Reporter("demo", self.member), sample_rate=self.share)

    def emit(
        self,
        message: Message,
        *,
        after: Seconds = 0.01,
        cause: MessageId | None = None,
        rule: str = "",
        by: PartName = "election",
    ) -> MessageId:
        """Emit a message `after` seconds after the previous one, in a step if `rule` is
        set.
        """
        self.count += 1
        self.now += after
        envelope = Envelope(
            id=f"{self.member}/1/{self.count}",
            hlc=HybridTime(START_US + round(self.now * 1e6), 0, self.member),
            at=self.now,
            emitted_by=by,
            cause=cause,
            trace=None,
            message=message,
        )
        if rule:
            self.tracer.record_rule(FiredRule(actor=by, rule=rule, said=[envelope.id]))
        self.spans += self.tracer.process(envelope)
        return envelope.id

    def advance(self, seconds: Seconds) -> None:
        self.now += seconds
        self.spans += self.tracer.tick(self.now)

    def restart_tracer(self) -> None:
        """Replace the tracer with a new one that resumes from its saved state."""
        self.tracer = Tracer(
            Reporter("demo", self.member), self.tracer.memory, sample_rate=self.share
        )

    @property
    def names(self) -> set[str]:
        return {span.name for span in self.spans}

    def span(self, name: str) -> Span:
        """Return the only span with this name."""
        found = [span for span in self.spans if span.name == name]
        assert len(found) == 1, [span.name for span in self.spans]
        return found[0]

    def parent(self, name: str) -> str:
        """Return the name of the span's parent."""
        parent_id = self.span(name).parent
        return next(span.name for span in self.spans if span.span == parent_id)
