"""Routing of messages to actors."""

from regnal.actors.registry import ACTORS
from regnal.actors.routing import RoutingTable
from regnal.messages.daemon import ShutdownRequested
from regnal.messages.postgres import PostmasterExited


def test_message_is_routed_to_subscribers_in_order() -> None:
    found = RoutingTable(ACTORS)[ShutdownRequested]
    assert found == (
        "election",
        "dcs_watcher",
        "sync_standby_manager",
        "watchdog",
        "rest",
    )


def test_fact_message_is_routed_to_all_actors_that_use_facts() -> None:
    found = RoutingTable(ACTORS)[PostmasterExited]
    assert found == tuple(d.name for d in ACTORS)
