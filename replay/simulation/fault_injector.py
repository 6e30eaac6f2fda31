"""Start and end the faults of a schedule in a simulated cluster."""

from functools import partial

from regnal.messages.base import Instant, MemberName, Message
from regnal.replay.simulation.fault_effects import INJECTORS
from regnal.replay.simulation.fault_target import FaultTarget
from regnal.replay.simulation.faults import (
    LAST,
    PRIMARY,
    ROLE_TARGETS,
    SENDER,
    STANDBY,
    SYNC,
    TRIGGER_TIMEOUT,
    Fault,
    FaultKind,
    Schedule,
)


class FaultInjector:
    """The executor of one fault schedule."""

    def __init__(self, cluster: FaultTarget, schedule: Schedule) -> None:
        self.started: list[tuple[Instant, FaultKind, tuple[str, ...]]] = []
        """The start time, kind and resolved targets of each fault that has started."""

        self._cluster = cluster
        self._remaining = len(schedule)
        """Number of faults that have not ended yet."""

        self._armed: list[Fault] = []
        """Triggered faults that are waiting for their trigger message."""

        for fault in schedule:
            action = self._arm if fault.trigger else self._inject
            cluster.scheduler.at(fault.at, partial(action, fault))

    @property
    def is_over(self) -> bool:
        """Return True if every fault has ended or was discarded because its trigger
        never occurred.
        """
        return self._remaining == 0

    def on_message(self, sender: MemberName, message: Message) -> None:
        """Start the faults that `message` triggers. Called before a daemon sends a
        command or receives a bridge message.
        """
        for fault in tuple(self._armed):
            if fault.trigger == message.kind:  # type: ignore[attr-defined]
                self._armed.remove(fault)
                self._inject(fault, sender)

    def _arm(self, fault: Fault) -> None:
        self._armed.append(fault)
        self._cluster.scheduler.after(TRIGGER_TIMEOUT, lambda: self._discard(fault))

    def _discard(self, fault: Fault) -> None:
        if fault in self._armed:
            self._armed.remove(fault)
            self._remaining -= 1

    def _inject(self, fault: Fault, sender: MemberName | None = None) -> None:
        cluster = self._cluster
        targets = tuple(
            self._resolve_target(target, sender) for target in fault.targets
        )
        self.started.append((cluster.scheduler.now, fault.kind, targets))
        end = INJECTORS[fault.kind](cluster, targets, fault.amount)

        def ended() -> None:
            self._remaining -= 1
            if end is not None:
                end()

        cluster.scheduler.after(fault.duration, ended)

    def _resolve_target(self, target: str, sender: MemberName | None) -> str:
        if target not in ROLE_TARGETS:
            return target
        cluster = self._cluster
        if sender is not None and target == SENDER:
            return sender
        primary = next(iter(sorted(cluster.primaries)), cluster.last_primary)
        names = sorted(cluster.members)
        primary = primary or names[0]
        if target == PRIMARY or len(names) == 1:
            return primary
        if target == SYNC and cluster.dcs.keys.sync and cluster.dcs.keys.sync.standbys:
            return cluster.dcs.keys.sync.standbys[0]
        standbys = [name for name in names if name != primary]
        assert target in (STANDBY, LAST, SYNC)
        return standbys[-1] if target == LAST else standbys[0]
