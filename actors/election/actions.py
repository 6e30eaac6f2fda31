"""The actions that several rules take. Each emits a command, and notes in the state that it is
pending.
"""

from collections.abc import Mapping
from types import MappingProxyType

from regnal.actors.election.probe import PROBE_TIMEOUT, probe_targets
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult
from regnal.actors.step import Fact
from regnal.messages.base import LSN, Instant, MemberName, Seconds
from regnal.messages.dcs_commands import WriteSync
from regnal.messages.frozen import replace
from regnal.messages.lease import AcquireLeader, ReleaseLeader
from regnal.messages.operations import DemoteMode, DemotePostgres
from regnal.messages.postgres import ObservePostgres
from regnal.messages.probes import ProbePeers
from regnal.messages.reasons import Reason

_NO_FACTS: Mapping[str, Fact] = MappingProxyType({})


def acquire_lease(
    state: Informed,
    now: Instant,
    facts: Mapping[str, Fact] = _NO_FACTS,
    *,
    only_if_ours: bool = False,
) -> RuleResult[Election]:
    """Request the lease, within `retry_timeout`."""
    command = AcquireLeader(
        member=state.member,
        ttl=state.settings.ttl,
        deadline=now + state.settings.retry_timeout,
        only_if_ours=only_if_ours,
    )
    lease = replace(state.lease, asking="acquire")
    return RuleResult(replace(state, lease=lease), (command,), facts)


def release_lease(
    state: Election,
    now: Instant,
    facts: Mapping[str, Fact] = _NO_FACTS,
    *,
    last_lsn: LSN | None = None,
    may_return: bool = False,
) -> RuleResult[Election]:
    """Release the lease, within `retry_timeout`.

    `last_lsn` is published in the `status` key. It is None for a member that wrote no WAL under the
    lease or has lost it. `may_return` marks it as the end of a clean shutdown.
    """
    assert state.settings is not None
    command = ReleaseLeader(
        member=state.member,
        last_lsn=last_lsn,
        may_return=may_return,
        switch_lsn=state.shutdown_switch_lsn if may_return else None,
        deadline=now + state.settings.retry_timeout,
    )
    lease = replace(state.lease, asking="release")
    return RuleResult(replace(state, lease=lease), (command,), facts)


def demote(
    state: Election,
    mode: DemoteMode,
    reason: Reason,
    facts: Mapping[str, Fact] | None = None,
    *,
    successor: MemberName | None = None,
) -> RuleResult[Election]:
    """Stop the primary. The default facts describe the lease."""
    if facts is None:
        facts = {
            "phase": state.phase,
            "leader": state.leader,
            "lease_until": state.lease.until,
            "margin": state.margin if state.settings else None,
        }
    if mode in ("immediate", "offline"):
        # No shutdown checkpoint follows, which a switchover needs.
        state = replace(state, requests=replace(state.requests, switchover=None))
    demoting = replace(
        state,
        busy="demote_postgres",
        stepping_down=state.stepping_down or mode != "graceful",
        following=replace(state.following, was_primary=True),
    )
    command = DemotePostgres(mode=mode, reason=reason, successor=successor)
    return RuleResult(demoting, (command,), facts)


def probe_members(
    state: Informed,
    facts: Mapping[str, Fact] = _NO_FACTS,
    *,
    timeout: Seconds = PROBE_TIMEOUT,
) -> RuleResult[Election]:
    """Query the other members' status, or wait if a query is pending."""
    if state.race.probing:
        return RuleResult(state)
    command = ProbePeers(targets=probe_targets(state), timeout=timeout)
    race = replace(state.race, probing=True)
    return RuleResult(replace(state, race=race), (command,), facts)


def poll_postgres(
    state: Informed, next_at: Instant, facts: Mapping[str, Fact] = _NO_FACTS
) -> RuleResult[Election]:
    """Observe the local server, and do so again no earlier than `next_at`."""
    if state.race.poll_at is not None:
        return RuleResult(state, facts=facts)
    race = replace(state.race, poll_at=next_at)
    return RuleResult(replace(state, race=race), (ObservePostgres(),), facts)


def write_claim(
    state: Informed, command: WriteSync, facts: Mapping[str, Fact]
) -> RuleResult[Election]:
    """Claim a term or give it back (`term_records.py`)."""
    race = replace(state.race, pending_claim=command.request)
    return RuleResult(replace(state, race=race), (command,), facts)
