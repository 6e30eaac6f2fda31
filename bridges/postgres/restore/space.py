"""Estimate how much space a restore of the whole cluster needs on each volume."""

import os
import shutil
from pathlib import Path
from typing import NamedTuple

from regnal.bridges.postgres.restore.progress import size_of
from regnal.bridges.postgres.restore.side_instance import SideInstance
from regnal.messages.base import Bytes


class VolumeNeed(NamedTuple):
    directory: Path
    needed: Bytes
    free: Bytes
    """The free space, including that of earlier restored data, which are replaced."""

    reserve: Bytes
    """The space that must remain free while the cluster is running."""

    wal: Bytes = 0
    """The part of `needed` that is for the copy of the cluster's unarchived WAL."""

    @property
    def wal_note(self) -> str:
        return f" ({self.wal >> 20} MB of that for unarchived WAL)" if self.wal else ""


def volume_needs(
    instance: SideInstance, size: Bytes, wal: Bytes, *, is_distributed: bool
) -> list[VolumeNeed]:
    """Divide a backup of `size` bytes among the volumes in the proportions of the live data.

    If `size` is 0, the size of the live data is assumed. Unless the backup `is_distributed`
    as it is fetched, all of it goes to the restore's directory first. So do `wal` bytes of
    unarchived WAL. Raises OSError.
    """
    (_, main), *tablespaces = instance.live.sizes().items()
    total = main + sum(share for _, share in tablespaces)
    size = size or total
    shares = [(path, size * share // max(total, 1)) for path, share in tablespaces]
    elsewhere = sum(share for _, share in shares) if is_distributed else 0
    home = next(one for one in instance.folder.parents if os.path.lexists(one))
    needs: dict[int, VolumeNeed] = {}
    for path, share in ((home, size - elsewhere + wal), *shares):
        device = path.stat().st_dev
        if device not in needs:
            earlier = (
                one
                for one in instance.directories
                if os.path.lexists(one) and one.stat().st_dev == device
            )
            free = shutil.disk_usage(path).free + size_of(earlier)
            needs[device] = VolumeNeed(
                path, share, free, instance.live.reserve_on(path)
            )
        elif is_distributed:
            needs[device] = needs[device]._replace(needed=needs[device].needed + share)
    first, *others = needs.values()
    return [first._replace(wal=wal), *others]
