"""Keep the cluster key in the keyring equal to the one in the DCS.

The DCS is authoritative. If it has no key, in a new cluster or after it was wiped,
every member proposes the key that it holds and the first proposal wins. Cluster views
are journaled, so they carry only a fingerprint. The key itself is fetched here when the
fingerprint changes.
"""

import logging
import threading

from regnal.bridges.dcs.interface import DCS, DCSUnavailable, KeySharingDCS
from regnal.bridges.dcs.keys import CLUSTER_KEY, fingerprint
from regnal.bridges.heartbeat.keyring import KEY_BYTES, Keyring
from regnal.bridges.interface import Clock
from regnal.messages.base import Command, Seconds
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope, PartName

logger = logging.getLogger(__name__)

REQUEST_TIMEOUT: Seconds = 3.0
RETRY_AFTER: Seconds = 1.0


class KeySharing:
    """A bridge that reads or creates the secret that signs heartbeats (the DCS key
    `cluster_key`). It has its own thread, so that it never delays other DCS writes.
    """

    name: PartName = "cluster_key"
    performs: tuple[type[Command], ...] = ()

    def __init__(
        self, keyring: Keyring, dcs: DCS, clock: Clock, *, is_needed: bool
    ) -> None:
        """`is_needed` is True if early takeover is configured. Otherwise the DCS is not
        accessed.
        """
        self._keyring = keyring
        self._dcs = dcs
        self._clock = clock
        self._is_needed = is_needed
        self._view: ClusterView | None = None
        self._fetched_fingerprint: str | None = None
        """Fingerprint of the stored value that was fetched last, whether valid or not."""

        self._has_warned = False
        self._changed = threading.Event()
        self._stopping = False
        self._thread = threading.Thread(
            target=self._run, name="cluster-key", daemon=True
        )

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        """Signal the thread to stop without waiting for it. A request in progress ends
        when the DCS client is closed.
        """
        self._stopping = True
        self._changed.set()

    def perform(self, envelope: Envelope[Command]) -> None:
        raise TypeError(f"{self.name} performs no commands")

    def reconfigure(self, *, is_needed: bool) -> None:
        self._is_needed = is_needed
        self._changed.set()

    def observe(self, view: ClusterView) -> None:
        """Record the newest DCS snapshot, which has the fingerprint of the cluster key.
        This does not block.
        """
        self._view = view
        if self._is_due():
            self._changed.set()

    def _is_due(self) -> bool:
        view = self._view
        if view is None or not self._is_needed:
            return False
        stored = view.cluster_key_fingerprint
        return stored is None or stored != self._fetched_fingerprint

    def _run(self) -> None:
        dcs = self._dcs
        while isinstance(dcs, KeySharingDCS) and not self._stopping:
            self._changed.clear()
            if not self._is_due():
                self._changed.wait()
                continue
            try:
                self._share(dcs)
            except DCSUnavailable as error:
                self._report(str(error))
            except Exception as error:  # noqa: BLE001 - a traceback might quote the key
                self._report(type(error).__name__)
            self._changed.wait(RETRY_AFTER)

    def _share(self, dcs: KeySharingDCS) -> None:
        """Propose the local key, and adopt the key that the DCS returns. Raises
        DCSUnavailable.
        """
        proposed = self._keyring.cluster_key.hex()
        stored = dcs.share_cluster_key(proposed, self._clock() + REQUEST_TIMEOUT)
        if stored is None:
            return
        self._fetched_fingerprint = fingerprint(stored)
        try:
            key = bytes.fromhex(stored)
        except ValueError:
            key = b""
        if len(key) == KEY_BYTES:
            self._keyring.adopt(key)
            self._has_warned = False
        else:
            self._report(
                f"it is not {KEY_BYTES * 2} hexadecimal digits; delete it, and the "
                "members create it again"
            )

    def _report(self, failure: str) -> None:
        """Log one warning until the next success."""
        if not self._has_warned and not self._stopping:
            logger.warning(
                "Could not get the DCS key %s, so early takeover may be unavailable: %s.",
                CLUSTER_KEY,
                failure,
            )
        self._has_warned = True
