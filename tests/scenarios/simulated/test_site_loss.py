"""The loss of a site in the simulator, and what `explain` says about it."""

import random
from dataclasses import replace

import pytest

from regnal.actors.registry import ACTORS
from regnal.actors.sync_standby_manager import actor, selection
from regnal.replay.explain.investigation import Investigation
from regnal.replay.playback.verify import verify_journal
from regnal.replay.rendering.text import render_text
from regnal.replay.simulation.cluster_spec import ClusterSpec
from regnal.replay.simulation.fault_effects import INJECTORS
from regnal.replay.simulation.invariants import InvariantViolation
from regnal.replay.simulation.profiles import PROFILES
from regnal.replay.simulation.run import SETUP_TIME, simulate
from tests.mutations.mutant import Patch, always, patched
from tests.scenarios.simulated.builders import primary_of
from tests.scenarios.simulated.test_cross_site import stretched

pytestmark = pytest.mark.heavy

MEMBERS = "e1 e2 w1"


def slow(*values):
    return pytest.param(*values, marks=pytest.mark.slow)


@pytest.mark.parametrize(
    ("names", "zones", "cross_site", "mode", "strict", "count", "takeover_after"),
    [
        ("abc", 2, "prefer_remote", "quorum", False, 1, 2.0),
        slow("abcd", 2, "remote_only", "on", True, 1, 2.0),
        slow("abc", 3, "balanced", "quorum", True, 2, None),
    ],
)
@pytest.mark.parametrize("seed", [1, slow(7)])
def test_cluster_survives_zone_loss(
    names, zones, cross_site, mode, strict, count, takeover_after, seed
):
    settings = {
        "synchronous_cross_site": cross_site,
        "synchronous_mode": mode,
        "synchronous_mode_strict": strict,
        "synchronous_node_count": count,
        "takeover_after": takeover_after,
    }
    cluster = ClusterSpec(tuple(names), settings).spread_over(zones)
    faults = PROFILES["az-loss"].draw(random.Random(seed), SETUP_TIME, cluster.names)
    shortened = tuple(replace(one, duration=min(one.duration, 40)) for one in faults)
    result = simulate(cluster.run(seed, shortened))
    assert not result.has_failed, result.reason


@pytest.mark.parametrize(
    ("cross_site", "mutation"),
    [
        (
            "prefer_remote",
            Patch(actor, "announce_cross_site", lambda _: lambda step: step),
        ),
        ("remote_only", always(selection, "is_allowed_site", value=True)),
    ],
)
def test_silent_or_forbidden_fallback_is_detected(cross_site, mutation):
    world = stretched(MEMBERS, cross_site, synchronous_mode_strict=True)
    world.shut_down("w1")
    with patched(mutation), pytest.raises(InvariantViolation, match="no other site"):
        world.run(40)


def explain(world, directory, names):
    """Return the report of the only failure in the journals of these members."""
    for recorder in world.recorders.values():
        recorder.close()
    found = Investigation({name: directory / name for name in names.split()})
    routine = ("cluster_created", "replica_rebuilt", "synchronous_changed")
    (incident,) = (one for one in found.incidents if one.kind not in routine)
    return found.build_report(incident)


@pytest.mark.parametrize("fault", ["kill_site", slow("cut_off_site")])
@pytest.mark.parametrize(
    ("cross_site", "mode", "seconds", "returns"),
    [
        ("prefer_remote", "quorum", 6, False),
        slow("any", "quorum", 40, False),
        slow("prefer_remote", "on", 40, True),
        slow("prefer_local", "on", 40, True),
        slow("any", "off", 40, False),
    ],
)
def test_site_loss_is_one_cause(tmp_path, fault, cross_site, mode, seconds, returns):
    world = stretched(MEMBERS, cross_site, mode, journals=tmp_path)
    repair = INJECTORS[fault](world, ("e1",), 0)
    world.run(seconds)
    if returns:
        repair()
        world.run(15)
    for names in (MEMBERS, "w1"):
        report = explain(world, tmp_path, names)
        assert report.verdict.root == "site_lost", (names, report.verdict.sentence)
        is_advised = any(
            one.setting == "synchronous_cross_site" for one in report.advice
        )
        assert is_advised == (cross_site != "prefer_remote")


@pytest.mark.slow
def test_hosts_that_fail_one_after_the_other_are_no_site_loss(tmp_path):
    world = stretched(MEMBERS, "prefer_remote", journals=tmp_path)
    for name, seconds in (("e2", 22), ("e1", 40)):
        world.kill_host(name)
        world.run(seconds)
    for recorder in world.recorders.values():
        recorder.close()
    found = Investigation({"w1": tmp_path / "w1"})
    (outage,) = (one for one in found.incidents if one.outage)
    assert found.build_report(outage).verdict.root == "host_lost"


@pytest.mark.parametrize("mode", ["on", slow("quorum")])
def test_takeover_by_local_standby_is_explained_and_replayed(tmp_path, mode):
    world = stretched(MEMBERS, "remote_only", mode, journals=tmp_path)
    world.kill_host("e1")
    world.run(8)
    assert primary_of(world) == "e2"
    for names in (MEMBERS, "e2 w1"):
        report = explain(world, tmp_path, names)
        assert report.verdict.root == "host_lost"
        assert (report.loss.acknowledged, report.advice) == (0, ())
        assert "not a synchronous" not in render_text(report, width=1000)
    for name in world.members:
        verified = verify_journal(tmp_path / name, ACTORS)
        assert verified.steps
        assert not verified.differences
