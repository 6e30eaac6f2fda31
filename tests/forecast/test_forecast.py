"""The verdict's promises are kept in the simulator, and the check notices a false one."""

from collections import Counter

import pytest

from regnal.messages.frozen import replace
from regnal.replay.simulation.faults import parse_fault
from regnal.verdict import failover
from tests.forecast.check import check
from tests.forecast.trial import Trial, cluster_of, draw_trial
from tests.forecast.world import World
from tests.mutations.mutant import Patch, always, patched
from tests.soak.campaign import CONFIGURATIONS

pytestmark = pytest.mark.heavy

_, ASYNCHRONOUS, FAILSAFE, _, _, SAMPLE, STRICT = CONFIGURATIONS


def trial(configuration, *faults, members=3, moment=27.0):
    """Return a trial with a DCS server on each of three hosts, and faults from second 15."""
    cluster = cluster_of(configuration, members)
    run = cluster.run(1, tuple(parse_fault(f"15 {one}") for one in faults))
    servers = (*cluster.names, "witness")[:3]
    return Trial(configuration, run, servers, moment, leads_dcs=True)


def codes(outcome):
    return {one.code for one in outcome.verdict.findings}


def claiming(**promises):
    return Patch(
        failover, "leader_loss", lambda real: lambda *a: replace(real(*a), **promises)
    )


def test_promises_are_kept_in_random_runs():
    counts = Counter()
    for seed in range(24):
        outcome = check(draw_trial(seed))
        assert not outcome.broken, f"seed {seed}"
        counts += outcome.counts
    for kind in ("takeover", "lease expiry", "no data loss"):
        assert counts[f"checked: {kind}"], counts


@pytest.mark.parametrize("configuration", CONFIGURATIONS, ids=lambda path: path.stem)
def test_a_healthy_cluster_is_promised_a_failover_and_gets_it(configuration):
    outcome = check(trial(configuration))
    assert outcome.counts.keys() & {"checked: takeover", "checked: lease expiry"}
    assert not outcome.broken
    # An asynchronous cluster with several sites has a warning about them.
    assert codes(outcome) <= ({"SITES"} if configuration == ASYNCHRONOUS else set())


def test_ignoring_the_majority_of_the_dcs_is_noticed():
    one_host_down = trial(SAMPLE, "kill_host @last 999", moment=60.0)
    outcome = check(one_host_down)
    assert outcome.counts == {"no failover promised": 1}
    assert codes(outcome) >= {"MEMBER_ABSENT", "DCS_SERVER_DOWN", "DCS_MAJORITY"}
    with patched(always(failover, "find_host_problem", None)):
        (broken,) = check(one_host_down).broken
    assert broken.startswith("no failover")


@pytest.mark.parametrize(
    ("fault", "code"),
    [
        ("cut_pair @standby,@last 999", "MEMBER_UNREACHABLE"),
        ("freeze_daemon @last 999", "MEMBER_SILENT"),
    ],
)
def test_ignoring_what_the_members_reach_is_noticed(fault, code):
    """The keys of all members are still there, and the DCS is elsewhere."""
    voter_lost = trial(SAMPLE, fault)._replace(servers=("dcs1", "dcs2", "dcs3"))
    outcome = check(voter_lost)
    assert not outcome.broken
    assert code in codes(outcome)
    with patched(always(World, "_check_contacts", None)):
        assert check(voter_lost).broken


def test_a_false_promise_of_no_data_loss_is_noticed():
    cut_off = trial(ASYNCHRONOUS, "cut_from_peers @primary 999")
    assert not check(cut_off).broken
    with patched(claiming(loss="none")):
        (broken,) = check(cut_off).broken
    assert broken.endswith("acknowledged rows are lost")


def test_a_promised_time_that_is_too_short_is_noticed():
    with patched(claiming(within=15.0)):
        (broken,) = check(trial(STRICT)).broken
    assert broken.startswith("no failover")


@pytest.mark.parametrize(
    ("fault", "finder", "code", "level"),
    [
        ("full_disk @sync 999", "_full_disks", "SUCCESSOR_DISK_FULL", "at_risk"),
        (
            "hold_replay @sync 999 20",
            "_stalled_replay",
            "SUCCESSOR_REPLAY_STALLED",
            "safe",
        ),
    ],
)
def test_what_hinders_the_only_successor_is_announced(fault, finder, code, level):
    hindered = trial(SAMPLE, fault, members=2, moment=36.0)
    outcome = check(hindered)
    assert not outcome.broken
    assert code in codes(outcome)
    assert outcome.verdict.level == level
    with patched(always(failover, finder, ())):
        assert check(hindered).broken
