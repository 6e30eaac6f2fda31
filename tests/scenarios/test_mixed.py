"""Clusters with both Regnal and Patroni members, and migration between the two."""

import functools
import json
import subprocess
import time
from collections.abc import Callable, Iterator

import pytest
import urllib3

from regnal.demo.cluster import DemoCluster, DemoMember
from regnal.operations.operator import operator_name
from tests.contract.product import find_patroni
from tests.regnal.events.subscriber import named, read_events
from tests.scenarios.conftest import PATRONI_COMPATIBLE_DCS, only_with
from tests.scenarios.journals import assert_hash_chains_intact
from tests.servers.members import DCSControl, ScenarioCluster, running_cluster

PATRONI = find_patroni()

pytestmark = [
    pytest.mark.server,
    pytest.mark.slow,
    pytest.mark.skipif(PATRONI is None, reason="no Patroni is installed"),
]


LIST = ("list", "--format", "json")


class MixedCluster(DemoCluster):
    """A cluster in which each member runs either Patroni or Regnal. Initially all run
    Patroni.
    """

    regnal_members: frozenset[str] = frozenset()
    """The names of those that are Regnal's."""

    def daemon_command(self, member: DemoMember) -> tuple[str, ...]:
        if member.name in self.regnal_members:
            return super().daemon_command(member)
        return (f"{PATRONI}/patroni",)

    def change(self, member: DemoMember) -> None:
        """Replace the member's daemon with the other product's, as in a rolling
        migration.
        """
        assert self.stop_daemon(member) == 0
        self.regnal_members ^= {member.name}
        self.start(member)


@pytest.fixture(scope="module", params=PATRONI_COMPATIBLE_DCS)
def dcs_name(request: pytest.FixtureRequest) -> str:
    name: str = request.param
    return name


@pytest.fixture
def mixed(dcs: DCSControl) -> Iterator[ScenarioCluster]:
    with running_cluster(dcs, kind=MixedCluster) as running:
        yield running


def test_a_cluster_is_taken_over_member_by_member_and_given_back(
    mixed: ScenarioCluster,
) -> None:
    """Under load, with a switchover from each program to the other; nothing is lost."""
    cluster = mixed.cluster
    assert isinstance(cluster, MixedCluster)
    for _ in ("there", "and back"):
        for replica in mixed.replicas():
            cluster.change(replica)
            mixed.wait_until_healthy()
            mixed.wait("both tools to show the same", functools.partial(agree, mixed))
        former, candidate = mixed.leader(), mixed.replicas()[0]
        switch_over(mixed, former, candidate, mixed.ctl)
        switch_over(mixed, candidate, former, functools.partial(patronictl, mixed))
        switch_over(mixed, former, candidate, mixed.ctl)
        cluster.change(former)
        mixed.wait_until_healthy()
        assert cluster.regnal_members in (frozenset(), {m.name for m in mixed.members})
    assert mixed.writer.missing_rows() == []
    assert_hash_chains_intact(mixed.members)


@only_with(dcs_name="etcd3")
def test_change_of_a_setting_names_its_author_if_regnal_wrote_it(
    mixed: ScenarioCluster,
) -> None:
    cluster, leader, members = mixed.cluster, mixed.leader(), mixed.replicas()
    assert isinstance(cluster, MixedCluster)
    for member in members:
        cluster.change(member)
    mixed.wait_until_healthy()

    def expect(before: str | None, after: str, by: str | None) -> None:
        change = {"setting": "postgresql.parameters.work_mem"}
        change |= {"before": before, "after": after}

        def authors() -> list[str | None]:
            events = read_events({one.name: one.journal for one in members})
            changed = named(events, "configuration.changed")
            return [
                one.data["by"] for one in changed if one.data["changes"] == [change]
            ]

        mixed.wait("the event of each Regnal member", lambda: len(authors()) == 2)
        assert authors() == [by, by]
        mixed.wait("Patroni", lambda: mixed.sql(leader, "SHOW work_mem") == [(after,)])

    mixed.ctl("edit-config", "--force", "-p", "work_mem=5MB")
    expect(None, "5MB", operator_name())
    patronictl(mixed, "edit-config", "--force", "-p", "work_mem=6MB")
    expect("5MB", "6MB", None)
    for member, before, after, by in (
        (members[0], "6MB", "7MB", "127.0.0.1"),
        (leader, "7MB", "8MB", None),
    ):
        patch = {"postgresql": {"parameters": {"work_mem": after}}}
        response = urllib3.request("PATCH", cluster.url(member, "config"), json=patch)
        assert response.status == 200
        expect(before, after, by)
    assert "last_change" not in mixed.ctl("show-config")


def patronictl(mixed: ScenarioCluster, *arguments: str) -> str:
    """Run patronictl with a member's configuration and return its output."""
    done = subprocess.run(
        [
            f"{PATRONI}/patronictl",
            "-c",
            mixed.members[0].configuration,
            *arguments,
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, (arguments, done.stdout, done.stderr)
    return done.stdout


def agree(mixed: ScenarioCluster) -> bool:
    return shown(patronictl(mixed, *LIST)) == shown(mixed.ctl(*LIST))


def shown(listed: str) -> list[tuple[str, str]]:
    return [(each["Member"], each["Role"]) for each in json.loads(listed)]


def switch_over(
    mixed: ScenarioCluster,
    former: DemoMember,
    candidate: DemoMember,
    ctl: Callable[..., str],
) -> None:
    before = time.monotonic()
    ctl("switchover", "--leader", former.name, "--candidate", candidate.name, "--force")
    mixed.wait("the candidate", lambda: mixed.cluster.leader() is candidate)
    mixed.wait_until_healthy()
    mixed.record_outage(f"switchover from {former.name} to {candidate.name}", before)
    assert mixed.writer.missing_rows() == []
