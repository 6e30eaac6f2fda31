"""Key operations and small transactions in etcd, each of which takes one request."""

from collections.abc import Sequence
from typing import NamedTuple

from regnal.bridges.dcs.etcd3.cache import WatchCache
from regnal.bridges.dcs.etcd3.client import Etcd3Client, Etcd3Response
from regnal.bridges.dcs.etcd3.protocol import (
    Json,
    KeyValue,
    if_revision,
    key_range,
    op_delete,
    op_put,
    op_range,
    parse_key_values,
    parse_transaction_key_values,
    prefix_range,
    transaction,
)
from regnal.bridges.dcs.interface import KeyResult
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant
from regnal.messages.cluster import Revision


class TransactionResult(NamedTuple):
    """The result of a transaction on one key."""

    is_applied: bool
    found: KeyValue | None
    """The key as the transaction read it, or None if it is missing or was not read."""

    response: Etcd3Response


class Etcd3Keys:
    """Key operations that also register with the cache the changes that the watch must
    deliver.

    They raise the same exceptions as `Etcd3Client.call`.
    """

    def __init__(self, client: Etcd3Client, cache: WatchCache, clock: Clock) -> None:
        self._client = client
        self._cache = cache
        self._clock = clock

    def delete_prefix(self, prefix: str, deadline: Instant) -> None:
        self._client.call("/kv/deleterange", prefix_range(prefix), deadline)

    def read(
        self, path: str, deadline: Instant
    ) -> tuple[KeyValue | None, Etcd3Response]:
        response = self._client.call("/kv/range", key_range(path), deadline)
        self._cache.confirm(response.header.revision, response.asked_at)
        return next(iter(parse_key_values(response.body)), None), response

    def transact(
        self,
        compare: Sequence[Json],
        success: Sequence[Json],
        path: str,
        deadline: Instant,
    ) -> TransactionResult:
        """Execute `success` if all comparisons hold; otherwise read `path`."""
        request = transaction(compare, success, [op_range(path)])
        response = self._client.call("/kv/txn", request, deadline)
        is_applied = response.body.get("succeeded") is True
        found = next(iter(parse_transaction_key_values(response.body)), None)
        if not is_applied and found is not None:
            # The comparison used stale data, so the watch must deliver this change.
            self._expect(found.mod_revision)
        elif is_applied and any("request_range" not in each for each in success):
            self._expect(response.header.revision)
        return TransactionResult(is_applied, found, response)

    def put_if(
        self, compare: Sequence[Json], path: str, value: str, deadline: Instant
    ) -> KeyResult:
        """Write the key if all comparisons hold.

        Also succeed if the key already has this value, which an earlier attempt may
        have written.
        """
        outcome = self.transact(compare, [op_put(path, value)], path, deadline)
        if outcome.is_applied:
            return KeyResult(True, outcome.response.header.revision)
        found = outcome.found
        has_value = found is not None and found.value == value
        return KeyResult(has_value, found and found.mod_revision)

    def put_all(self, changes: Sequence[Json], deadline: Instant) -> KeyResult:
        response = self._client.call("/kv/txn", transaction([], changes), deadline)
        self._expect(response.header.revision)
        return KeyResult(True, response.header.revision)

    def delete_if(
        self, compare: Sequence[Json], path: str, deadline: Instant
    ) -> KeyResult:
        outcome = self.transact(compare, [op_delete(path)], path, deadline)
        return KeyResult(outcome.is_applied or outcome.found is None)

    def _expect(self, revision: int) -> None:
        self._cache.expect(revision, self._clock())


def revision_comparisons(path: str, revision: Revision | None) -> list[Json]:
    """Return the comparison that the key has `revision`, or no comparison if it is
    None.

    A revision from another backend never matches.
    """
    if revision is None:
        return []
    number = int(revision) if str(revision).isdecimal() else -1
    return [if_revision(path, number)]
