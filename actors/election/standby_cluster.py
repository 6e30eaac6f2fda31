"""Rules for a standby cluster, whose leader follows a remote server and accepts no
writes.

`demote-cluster` turns a running cluster into a standby cluster. After
`promote-cluster`, the ordinary rules promote its leader.
"""

from regnal.actors.election.actions import demote
from regnal.actors.election.replica import compare_histories, desired_upstream
from regnal.actors.election.startup import start_following
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.upstreams import remote_upstream
from regnal.messages.base import Instant, Seconds
from regnal.messages.reasons import because

COMPARE_AFTER: Seconds = 15.0
"""Seconds without streaming after which the history is compared with the remote's
again.

The remote server may have been unreachable, or may have lost WAL that this member has
received.
"""


@logged_as("stopping writes, because the cluster is now a standby cluster")
def end_the_writes_of_a_standby_cluster(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Demote the primary when the cluster becomes a standby cluster.

    The shutdown is clean, so every streaming standby receives the last WAL record
    (P-SBY-05).
    """
    if not state.settings.is_standby_cluster or state.phase != "primary":
        return None
    if state.busy is not None or state.stepping_down or state.shutdown.asked:
        return None
    if state.paused:
        return None
    facts = {"position": state.position}
    return demote(state, "graceful", because("STANDBY_CLUSTER"), facts)


@logged_as("starting PostgreSQL as the standby leader")
def start_the_standby_leader(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Start the stopped PostgreSQL of a standby cluster's leader, keeping the lease.

    If the start fails, a later rule releases the lease (SBY-07).
    """
    if not state.settings.is_standby_cluster:
        return None
    if not state.lease_is_safe(now) or state.lease.asking in ("release", "hand_over"):
        return None
    if state.lease.given_up or state.lease.handed_to is not None:
        return None
    if state.requests.switchover is not None or state.failed.intent == "follow_leader":
        return None
    return start_following(state, because("POSTGRES_NOT_RUNNING"))


@logged_as(
    "comparing timeline histories with the remote server, because this standby does not stream"
)
def compare_histories_with_the_remote(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """In a standby cluster, check for divergence if the standby does not stream.

    After a failover, the remote cluster may lack WAL that this member has received
    (SBY-10).
    """
    if not state.settings.is_standby_cluster or state.phase != "standby":
        return None
    if state.busy is not None or now < state.failed.retry_at:
        return None
    if (
        state.postgres.replication_state == "streaming"
        or not state.postgres.is_accepting
    ):
        return None
    ended_at = state.race.suspicious_since or state.following.told_at
    if state.observed_at < max(ended_at, state.following.told_at) + COMPARE_AFTER:
        return None
    desired = desired_upstream(state)
    if desired is None or remote_upstream(state.settings) is None:
        return None
    return RuleResult(
        *compare_histories(
            state, desired, because("NOT_STREAMING", host=desired.host), now
        ),
        facts={"upstream": desired, "timeline": state.postgres.timeline},
    )
