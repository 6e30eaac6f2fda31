"""The events after a standby was promoted by hand in a pause, which `history` does not record."""

import pytest

from tests.oracle.agreement import STARTED, list_leader_changes
from tests.scenarios.simulated.builders import others, primary_of, running

pytestmark = pytest.mark.heavy


@pytest.mark.parametrize("variant", ["failback", "switchover", "restarted daemon"])
def test_failover_ends_once_with_the_promoted_member(tmp_path, variant):
    world = running(journals=tmp_path)
    former = primary_of(world)
    promoted, other = others(world, former)
    world.edit_configuration(paused=True)
    world.run(5)
    world.kill_host(former)
    world.run(45)
    if variant == "restarted daemon":
        world.kill_daemon(promoted)
        world.run(2)
        world.start(promoted)
        world.run(15)
    world.postgres[promoted].promote()
    world.run(25)
    world.edit_configuration(paused=False)
    world.start(former)
    world.run(60)
    successor = former if variant == "failback" else other
    world.request_switchover(promoted, successor)
    world.run(30)
    assert world.primaries == {successor}
    for name in world.members:
        world.shut_down(name)
    world.run(10)

    events = list(list_leader_changes({one.name: one for one in tmp_path.iterdir()}))
    (incident,) = {one.data["incident"] for one in events if one.id.startswith(STARTED)}
    endings = {
        (one.id, one.data["leader"], one.data.get("timeline"))
        for one in events
        if one.data["incident"] == incident and not one.id.startswith(STARTED)
    }
    assert endings == {(f"failover.completed/{incident}", promoted, 2)}
