"""A Raft node whose disk is of no use gives up its vote: what is not on the disk must not be
promised.  It goes on as ctl takes part, and the others decide."""

from concurrent.futures import Future

from pysyncobj import SyncObj

from regnal.bridges.dcs.raft.disk import (
    Disk,
    DiskFailed,
    DiskHangs,
    has_room,
    remove_halves,
)
from regnal.bridges.dcs.raft.settings import RaftSettings
from regnal.messages.base import Instant, Seconds

LOOK_FOR_ROOM: Seconds = 5.0
"""Between looks whether files can be written again."""


def others_can_decide(raft: SyncObj) -> bool:
    """Without this node.  If they cannot, nothing is won by not waiting for its disk."""
    connected = sum(map(raft.isNodeConnected, raft.otherNodes))
    return bool(2 * connected > len(raft.otherNodes) + 1)


class Abstention:
    """From the failure of the disk until it can be written again."""

    def __init__(
        self, settings: RaftSettings, disk: Disk, failure: DiskFailed, now: Instant
    ) -> None:
        self._folder = settings.data_dir
        self._disk = disk
        self._due_at = now + LOOK_FOR_ROOM
        disk.begin(lambda: remove_halves(self._folder, str(settings.self_addr)))
        self._look = self._looking() if isinstance(failure, DiskHangs) else None

    def is_over(self, now: Instant, *, in_contact: bool) -> bool:
        """A disk that was slow is given a rest, unless the others need this node: all disks
        may have stood still at once."""
        if self._look is None and now >= self._due_at:
            self._look = self._looking()
        if self._look is None or not self._look.done():
            return False
        if self._look.result():
            return now >= self._due_at or not in_contact
        self._look, self._due_at = None, now + LOOK_FOR_ROOM
        return False

    def _looking(self) -> Future[bool]:
        return self._disk.begin(lambda: has_room(self._folder))
