"""The package's service under a real systemd, from an upgrade of the last release to its removal.

The tests share one cluster and run in this order.
"""

import subprocess

import pytest

from tests.manual.machines import needs_machines, on_all, site
from tests.manual.tutorial import (
    Client,
    build_package,
    leader,
    member_with_role,
    members,
    set_up,
    wait_until_complete,
    with_exports,
)
from tests.pages import ROOT, blocks_under
from tests.released.installation import RELEASE
from tests.waiting import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500), *needs_machines]

PROCESSES = "systemctl show -P MainPID regnal; head -1 /var/lib/postgresql/15/main/postmaster.pid"
INSTALL = "dpkg -i /tmp/regnal_*.deb"
"""Unlike apt-get, dpkg also installs a package whose version is not raised yet."""

GET = "curl --silent --fail --cacert /etc/regnal/tls/authority.crt --cert /etc/regnal/tls/host.pem"


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    """The tutorial's cluster with the last release."""
    checkout = tmp_path_factory.mktemp("release")
    subprocess.run(["git", "clone", "--quiet", ROOT, checkout], check=True)
    subprocess.run(["git", "checkout", "--quiet", RELEASE], cwd=checkout, check=True)
    released = build_package(checkout, checkout / "dist")
    with site(tmp_path_factory.mktemp("site"), "pg1", "pg2", "pg3", "client") as group:
        for machine in group.machines.values():
            machine.receive(released)
        set_up(group)
        yield group


@pytest.fixture(scope="module")
def client(group, tmp_path_factory):
    client = Client(group, tmp_path_factory.mktemp("client"))
    yield client
    client.stop()


def test_an_upgrade_to_another_python_needs_stopped_daemons_but_no_stopped_postgresql(
    group, client, tmp_path
):
    package = build_package(ROOT, tmp_path)
    (steps,) = blocks_under("operate.md", "Upgrade to another Python version")
    first = leader(group)
    before = {member: member.run(PROCESSES).split() for member in members(group)}
    for member in members(group):
        member.run("rm /tmp/regnal_*.deb")
        member.receive(package)
    assert "running on another Python version" in first.run(f"! {INSTALL}")
    assert first.run(PROCESSES).split() == before[first]

    first.run(with_exports("regnalctl pause --wait"))
    steps = steps.replace("apt-get install --yes /tmp/regnal_*.deb", INSTALL)
    on_all(members(group), lambda member: member.run(steps))
    wait_until_complete(group)
    first.run(with_exports("regnalctl resume --wait"))
    for member, (_, postmaster) in before.items():
        assert member.run(PROCESSES).split()[1] == postmaster
    client.is_writing(to=first)


def test_daemons_keep_working_while_the_package_is_replaced(group, client):
    before = {member: member.run(PROCESSES) for member in members(group)}
    on_all(members(group), lambda member: member.run(INSTALL))

    for member in members(group):
        member.run("test -e /usr/share/regnal/alerts.yml; systemctl is-enabled regnal")
        assert member.run(PROCESSES) == before[member]
        api = f"https://{member.address}:8008"
        assert "daemon.started" in member.run(f"{GET} '{api}/events?follow=false'")
        bundle = f"{GET} '{api}/journal?whole=true' -o /tmp/bundle; tar -tf /tmp/bundle"
        assert "manifest.json" in member.run(bundle)
    former, candidate = leader(group), member_with_role(group, "Quorum Standby")
    switchover = f"regnalctl switchover --force --candidate {candidate.name}"
    former.run(with_exports(switchover))
    client.is_writing(to=candidate)
    wait_until_complete(group)
    for member in members(group):
        assert "Traceback" not in member.run("journalctl -u regnal")


def test_the_restart_after_an_upgrade_keeps_postgresql_running(group, client):
    heading = "Upgrade Regnal"
    pause, restart, resume = blocks_under("operate.md", heading)[1].splitlines()
    first = leader(group)
    before = {member: member.run(PROCESSES).split() for member in members(group)}
    first.run(with_exports(pause))
    for member in members(group):
        member.run(restart)
    wait_until_complete(group)
    first.run(with_exports(resume))
    for member, (daemon, postmaster) in before.items():
        new_daemon, new_postmaster = member.run(PROCESSES).split()
        assert new_daemon != daemon
        assert new_postmaster == postmaster
    client.is_writing(to=first)


def test_the_status_shows_the_role(group):
    first = leader(group)
    for member in members(group):
        role = "primary" if member is first else "replica"
        wait_for(
            f"the status of {member.name}",
            lambda at=member, role=role: (
                f'Status: "{role}, running"' in at.run("systemctl status regnal")
            ),
        )


def test_a_broken_file_fails_the_reload_and_is_logged_as_an_error(group, client):
    member = leader(group)
    before = member.run(PROCESSES)
    file = member.root / "etc/regnal/regnal.yml"
    correct = file.read_text()
    file.write_text(f"{correct}log: [\n")
    try:
        member.run("! systemctl reload regnal")
        errors = f"journalctl --quiet -p err _PID={before.split()[0]}"
        wait_for("the error", lambda: "regnal.yml" in member.run(errors))
    finally:
        file.write_text(correct)
    assert " INFO" in member.run("journalctl -u regnal")
    assert " INFO" not in member.run(f"journalctl -p warning _PID={before.split()[0]}")
    member.run("systemctl is-active regnal; systemctl reload regnal")
    assert member.run(PROCESSES) == before
    client.is_writing(to=member)


def test_removing_the_package_stops_the_service_and_keeps_the_data(group, client):
    member = leader(group)
    member.run("dpkg --remove regnal")
    member.run("! pgrep --euid postgres")
    control = "/usr/lib/postgresql/15/bin/pg_controldata /var/lib/postgresql/15/main"
    assert "shut down" in member.run(control)
    member.run("test -e /etc/regnal/regnal.yml; test ! -e /usr/lib/regnal")
    client.is_writing()
