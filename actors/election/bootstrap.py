"""Rules that bootstrap a new cluster or clone a new member."""

import json
from collections.abc import Iterator

from regnal.actors.election.actions import acquire_lease
from regnal.actors.election.race import REEVALUATION_INTERVAL, stay_out
from regnal.actors.election.state import Election, Informed
from regnal.actors.rule_list import RuleResult, logged_as
from regnal.actors.shared.bootstrap_end import BOOTSTRAP_END_KEY, parse_bootstrap_end
from regnal.actors.shared.upstreams import (
    is_copy_unfit_for_sync,
    remote_upstream,
    upstream_to_follow,
)
from regnal.messages.base import Command, Instant
from regnal.messages.daemon import ExitDaemon
from regnal.messages.dcs_commands import (
    CancelInitialize,
    ConfirmInitialize,
    TakeInitialize,
    WriteConfig,
)
from regnal.messages.frozen import replace
from regnal.messages.operations import (
    BootstrapCluster,
    CloneMember,
)
from regnal.messages.reasons import because
from regnal.messages.settings import ApplyDynamicConfiguration, Settings


def is_creating_cluster(state: Informed) -> bool:
    """Return True if the DCS has no cluster, or this member has not finished creating it."""
    creation = state.creation
    is_unfinished = creation.initialize != "no" or creation.unrecorded_end is not None
    return state.cluster.initialize is None or is_unfinished


@logged_as("trying to bootstrap a new cluster")
def create_the_initialize_key(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Try to create the `initialize` key of a new cluster.

    The member that creates the key bootstraps the cluster (BOOT-01).
    """
    settings, cluster = state.settings, state.cluster
    if state.creation.initialize != "no":
        return None
    if cluster.initialize is not None or cluster.leader is not None:
        return None
    if state.phase != "absent" or not state.data_is_missing:
        return None
    if not settings.may_bootstrap or not settings.tags.may_lead:
        return None
    if now < state.failed.retry_at or state.busy is not None:
        return None
    return RuleResult(
        replace(state, creation=replace(state.creation, initialize="asked")),
        emitted=(TakeInitialize(deadline=now + settings.retry_timeout),),
    )


@logged_as("trying to bootstrap a new cluster")
def bootstrap_the_cluster(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Create the database cluster once this member owns the `initialize` key."""
    if (
        state.creation.initialize != "ours"
        or state.busy is not None
        or state.phase != "absent"
    ):
        return None
    settings = state.settings
    if settings.is_standby_cluster:
        remote = remote_upstream(settings)
        return RuleResult(
            replace(
                state,
                busy="clone_member",
                creation=replace(state.creation, initialize="created"),
                following=replace(state.following, upstream=remote),
            ),
            emitted=(
                CloneMember(
                    source=remote, upstream=remote, reason=because("BOOTSTRAP")
                ),
            ),
        )
    return RuleResult(
        replace(state, busy="bootstrap_cluster"),
        emitted=(BootstrapCluster(reason=because("BOOTSTRAP")),),
    )


@logged_as("removing the initialize key, because the bootstrap failed")
def give_the_failed_bootstrap_up(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Remove the `initialize` key after a failed bootstrap, so that another member can
    try (BOOT-19).
    """
    intent_by_step = {"ours": "bootstrap_cluster", "created": "clone_member"}
    intent = intent_by_step.get(state.creation.initialize)
    if intent is None or state.failed.intent != intent or state.busy is not None:
        return None
    reason = state.failed.reason
    if intent == "clone_member" and reason and reason.code == "START_TIMEOUT":
        return None  # the clone is complete and only slow to start (P-SBY-04)
    return RuleResult(
        replace(state, creation=replace(state.creation, initialize="given_up")),
        emitted=(CancelInitialize(deadline=now + state.settings.retry_timeout),),
        facts={"reason": state.failed.reason},
    )


@logged_as("the bootstrap of the standby cluster failed; any member may retry it")
def try_the_first_clone_again(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Let any member retry the failed bootstrap of a standby cluster.

    The remote server may have been temporarily unreachable.
    """
    if state.creation.initialize != "failed":
        return None
    if not state.settings.is_standby_cluster:
        return None
    return RuleResult(
        replace(
            state,
            creation=replace(state.creation, initialize="no"),
            failed=replace(state.failed, intent=None),
        ),
        facts={"reason": state.failed.reason},
    )


@logged_as("exiting, because the bootstrap failed")
def end_after_a_failed_bootstrap(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Exit the daemon with status 1 after a failed bootstrap.

    The bootstrap would fail again until an administrator fixes the cause.
    """
    match state.creation.initialize:
        case "given_up":
            return RuleResult(state)
        case "failed":
            message = f"could not bootstrap the cluster: {state.failed.reason}"
            return RuleResult(
                state,
                emitted=(ExitDaemon(status=1, message=message),),
                facts={"reason": state.failed.reason},
            )
        case _:
            return None


@logged_as("recording where the bootstrap from a backup has ended")
def record_the_end_of_the_bootstrap(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Write the record that protects the members with later commits, before they can follow.

    The new cluster is published only afterward, unless the configuration that the DCS has lost
    must be restored first.
    """
    creation, cluster, settings = state.creation, state.cluster, state.settings
    if creation.unrecorded_end is None:
        return None
    if parse_bootstrap_end(cluster) == creation.unrecorded_end:
        return RuleResult(
            replace(state, creation=replace(creation, unrecorded_end=None))
        )
    if cluster.config is None and creation.seen_initialized:
        return None
    if now < creation.record_at:
        return RuleResult(state) if creation.initialize == "created" else None
    try:
        document = {
            **json.loads(cluster.config or settings.new_cluster_config),
            BOOTSTRAP_END_KEY: creation.unrecorded_end.model_dump(mode="json"),
        }
    except ValueError, TypeError, RecursionError:
        return None
    command = WriteConfig(
        document=json.dumps(document, separators=(",", ":")),
        if_revision="absent" if cluster.config is None else cluster.config_revision,
        deadline=now + settings.retry_timeout,
    )
    creation = replace(creation, record_at=now + settings.retry_timeout)
    return RuleResult(replace(state, creation=creation), emitted=(command,))


@logged_as("initialized a new cluster")
def confirm_the_new_cluster(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Publish a new cluster's system identifier and configuration, and acquire the
    lease.
    """
    if state.creation.initialize != "created" or state.lease.asking:
        return None
    identifier = state.creation.new_identifier or state.postgres.system_identifier
    if identifier is None or state.busy is not None or not state.is_running:
        return None
    deadline = now + state.settings.retry_timeout
    creation = replace(state.creation, initialize="confirming")
    facts = {"system_identifier": identifier}
    return acquire_lease(replace(state, creation=creation), now, facts).preceded_by(
        ConfirmInitialize(system_identifier=identifier, deadline=deadline),
        *_first_configuration(state, deadline),
    )


def _first_configuration(state: Informed, deadline: Instant) -> Iterator[Command]:
    if state.creation.seen_initialized:
        # The DCS was wiped, and the DCS watcher restores the last known configuration
        # (CFG-17).
        return
    document = state.settings.new_cluster_config
    yield WriteConfig(document=document, if_revision="absent", deadline=deadline)
    if state.cluster.config is None and state.settings.new_cluster_mode is not None:
        # This saves a copy. Without one, a leader whose write has failed would treat the
        # cluster as an existing one, and write a configuration without the mode.
        yield ApplyDynamicConfiguration(document=document)


@logged_as("initializing the cluster from the existing data directory")
def take_over_an_existing_primary(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Initialize the cluster from an existing primary's data if the DCS has no cluster.

    A standby cluster can also be initialized from a standby's data (BOOT-25, SBY-05).
    """
    settings, cluster, postgres = state.settings, state.cluster, state.postgres
    if cluster.initialize is not None or cluster.leader is not None:
        return None
    if state.creation.initialize != "no" or state.busy is not None:
        return None
    if now < state.failed.retry_at:
        return None
    phases = {"primary", state.leader_phase}
    if state.phase in phases and postgres.system_identifier:
        return RuleResult(
            replace(state, creation=replace(state.creation, initialize="asked")),
            emitted=(
                TakeInitialize(
                    system_identifier=postgres.system_identifier,
                    deadline=now + settings.retry_timeout,
                ),
            ),
        )
    is_suitable = state.control is not None and (
        state.is_standby_cluster or not state.control.was_standby
    )
    if state.phase == "stopped" and is_suitable and settings.tags.may_lead:
        assert state.control is not None
        return RuleResult(
            replace(state, creation=replace(state.creation, initialize="asked")),
            emitted=(
                TakeInitialize(
                    system_identifier=state.control.system_identifier,
                    deadline=now + settings.retry_timeout,
                ),
            ),
        )
    return None


@logged_as("initializing the cluster from a standby's data; {reason}")
def start_over_from_a_standby(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Let a former member create the `initialize` key after `regnalctl remove` or a move to another
    type of DCS, even if all members are standbys. An ordinary election follows.

    The other members get one `ttl` to start, because they may have more WAL.
    """
    settings, cluster, postgres = state.settings, state.cluster, state.postgres
    if not state.creation.was_member or state.creation.seen_initialized:
        return None
    if not _is_standby_without_cluster(state) or state.standing == "forked":
        return None
    if state.race.may_try_at is not None and now < state.race.may_try_at:
        return RuleResult(state, facts={"reason": state.race.unfit})
    missing = [one.name for one in state.known_members if not cluster.member(one.name)]
    until = (state.race.leader_gone_at or now) + settings.ttl
    if (missing and now < until) or postgres.system_identifier is None:
        reason = because("MEMBERS_NOT_STARTED", members=", ".join(missing))
        return stay_out(state, now + REEVALUATION_INTERVAL, reason, ())
    take = TakeInitialize(
        system_identifier=postgres.system_identifier,
        deadline=now + settings.retry_timeout,
    )
    race = replace(state.race, may_try_at=now + REEVALUATION_INTERVAL)
    return RuleResult(
        replace(state, race=race),
        emitted=(take,),
        facts={"reason": because("WAITING_FOR_LEADER")},
    )


@logged_as("exiting, because PostgreSQL is a standby and the DCS has no cluster")
def refuse_a_replica_without_a_cluster(
    state: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Exit the daemon if PostgreSQL is a standby and the DCS has no cluster.

    PostgreSQL is left running (BOOT-27).
    """
    if not _is_standby_without_cluster(state):
        return None
    if state.creation.was_member or state.creation.seen_initialized:
        return None
    message = (
        "PostgreSQL runs as a replica, but the cluster is not initialized in the "
        "DCS; start the daemon on the primary first. PostgreSQL keeps running, and may not "
        "receive WAL until this daemon is started again"
    )
    return RuleResult(state, emitted=(ExitDaemon(status=1, message=message),))


def _is_standby_without_cluster(state: Informed) -> bool:
    cluster = state.cluster
    if cluster.initialize is not None or cluster.leader is not None:
        return False
    if state.is_standby_cluster or state.phase != "standby":
        return False
    return state.creation.initialize == "no" and not state.has_lease


def _can_clone_without_source(settings: Settings) -> bool:
    remote = settings.standby_cluster
    if remote is not None and remote.can_do_without_source:
        return True  # SBY-06
    return any(not method.needs_source for method in settings.replica_methods)


@logged_as("not creating a replica yet because {reason}")
def wait_until_sync_omits_this_member(
    view: Informed, now: Instant
) -> RuleResult[Election] | None:
    """Delay a clone while `sync` lists this member, which has lost its data.

    A copy of a backup or of another standby can lack acknowledged commits, but the key
    would let it vote and be promoted. A running leader soon removes this member from
    the key, and so does the next leader (SYNC-24).
    """
    settings, cluster = view.settings, view.cluster
    if clone_this_member(view, now) is None:
        return None
    if not is_copy_unfit_for_sync(cluster, settings, view.clone_source):
        return None
    reason = because("SYNCHRONOUS_DATA_LOST", member=view.member)
    is_reported = view.race.may_try_at is not None and now < view.race.may_try_at
    if view.leader is not None or is_reported:
        return RuleResult(view, facts={"reason": reason})
    return stay_out(view, now + REEVALUATION_INTERVAL, reason, ())


@logged_as("bootstrap from leader '{leader}'")
def clone_this_member(state: Informed, now: Instant) -> RuleResult[Election] | None:
    """Clone this member if the cluster exists and the data directory is missing or
    empty.

    A data directory that an interrupted rewind left unusable is also replaced
    (REPL-01..09, P-RWD-06).
    """
    settings, cluster = state.settings, state.cluster
    if now < state.failed.retry_at:
        return None
    if not cluster.is_initialized or state.has_lease or state.has_replaced_leader:
        return None
    if not state.data_is_missing and not state.postgres.is_half_rewound:
        return None
    source = state.clone_source
    upstream = upstream_to_follow(cluster, settings)
    if source is None and not _can_clone_without_source(settings):
        return None
    return RuleResult(
        replace(
            state,
            busy="clone_member",
            following=replace(state.following, upstream=upstream),
        ),
        emitted=(
            CloneMember(
                source=source,
                upstream=upstream,
                reason=because("LEADER_CHANGED", leader=cluster.leader_name),
            ),
        ),
        facts={"source": source},
    )
