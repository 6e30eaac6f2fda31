"""Mutants that each ignore one part of the term record, for the model checker and the simulator."""

from dataclasses import replace

from regnal.actors.election import term
from regnal.actors.election.state import Election
from regnal.actors.facts import Facts
from regnal.actors.shared import last_dcs_state, rollback_evidence
from tests.model_checker.scenarios import SCENARIOS
from tests.mutations.harm_mutants import TRUST_ANY_LATER_RECORD
from tests.mutations.mutant import Mutant, Patch, always


def _property(where, name, value):
    return Patch(where, name, lambda _: property(value))


def _accept_older_records(compare):
    def compare_without_order(stored, cluster):
        standing = compare(stored, cluster)
        return "current" if standing == "rolled_back" and cluster.term else standing

    return compare_without_order


def _ignore_restart(weigh):
    return lambda *facts, **_: weigh(*facts, is_seen=True)


IGNORE_PAUSE = (_property(Election, "may_have_unfenced_primary", lambda _: False),)
ASSUME_OWN_LEASE = (
    _property(Election, "leader_lease", lambda state: state.settings.ttl),
    _property(
        Election, "failsafe_grant_ends_at", lambda state: state.failsafe.promised_until
    ),
)
TRUST_RESTORED_RECORD = (
    Patch(last_dcs_state, "compare_records", _accept_older_records),
)
TRUST_RESTORED_KEY = (*TRUST_RESTORED_RECORD, always(term, "_find_later_leader", None))
KEEP_UNUSED_CLAIM = (always(term, "_cannot_be_promoted", False),)
IGNORE_STALLED_REPLAY = (_property(Facts, "is_replay_stalled", lambda _: False),)
ASSUME_RESTORE, IGNORE_DISPUTES = ((one,) for one in TRUST_ANY_LATER_RECORD[:2])
IGNORE_RESTART = (Patch(last_dcs_state, "weigh_rollback", _ignore_restart),)
ASSUME_MAJORITY = (always(rollback_evidence, "_is_majority", True),)
IGNORE_OTHER_WAL = (always(rollback_evidence, "_has_other_wal", False),)
IGNORE_OTHER_MEMBERS = (always(rollback_evidence, "_has_other_members", False),)
FORGET_DELETED_SYNC = (always(last_dcs_state, "_find_deleted_sync", None),)


def _in(scenario, name, patches, *, recovers=False, **bounds):
    (model,) = (one for one in SCENARIOS if one.name == scenario)
    return Mutant(
        name, patches, replace(model.bounds, **bounds), model.initial_state, recovers
    )


TERM_MUTANTS = (
    _in("resume", "forget that a pause has disarmed the guard", IGNORE_PAUSE),
    _in("failsafe", "grant failsafe consent for the own lease", ASSUME_OWN_LEASE),
    _in("wiped", "wait for the own lease after a wipe", ASSUME_OWN_LEASE),
    _in("restored", "use a restored leader key", TRUST_RESTORED_KEY),
    replace(
        _in("sync-deleted", "forget a deleted sync key", FORGET_DELETED_SYNC),
        states=60_000,
    ),
    _in("restored-settings", "accept restored settings", TRUST_RESTORED_RECORD),
    _in("failed-promotion", "keep an unused claim", KEEP_UNUSED_CLAIM, recovers=True),
    _in("drill", "trust a drill's record over the leader", TRUST_ANY_LATER_RECORD),
    _in("drill-snapshot", "trust a snapshot's record", TRUST_ANY_LATER_RECORD),
    _in("drill-outage", "trust a drill's record in an outage", TRUST_ANY_LATER_RECORD),
    _in("drill-outage", "assume a restore without evidence", ASSUME_RESTORE),
    _in("drill-outage", "take the stored file for a witness", IGNORE_RESTART),
    _in("drill-outage", "take one member for a majority", ASSUME_MAJORITY),
    _in("drill-failover", "overrule a running standby", IGNORE_OTHER_MEMBERS),
    _in("drill", "leave a dispute unsettled", IGNORE_DISPUTES, recovers=True),
    _in("drill-shutdown", "ignore the WAL that was published", IGNORE_OTHER_WAL),
)
