"""Plan a safe order of changes to the `sync` key and synchronous_standby_names.

In this package, "the key" is `sync`, and "the value" is synchronous_standby_names.

The invariant. Let the key list the voters K with quorum q, and let PostgreSQL wait for
n of the standbys V. A commit is acknowledged when n members of V have it. A member is
promoted when it has at least the WAL of q other members of K; with q = 0 (priority
mode), any member of K may be promoted. No acknowledged commit is lost if every q + 1
members of K overlap with every n members of V:

    K is empty, or  |K union V| <= q + n                (P-QUORUM-02)

In priority mode, this means that K is a subset of V and all of V must acknowledge.
While the value is the placeholder, no commit is acknowledged, so any K is safe.

The invariant holds at all times for the actual contents of the DCS and PostgreSQL. One
of the two is changed only if the invariant holds for every content that the other may
have. A write with an unknown result counts as both done and not done (`may_write_key`,
`may_set_value`).

Commits that were acknowledged before V took effect need a second condition. They are
only known to be on standbys that have flushed up to the LSN at which V took effect
(P-SYNC-05). A new key must therefore list at most q members that have not, or be no
weaker than the old key: any member that wins under it would also have won before.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field, replace

from regnal.messages.frozen import frozen
from regnal.messages.synchronous_standby_names import (
    BLOCK_COMMITS,
    NO_STANDBYS,
    StandbyNames,
    standby_names,
)


@frozen
class Voters:
    """The standbys that the `sync` key lists as voters and candidates, with its quorum."""

    names: tuple[str, ...] = ()
    """Standby names, lowercased and sorted."""

    quorum: int = 0


NO_VOTERS = Voters()
"""A key that lists no standby, so that only the leader itself is eligible."""


@frozen
class SyncSituation:
    """The possible and desired contents of the `sync` key and
    synchronous_standby_names.
    """

    keys: tuple[Voters | None, ...]
    """Every content that the key may have, the last known first. None restricts no
    member.
    """

    values: tuple[StandbyNames | None, ...]
    """Every value that PostgreSQL may be using, the last known first. None means
    unknown.
    """

    desired: tuple[str, ...]
    """Names of the desired synchronous standbys, lowercased and sorted."""

    count: int
    """Number of the `desired` standbys that must acknowledge a commit."""

    by_quorum: bool
    single: bool
    """True if PostgreSQL is too old to wait for more than one standby (P-SYNC-16)."""

    strict: bool
    """True if commits must block when no standby is available."""

    streaming: tuple[str, ...]
    caught_up: tuple[str, ...]
    """Standbys that have flushed up to the LSN at which the value took effect."""

    reported: tuple[str, ...]
    """Standbys that pg_stat_replication shows as synchronous."""

    foreign_senders: Mapping[str, int] = field(default_factory=dict)
    """Number of other connections that use each standby's name.

    PostgreSQL counts their confirmations too (SYNC-17).
    """

    @property
    def key(self) -> Voters | None:
        return self.keys[0]

    @property
    def value(self) -> StandbyNames | None:
        return self.values[0]

    def effective_value(self, value: StandbyNames | None) -> StandbyNames | None:
        """Return `value` with its count reduced to the real standbys that must have
        each commit.
        """
        if value is None:
            return None
        others = sum(self.foreign_senders.get(name, 0) for name in value.names)
        return replace(value, count=max(0, value.count - others)) if others else value

    @property
    def target(self) -> StandbyNames:
        """Return the value that the plan is to reach."""
        if not self.desired:
            return BLOCK_COMMITS if self.strict else NO_STANDBYS
        return standby_names(self.desired, self.count, by_quorum=self.by_quorum)


@frozen
class WriteKey:
    voters: Voters
    rule_name: str


@frozen
class SetValue:
    value: StandbyNames
    rule_name: str


SyncChange = WriteKey | SetValue


def is_safe(value: StandbyNames | None, key: Voters | None) -> bool:
    """Return True if `value` and `key` satisfy the invariant in the module docstring."""
    if key is None:
        return False
    if not key.names or value == BLOCK_COMMITS:
        return True
    if value is None or value.everybody:
        return False
    union = len(_sorted_union(key.names, value.names))
    return union <= key.quorum + value.count


def may_set_value(situation: SyncSituation, value: StandbyNames) -> bool:
    effective_value = situation.effective_value(value)
    return all(is_safe(effective_value, key) for key in situation.keys)


def may_write_key(situation: SyncSituation, new: Voters) -> bool:
    if not new.names or new == situation.key:
        return True
    if not all(
        is_safe(situation.effective_value(value), new) for value in situation.values
    ):
        return False
    return _is_proven(situation, new) or all(
        _is_no_weaker(new, old) for old in situation.keys
    )


def next_change(situation: SyncSituation) -> SyncChange | None:
    """Return the first proposed change that is safe and not already in effect, or None."""
    for change in _proposals(situation):
        if not _is_in_effect(situation, change) and _is_allowed(situation, change):
            return change
    return None


def _is_allowed(situation: SyncSituation, change: SyncChange) -> bool:
    match change:
        case WriteKey(voters=voters):
            return may_write_key(situation, voters)
        case SetValue(value=value):
            return may_set_value(situation, value)


def _is_in_effect(situation: SyncSituation, change: SyncChange) -> bool:
    """Return True if the change is certainly in effect. An uncertain one is made again."""
    match change:
        case WriteKey(voters=voters):
            return situation.keys == (voters,)
        case SetValue(value=value):
            current = situation.value
            if current is None or len(situation.values) > 1:
                return False
            # Setting the value again terminates other connections that use its names.
            is_shared = any(name in situation.foreign_senders for name in value.names)
            return value.is_equivalent(current) and not is_shared


def _proposals(situation: SyncSituation) -> Iterator[SyncChange]:
    key, value = situation.key, situation.value
    if key is None:
        yield WriteKey(NO_VOTERS, "claim_the_sync_key")
        return
    effective_value = situation.effective_value(value)
    if not is_safe(effective_value, key):
        yield from _corrections(key, effective_value)
        return
    if situation.desired and effective_value == BLOCK_COMMITS:
        yield from _changes_from_held_commits(situation)
    if situation.by_quorum or key.quorum > 0:
        yield from _quorum_mode_changes(situation, key)
    else:
        yield from _priority_mode_changes(situation, key)
    # If an uncertain earlier write blocks all progress, rewrite the known content.
    # Success removes the uncertainty without changing anything.
    yield WriteKey(key, "settle_the_sync_key")
    if value is not None:
        yield SetValue(value, "settle_the_standby_names")


def _corrections(key: Voters, value: StandbyNames | None) -> Iterator[SyncChange]:
    """Propose keys that restore the invariant after an external change (P-SYNC-08)."""
    rule_name = "correct_the_sync_key"
    if value is not None and not value.everybody and value.count:
        if key.quorum > 0:
            union = len(_sorted_union(key.names, value.names))
            yield WriteKey(Voters(key.names, union - value.count), rule_name)
        elif value.needs_all:
            both = tuple(name for name in key.names if name in value.names)
            yield WriteKey(Voters(both), rule_name)
    yield WriteKey(NO_VOTERS, rule_name)


def _changes_from_held_commits(situation: SyncSituation) -> Iterator[SyncChange]:
    """Write the key first if possible, so that every acknowledged commit has a successor."""
    target = situation.target
    voters = Voters(target.names, len(target.names) - target.count)
    if is_safe(situation.effective_value(target), voters):
        yield WriteKey(voters, "publish_synchronous_standbys")
    else:
        # Another connection uses a standby's name. Setting the value terminates that
        # connection, but is safe only while the key lists no standby.
        yield WriteKey(NO_VOTERS, "correct_the_sync_key")
    yield SetValue(target, "choose_synchronous_standbys")


def _priority_mode_changes(
    situation: SyncSituation, key: Voters
) -> Iterator[SyncChange]:
    """Propose the changes for priority mode.

    A standby is added to PostgreSQL before the key, and removed from the key before
    PostgreSQL (SYNC-02).
    """
    streaming = tuple(name for name in key.names if name in situation.streaming)
    if streaming != key.names:
        yield WriteKey(Voters(streaming), "withdraw_lost_standbys")
    value = situation.value
    ready = tuple(
        name
        for name in situation.desired
        if name in key.names or _is_synchronous(situation, name)
    )
    if len(ready) < len(situation.desired):
        # A healthy standby is removed only once its replacement is in the key.
        ready = _sorted_union(ready, streaming)
    yield WriteKey(Voters(ready), "publish_synchronous_standbys")
    names = _sorted_union(situation.desired, key.names)
    if situation.single and len(names) > 1:
        yield WriteKey(NO_VOTERS, "withdraw_replaced_standby")
    elif names:
        yield SetValue(standby_names(names, len(names)), "choose_synchronous_standbys")
    elif value is not None:
        yield SetValue(situation.target, "choose_synchronous_standbys")


def _is_synchronous(situation: SyncSituation, name: str) -> bool:
    value = situation.effective_value(situation.value)
    return (
        value is not None
        and value.needs_all
        and name in value.names
        and name in situation.caught_up
        and name in situation.reported
    )


def _quorum_mode_changes(situation: SyncSituation, key: Voters) -> Iterator[SyncChange]:
    """Propose the changes for quorum mode (P-QUORUM-02).

    At most three are needed, because the first can always be a key that is safe under
    both the old and the new value.
    """
    target = situation.target
    voters = situation.desired
    new_key = Voters(voters, len(voters) - target.count if voters else 0)
    yield WriteKey(new_key, "publish_voters")
    yield SetValue(target, "choose_synchronous_standbys")
    value = situation.effective_value(situation.value)
    if value is None or value.everybody or target.everybody:
        return
    if value == BLOCK_COMMITS:
        return  # The placeholder must not become a voter.
    union = _sorted_union(key.names, value.names, voters)
    if may_set_value(situation, target):
        return
    yield WriteKey(
        Voters(union, len(union) - min(value.count, target.count)),
        "ask_for_more_votes",
    )


def _is_proven(situation: SyncSituation, new: Voters) -> bool:
    """Return True if all but `quorum` of the new voters have every acknowledged commit."""
    key = situation.key
    # With q = 0, the current key guarantees that for each of its members.
    proven = key.names if key is not None and key.quorum == 0 else ()
    have = [n for n in new.names if n in proven or n in situation.caught_up]
    return len(have) >= len(new.names) - new.quorum


def _is_no_weaker(new: Voters, old: Voters | None) -> bool:
    """Return True if every winner under the new key would also have won under the old
    one.
    """
    if old is None:
        return False
    added = sum(1 for name in new.names if name not in old.names)
    return new.quorum - added >= old.quorum


def _sorted_union(*groups: tuple[str, ...]) -> tuple[str, ...]:
    """Return the sorted union of the groups."""
    return tuple(sorted(dict.fromkeys(name for group in groups for name in group)))
