"""The keys of the cluster as the watch and every read of API v2 tell them.

A key with a time to live gets a new index each time that it is prolonged.  That is no
change for anybody, so such a key keeps the revision with which it was first seen.
"""

import threading
from collections.abc import Mapping
from dataclasses import replace
from types import MappingProxyType

from regnal.bridges.dcs.etcd2.protocol import Change, Node, Tree
from regnal.bridges.dcs.keys import Shown, StoredKey
from regnal.messages.base import Instant, Seconds
from regnal.messages.cluster import StorePosition
from regnal.messages.frozen import frozen

LATE: Seconds = 1.0
"""A watch that has not told a change so long after it was read is not alive."""


@frozen
class Seen:
    """A key, and since when it is as it is."""

    node: Node
    revision: int
    session: int
    """Who put it there: another number once a new holder has made it its own."""

    is_handed_over: bool = False
    """It was given to another name, which has not touched it yet."""

    def stored(self) -> StoredKey:
        session = str(self.session) if self.node.expires else None
        return StoredKey(self.node.value, self.revision, session)


def seen_again(before: Seen | None, node: Node) -> Seen:
    if before is None or before.node.created != node.created or not node.expires:
        return Seen(node, node.modified, node.created)
    if before.node.value != node.value:
        return Seen(node, node.modified, before.session, is_handed_over=True)
    if before.is_handed_over and before.revision != node.modified:
        return Seen(node, node.modified, node.modified)
    return replace(before, node=node)


class Etcd2Cache:
    """Fed by the watch and by whoever reads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._seen: Mapping[str, Seen] = {}
        self._index = 0
        """All changes up to here are known."""

        self._untold_since: Instant | None = None
        """A read showed what the watch has not told; None: there is no such thing."""

        self.shown = Shown(MappingProxyType({}), StorePosition(revision=0))
        """Never changed in place."""

    def take(self, tree: Tree, now: Instant) -> Shown:
        """All keys were read at one index of the store: as they are to be shown."""
        with self._lock:
            seen = {
                node.path: seen_again(self._seen.get(node.path), node)
                for node in tree.nodes
            }
            position = StorePosition(revision=tree.store_index, store=tree.store)
            shown = Shown(_stored(seen), position)
            if tree.store_index >= self._index:
                if shown.keys != self.shown.keys and self._untold_since is None:
                    self._untold_since = now
                self._seen, self._index, self.shown = seen, tree.store_index, shown
            return shown

    def apply(self, change: Change) -> None:
        """The watch tells a change."""
        with self._lock:
            self._untold_since = None
            if change.modified <= self._index:
                return
            below = f"{change.path}/"
            seen = {
                path: each
                for path, each in self._seen.items()
                if path != change.path and not path.startswith(below)
            }
            if change.node is not None:
                known = self._seen.get(change.path)
                seen[change.path] = seen_again(known, change.node)
            self._seen, self._index = seen, change.modified
            position = self.shown.position.model_copy(update={"revision": self._index})
            self.shown = Shown(_stored(seen), position)

    def begin_anew(self) -> None:
        """What was known may be of an etcd that was set up anew, and counts from 1."""
        with self._lock:
            self._index = 0

    def owe_nothing(self) -> None:
        """The watch has begun after what was read."""
        with self._lock:
            self._untold_since = None

    def is_late(self, now: Instant) -> bool:
        with self._lock:
            return self._untold_since is not None and now > self._untold_since + LATE


def _stored(seen: Mapping[str, Seen]) -> Mapping[str, StoredKey]:
    return MappingProxyType({path: each.stored() for path, each in seen.items()})
