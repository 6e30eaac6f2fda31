"""Recognize the states that no verdict from the keys can know. The verdict has no say in this."""

from regnal.messages.base import MemberName
from regnal.messages.postgres import PromotePostgres
from regnal.replay.simulation.network import DCS_ENDPOINT
from tests.forecast.trial import Trial
from tests.forecast.world import World


def find_exemption(world: World, trial: Trial, leader: MemberName) -> str | None:
    """Return why a promised failover need not happen, or None if it must."""
    poll, faults = world.settings_of(leader).loop_wait, trial.run.schedule
    edges = [at for one in faults for at in (one.at, one.ends_at) if at <= world.now]
    if world.now < max([world.changed_at, *edges]) + poll:
        return "the state changed within the last poll"
    # It takes two polls to see that replay does not advance.
    if any(f.kind == "hold_replay" and world.now < f.at + 2 * poll for f in faults):
        return "replay stalled within the last two polls"
    standbys = [key.name for key in world.dcs.keys.members if key.name != leader]
    if any(
        not world.can_reach(one, DCS_ENDPOINT)
        and world.can_reach(one, leader)
        and world.is_daemon_responsive(one)
        for one in standbys
    ):
        return "the key of a standby that has lost only the DCS has not expired yet"
    if world.settings_of(leader).failsafe_mode and not world.can_reach(
        leader, DCS_ENDPOINT
    ):
        return "the key of a leader in failsafe mode has not expired yet"
    return None


def is_slowed(world: World, leader: MemberName) -> bool:
    """Return True if a fault delays the requests of an election, or the promotion."""
    hosts = [host for name, host in world.hosts.items() if name != leader]
    return (
        bool(world.lossy or world.dcs.is_degraded)
        or bool({*world.network.slow, *world.network.loss} - {leader})
        or any(h.disk_slowness > 1 or PromotePostgres in h.extra_delays for h in hosts)
    )
