"""Rules that read the DCS directly where a decision must not rely on a delayed watch.

For example, an administrator may have stopped PostgreSQL during a pause that the watch
has not reported yet.
"""

from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.messages.base import Instant, Seconds
from regnal.messages.dcs_commands import ReadCluster
from regnal.messages.frozen import replace

READ_TIMEOUT: Seconds = 2.0
"""Timeout for reading the DCS and applying its configuration.

This normally takes milliseconds. An unreachable DCS must not keep PostgreSQL down.
"""


@logged_as("reading the DCS before restarting PostgreSQL")
def read_the_store_before_a_start(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Reread the DCS before restarting a PostgreSQL that exited unexpectedly.

    The configuration may have changed; in particular, the cluster may be paused.
    """
    if not state.reading.is_due or not _may_be_started(state):
        return None
    return _read_dcs(state, now)


@logged_as("waiting for the DCS before starting postgres")
def wait_for_the_store_before_a_start(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay the start until that DCS read has finished and its configuration is in
    effect.
    """
    deadline = state.reading.answer_by
    if deadline is None or now >= deadline or not _may_be_started(state):
        return None
    return None if _is_up_to_date(state) else RuleResult(state)


def read_dcs_since(
    state: Informed, instant: Instant, now: Instant
) -> RuleResult[Election] | None:
    """Read the DCS or wait for the response; return None once a read since `instant` is
    done.
    """
    deadline = state.reading.answer_by
    if deadline is None or deadline < instant + READ_TIMEOUT:
        return _read_dcs(state, now)
    if state.reading.is_answered:
        return None
    if now < deadline:
        return RuleResult(state)
    # A slow DCS would never respond within the short timeout.
    return _read_dcs(state, now, max(READ_TIMEOUT, state.settings.retry_timeout))


def _read_dcs(
    state: Informed, now: Instant, timeout: Seconds = READ_TIMEOUT
) -> RuleResult[Election]:
    deadline = now + timeout
    reading = replace(
        state.reading, is_due=False, answer_by=deadline, is_answered=False
    )
    return RuleResult(
        replace(state, reading=reading), emitted=(ReadCluster(deadline=deadline),)
    )


def _may_be_started(state: Informed) -> bool:
    return state.phase == "stopped" and state.busy is None


def _is_up_to_date(state: Informed) -> bool:
    if state.store_lost_at is not None:
        return True  # no newer configuration can be obtained
    stored = state.cluster.config
    effective = state.reading.dynamic
    return state.reading.is_answered and (
        None in (stored, effective) or stored == effective
    )
