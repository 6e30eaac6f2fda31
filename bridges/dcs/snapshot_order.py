"""Emit DCS snapshots (views) in revision order.

Snapshots come from several threads, and responses can arrive out of order. An older
snapshot is never emitted after a newer one, unless the DCS itself was rolled back, in
which case `StoreWentBack` is emitted first.
"""

import threading

from regnal.bridges.dcs.interface import DCSReader
from regnal.bridges.dcs.read_timeout import ReadTimeout
from regnal.bridges.interface import Clock, Emitter
from regnal.messages.base import Command, Instant
from regnal.messages.cluster import (
    ClusterObserved,
    ClusterView,
    StoreAnswered,
    StoreUnreachable,
    StoreWentBack,
)
from regnal.messages.envelope import Envelope


class SnapshotEmitter:
    """Thread-safe emitter of cluster snapshots and of changes in DCS reachability."""

    def __init__(
        self,
        dcs: DCSReader,
        emitter: Emitter,
        clock: Clock,
        timeout: ReadTimeout | None = None,
    ) -> None:
        self._timeout = timeout or ReadTimeout()
        self._dcs = dcs
        self._emitter = emitter
        self._clock = clock
        self._lock = threading.Lock()
        """Lock that protects the following fields and keeps the emitted messages in
        order.
        """

        self._newest: ClusterView | None = None
        self._is_reachable = True
        self._responded_at = clock()

    @property
    def newest(self) -> ClusterView | None:
        """The newest emitted snapshot, or a later one with the same content."""
        return self._newest

    @property
    def is_reachable(self) -> bool:
        """False if a request has failed and no response has arrived since."""
        return self._is_reachable

    def accept(
        self,
        view: ClusterView,
        cause: Envelope[Command] | None = None,
        deadline: Instant | None = None,
    ) -> None:
        """Process a snapshot from the DCS.

        If it is older than the newest snapshot, read the DCS again to find out which is
        valid. Raise DCSUnavailable if that read fails.
        """
        self.record_response()
        if not self._emit_if_newer(view, cause):
            self._check_for_rollback(
                deadline or self._clock() + self._timeout.seconds, cause
            )

    def record_response(self) -> None:
        with self._lock:
            self._responded_at = self._clock()
            if not self._is_reachable:
                self._is_reachable = True
                self._emitter.emit(StoreAnswered())

    def record_failure(
        self, error: str, cause: Envelope[Command] | None = None, *, is_denied: bool
    ) -> None:
        """Emit `StoreUnreachable` if the DCS was reachable until now, or if `cause`
        needs a response.
        """
        with self._lock:
            if self._is_reachable or cause is not None:
                self._is_reachable = False
                unreachable_for = max(0.0, self._clock() - self._responded_at)
                self._emitter.emit(
                    StoreUnreachable(
                        error=error, unanswered_for=unreachable_for, is_denied=is_denied
                    ),
                    cause,
                )

    def _emit_if_newer(
        self, view: ClusterView, cause: Envelope[Command] | None
    ) -> bool:
        """Emit the snapshot and return True, or return False if it is older than the
        last one.

        An unchanged snapshot is emitted only in response to a command.
        """
        with self._lock:
            known = self._newest
            if known is not None and not view.may_follow(known):
                return False
            self._newest = view
            if cause is not None or not view.has_same_content(known):
                self._emitter.emit(ClusterObserved(view=view), cause)
            return True

    def _check_for_rollback(
        self, deadline: Instant, cause: Envelope[Command] | None
    ) -> None:
        """Determine whether an older snapshot was merely delayed or the DCS was rolled
        back.

        A quorum read that starts after the newer snapshot was emitted distinguishes the
        two cases.
        """
        known = self._newest
        assert known is not None, "there is no older view without a newer one"
        view = self._dcs.read(deadline, consistent=True)
        if self._emit_if_newer(view, cause):
            return
        with self._lock:
            before, now = known.position, view.position
            if self._newest is known and before is not None and now is not None:
                self._newest = view
                self._emitter.emit(StoreWentBack(before=before, now=now), cause)
                self._emitter.emit(ClusterObserved(view=view), cause)
            elif cause is not None and self._newest is not None:
                # Another snapshot arrived during the read. Use it as the response.
                self._emitter.emit(ClusterObserved(view=self._newest), cause)
