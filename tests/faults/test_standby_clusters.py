"""Unusual ways to create, replicate to and promote a standby cluster."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from regnal.demo.binaries import DemoFailed, postgres_directory
from regnal.demo.cluster import DemoMember, Document
from regnal.messages.application_name import PLACEHOLDER
from tests.faults.network import needs_namespaces
from tests.faults.two_sites import PASSWORD, Site, SiteFactory, site_factory
from tests.servers.etcd import needs_etcd
from tests.servers.members import journal_messages, last_record

pytestmark = [pytest.mark.server, pytest.mark.slow, needs_namespaces, needs_etcd]


@pytest.fixture
def factory() -> Iterator[SiteFactory]:
    with site_factory() as prepared:
        yield prepared


def test_failed_initial_clone_is_retried(factory: SiteFactory) -> None:
    """SBY-05: the remote primary is down when the standby cluster is created."""
    east = factory.site("east")
    west = factory.site("west", east.remote)
    west.start()
    west.wait("a clone that fails", lambda: has_received(west, "operation_failed"))
    east.start()
    leader = west.wait_for("standby-leader")
    west.wait("the stream", lambda: west.streams(leader))


def test_diverged_standby_leader_reports_that_it_needs_reinit(
    factory: SiteFactory,
) -> None:
    """SBY-10: without pg_rewind it stops retrying, and the administrator reinitializes
    it.
    """
    east, west = start_replicating_sites(factory, modify=without_rewind)
    west.ctl("promote-cluster", "west", "--force")
    leader = west.wait_for("primary")
    west.query(leader, "CREATE TABLE ours_alone ()")
    east.query(east.wait_for("primary"), "CREATE TABLE theirs ()")

    done = west.cluster.ctl(*demote_arguments(west, east))

    assert done.returncode == 1
    assert "reinitialize" in done.stderr
    assert "reinitialize" in west.ctl("list")
    assert west.writable() == []
    west.ctl("reinit", "west", leader.name, "--force")
    west.wait("the reinitialized member", lambda: has_table(west, leader, "theirs"))
    assert not has_table(west, leader, "ours_alone")
    west.wait("the stream", lambda: west.streams(west.wait_for("standby-leader")))


def test_former_primary_in_new_standby_cluster_never_accepts_writes(
    factory: SiteFactory,
) -> None:
    """SBY-05, SBY-09: the data directory is used only after the administrator confirms
    that it is not the only copy. It is then rewound.
    """
    east, west = start_replicating_sites(factory)
    west.ctl("promote-cluster", "west", "--force")
    (member,) = west.members
    west.wait_for("primary")
    west.query(member, "CREATE TABLE ours_alone ()")
    west.cluster.stop_daemon(member)
    start_record = last_record(member)
    rename(west, "south", east)

    west.cluster.start(member)
    with pytest.raises(DemoFailed, match="exited with status 1"):
        west.wait("nothing", lambda: False)
    assert "bootstrap.dcs defines a standby_cluster" in member.log.read_text()
    west.cluster.forget(member)
    (member.data / "patroni.dynamic.json").unlink()
    west.cluster.start(member)

    west.wait("the stream", lambda: west.streams(west.wait_for("standby-leader")))
    assert not journal_messages(member, "promote_postgres", start_record)
    assert all(
        start["data"]["role"] == "standby"
        for start in journal_messages(member, "start_postgres", start_record)
    )
    assert not has_table(west, member, "ours_alone")


def test_archive_only_standby_cluster_can_be_promoted(
    factory: SiteFactory,
) -> None:
    """SBY-04, SBY-06, P-SBY-05: the first site's last WAL record is in the archive."""
    archive, base = factory.directory / "archive", factory.directory / "base"
    for directory in (archive, base):
        directory.mkdir()
        factory.user.chown_tree(directory)

    def archived(member: DemoMember, document: Document) -> None:
        document["bootstrap"]["dcs"]["postgresql"]["parameters"] |= {
            "archive_mode": "on",
            "archive_command": f"test ! -e {archive}/%f && cp %p {archive}/.%f "
            f"&& mv {archive}/.%f {archive}/%f",
        }
        document["postgresql"]["backup"] = {
            "command": f"cp -a {base} {member.data}",
            "no_leader": True,
            "no_params": True,
        }

    restore = f"cp {archive}/%f %p"
    remote = {"restore_command": restore, "create_replica_methods": ["backup"]}
    east = factory.site("east", modify=archived)
    west = factory.site("west", remote, modify=archived, members=2)
    east.start()
    first = east.wait_for("primary")
    take_base_backup(factory, first, base)
    west.start()
    second = west.wait_for("standby-leader")

    east.query(first, "CREATE TABLE moved ()")
    east.ctl("demote-cluster", "east", "--restore-command", restore, "--force")
    replay_lsn_query = "SELECT pg_last_wal_replay_lsn()"
    west.wait(
        "replay to finish",
        lambda: (
            west.query(second, replay_lsn_query) == east.query(first, replay_lsn_query)
        ),
    )
    west.ctl("promote-cluster", "west", "--force")
    assert has_table(west, second, "moved")
    west.query(second, "CREATE TABLE back ()")
    west.query(second, "SELECT pg_switch_wal()")
    east.wait("the new timeline", lambda: has_table(east, first, "back"))


def test_standby_cluster_keeps_no_synchronous_standby_names(
    factory: SiteFactory,
) -> None:
    """A later promotion would wait for standbys that no longer exist."""
    east = factory.site("east")
    east.start()
    source = east.wait_for("primary")

    def names(site: Site, one: DemoMember) -> object:
        return site.query(one, "SHOW synchronous_standby_names")

    strict = ("-s", "synchronous_mode=on", "-s", "synchronous_mode_strict=true")
    east.ctl("edit-config", "--force", *strict)
    east.wait("strict mode", lambda: names(east, source) == [(PLACEHOLDER,)])
    west = factory.site("west", east.remote)
    west.start()
    member = west.wait_for("standby-leader")
    west.ctl("edit-config", "--force", *strict)
    west.wait("the stream", lambda: west.streams(member))
    assert names(west, member) == [("",)]

    east.ctl(*demote_arguments(east, west))
    east.wait("the reset", lambda: names(east, source) == [("",)])
    west.ctl("promote-cluster", "west", "--force")
    west.wait_for("primary")
    assert names(west, member) == [(PLACEHOLDER,)]


def start_replicating_sites(factory: SiteFactory, **west: object) -> tuple[Site, Site]:
    """Start a primary site and a standby site, with one member each."""
    source = factory.site("east")
    source.start()
    source.wait_for("primary")
    site = factory.site("west", source.remote, **west)  # type: ignore[arg-type]
    site.start()
    leader = site.wait_for("standby-leader")
    site.wait("the stream", lambda: site.streams(leader))
    return source, site


def without_rewind(_member: DemoMember, document: Document) -> None:
    document["bootstrap"]["dcs"]["postgresql"]["use_pg_rewind"] = False


def demote_arguments(site: Site, other: Site) -> tuple[str, ...]:
    remote = other.remote
    return (
        *("demote-cluster", site.name, "--force"),
        *("--host", remote["host"], "--port", remote["port"]),
    )


def rename(site: Site, scope: str, source: Site) -> None:
    """Give the site a new scope, so that it has data but no keys in the DCS."""
    for member in site.members:
        document = yaml.safe_load(member.configuration.read_text())
        document["scope"] = scope
        document["bootstrap"]["dcs"]["standby_cluster"] = source.remote
        site.cluster.configure(member, document)


def take_base_backup(factory: SiteFactory, source: DemoMember, target: Path) -> None:
    """Take a base backup, as a backup tool would."""
    subprocess.run(
        [
            *(str(postgres_directory() / "pg_basebackup"), "-D", str(target)),
            *("-h", source.host, "-p", str(source.postgres_port), "-U", "replicator"),
            *("--checkpoint=fast", "-X", "stream"),
        ],
        env={**os.environ, "PGPASSWORD": PASSWORD},
        cwd="/tmp",
        check=True,
        user=factory.user.uid,
        group=factory.user.gid,
    )


def has_received(site: Site, kind: str) -> bool:
    return any(m.journal.exists() and journal_messages(m, kind) for m in site.members)


def has_table(site: Site, member: DemoMember, table: str) -> bool:
    return site.query(member, f"SELECT to_regclass('{table}') IS NOT NULL") == [(True,)]
