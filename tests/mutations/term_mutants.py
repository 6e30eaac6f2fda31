"""Mutants that each ignore one part of the term record, for the model checker and the simulator."""

from regnal.actors.election import term
from regnal.actors.election.state import Election
from regnal.actors.facts import Facts
from regnal.actors.shared import last_dcs_state
from regnal.replay.model_checker.scenarios import SCENARIOS
from tests.mutations.mutant import Mutant, Patch, always


def _property(where, name, value):
    return Patch(where, name, lambda _: property(value))


def _accept_older_records(compare):
    def compare_without_order(stored, cluster):
        standing = compare(stored, cluster)
        return "current" if standing == "rolled_back" and cluster.term else standing

    return compare_without_order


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


def _in(scenario, name, patches, *, recovers=False):
    (model,) = (one for one in SCENARIOS if one.name == scenario)
    return Mutant(name, patches, model.bounds, model.initial_state, recovers)


TERM_MUTANTS = (
    _in("resume", "forget that a pause has disarmed the guard", IGNORE_PAUSE),
    _in("failsafe", "grant failsafe consent for the own lease", ASSUME_OWN_LEASE),
    _in("wiped", "wait for the own lease after a wipe", ASSUME_OWN_LEASE),
    _in("restored", "use a restored leader key", TRUST_RESTORED_KEY),
    _in("restored-settings", "accept restored settings", TRUST_RESTORED_RECORD),
    _in("failed-promotion", "keep an unused claim", KEEP_UNUSED_CLAIM, recovers=True),
)
