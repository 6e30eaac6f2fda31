"""The simulated network, which decides whether and when a message arrives.

Endpoints are member names, `DCS_ENDPOINT` (the DCS) and `OUTSIDE`. A lost packet is
retransmitted, as in TCP, so loss appears as delay. Messages on different connections
can be reordered.
"""

from regnal.messages.base import Seconds
from regnal.replay.simulation.scheduler import Scheduler

DCS_ENDPOINT = "store"

OUTSIDE = "outside"
"""The endpoint of external clients, which reach the members over the network."""

ONE_WAY_LATENCY = (0.0005, 0.004)
"""Minimum and maximum one-way latency of a healthy network, in seconds."""

RETRANSMISSION_TIMEOUT: Seconds = 0.2
"""TCP's minimum retransmission timeout. It doubles with each retransmission."""

MAX_RETRANSMISSIONS = 8
"""Maximum number of retransmissions. The message then arrives so late that the
connection is effectively down.
"""


class Network:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self.cut: set[frozenset[str]] = set()
        """Pairs of endpoints that are partitioned in both directions."""

        self.one_way: set[tuple[str, str]] = set()
        """One-way partitions, as pairs of sender and receiver."""

        self.without_replication: set[str] = set()
        """Members whose firewall drops only the connections between PostgreSQL servers."""

        self.slow: dict[str, Seconds] = {}
        """Additional latency of messages to or from each endpoint."""

        self.loss: dict[str, float] = {}
        """Fraction of packets lost to or from each endpoint."""

        self.bandwidth: dict[str, float] = {}
        """Bytes of WAL per second that each member can send to a standby, if that is limited."""

        self.down: set[str] = set()
        """Hosts that are powered off or suspended, and therefore neither respond nor
        refuse connections.
        """

    def can_deliver(self, sender: str, receiver: str) -> bool:
        """Return True if a packet sent now from `sender` reaches `receiver`."""
        if self.down and (sender in self.down or receiver in self.down):
            return False
        if self.cut and frozenset((sender, receiver)) in self.cut:
            return False
        return not self.one_way or (sender, receiver) not in self.one_way

    def is_connected(self, one: str, other: str) -> bool:
        """Return True if packets pass in both directions between the two endpoints."""
        return self.can_deliver(one, other) and self.can_deliver(other, one)

    def can_replicate(self, one: str, other: str) -> bool:
        is_dropped = not self.without_replication.isdisjoint((one, other))
        return not is_dropped and self.is_connected(one, other)

    def is_healthy_between(self, one: str, other: str) -> bool:
        """Return True if the two endpoints are connected without added latency or
        packet loss.
        """
        faults = (*self.slow, *self.loss)
        return self.is_connected(one, other) and not {one, other} & set(faults)

    def latency(self, sender: str, receiver: str) -> Seconds:
        """Draw the latency of one message from the seeded random generator."""
        delay = self._scheduler.delay(*ONE_WAY_LATENCY)
        if self.slow:
            delay += self.slow.get(sender, 0.0) + self.slow.get(receiver, 0.0)
        if self.loss:
            delay += self.retransmission_delay(sender, receiver)
        return delay

    def heal(self) -> None:
        """Clear all partitions, delays and packet loss. Hosts that are down stay down."""
        for faults in (self.cut, self.one_way, self.slow, self.loss, self.bandwidth):
            faults.clear()
        self.without_replication.clear()

    def retransmission_delay(self, sender: str, receiver: str) -> Seconds:
        """Draw the time by which packet loss delays one message."""
        share = max(self.loss.get(sender, 0.0), self.loss.get(receiver, 0.0))
        delay, pause = 0.0, RETRANSMISSION_TIMEOUT
        for _ in range(MAX_RETRANSMISSIONS):
            if self._scheduler.rng.random() >= share:
                break
            delay += pause
            pause *= 2
        return delay
