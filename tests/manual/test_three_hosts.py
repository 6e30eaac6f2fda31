"""Run the commands of docs/start.md, applications.md, poolers.md, migrate.md and operate.md
verbatim on fresh Debian machines."""

import re
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from tests.contract.product import find_patroni
from tests.manual.machines import Machine, MachineGroup, needs_machines, on_all, site
from tests.manual.tutorial import (
    LIST,
    Client,
    any_member,
    build_package,
    install_certificates,
    leader,
    member_with_role,
    members,
    set_up,
    wait_until_complete,
    with_exports,
)
from tests.pages import ROOT, blocks, blocks_under
from tests.waiting import wait_for

PATRONI = (programs := find_patroni()) and programs.resolve()
PATRONI_UNIT = f"""
[Service]
User=postgres
Environment=PYTHONPATH={PATRONI}/../lib/python3.15/site-packages
ExecStart=/usr/local/bin/python3.15 {PATRONI}/patroni /etc/patroni/config.yml
KillMode=process
[Install]
WantedBy=multi-user.target
"""

TAKEOVER_IS_POSSIBLE = "Takeover: after the leader is unresponsive for 2 s"
SKIPPED_SECTIONS = {
    "Preventive checks": "doctor reports warnings in a container",
    "Save data that exists on only one member": "needs a member that has such rows",
    "waiting for leader to bootstrap": "removes the cluster",
    "etcdserver: mvcc: database space exceeded": "needs etcd's current revision",
    "Move a data directory aside": "has its own test, in test_volumes.py",
    "Stop and start the whole cluster": "has its own test",
    "Switch over to a member with other collations": "runs on the candidate's host",
    "Add a member": "needs a fourth host",
    "Change a member's address": "needs another address",
    "Move to another DCS": "needs a second DCS",
    "Replace a host": "needs a lost host and its etcd member ID",
}
"""Sections of the runbooks whose commands are not run, with the reason."""

RUNBOOKS = ("troubleshoot.md", "operate.md", "logical-slots.md")

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500), *needs_machines]


@pytest.fixture(scope="module")
def package(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_package(ROOT, tmp_path_factory.mktemp("package"))


@pytest.fixture(scope="module")
def group(
    tmp_path_factory: pytest.TempPathFactory, package: Path
) -> Iterator[MachineGroup]:
    folder = tmp_path_factory.mktemp("site")
    mounts = [PATRONI.parent] if PATRONI else []
    with site(
        folder, "pg1", "pg2", "pg3", "client", read_only_mounts=mounts
    ) as machines:
        for machine in machines.machines.values():
            machine.receive(package)
        set_up(machines)
        yield machines


@pytest.fixture(scope="module")
def client(
    group: MachineGroup, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Client]:
    client = Client(group, tmp_path_factory.mktemp("client"))
    yield client
    client.stop()


@pytest.fixture(scope="module")
def haproxy_host(group: MachineGroup, client: Client) -> Machine:
    """The client's host, after the recipe of docs/applications.md."""
    (install,) = blocks_under("applications.md", "HAProxy")
    machine = group.machines["client"]
    machine.receive(any_member(group).root / "usr/share/regnal/haproxy.cfg")
    machine.run(group.localize(install))
    machine.run("echo '*:*:*:app:change-me-3' > ~/.pgpass; chmod 600 ~/.pgpass")
    return machine


def test_haproxy_routes_to_the_primary(
    group: MachineGroup, haproxy_host: Machine
) -> None:
    command = blocks_under("start.md", "5. A client that finds the primary")[3].strip()
    wait_for(
        "HAProxy",
        lambda: leader(group).address in haproxy_host.run(f"{command} || true"),
    )


def test_pgbouncer_routes_to_the_primary(group: MachineGroup, client: Client) -> None:
    """docs/poolers.md, on the host of the client."""
    heading = "Connection pooling with PgBouncer"
    (file,) = blocks_under("poolers.md", heading, "yaml")
    (lines,) = blocks_under("poolers.md", heading, "ini")
    (commands,) = blocks_under("poolers.md", heading)
    machine = group.machines["client"]
    machine.run("apt-get install --yes pgbouncer /tmp/regnal_*.deb")
    machine.write("/etc/pgbouncer/userlist.txt", '"app" "change-me-3"\n')
    machine.write("/etc/regnal/pooler.yml", group.localize(file))
    options = f"--directory /root/certificates client={machine.address}"
    unpack = "tar -xf /root/certificates/client.tar -C /etc/regnal"
    machine.run(f"regnal certificates {options}; {unpack}")
    pgbouncer = machine.root / "etc" / "pgbouncer" / "pgbouncer.ini"
    pgbouncer.write_text(pgbouncer.read_text() + lines)
    machine.run(commands)
    command = (
        "PGPASSWORD=change-me-3 psql -h localhost -p 6432 -U app app "
        "-Atc 'SELECT inet_server_addr()' 2>&1 || true"
    )
    wait_for("PgBouncer", lambda: leader(group).address in machine.run(command))


def test_a_switchover_and_the_loss_of_a_host_are_survived_and_explained(
    group: MachineGroup, client: Client
) -> None:
    former = leader(group)
    (switchover,) = blocks_under("start.md", "6. A switchover")
    output = former.run(with_exports(switchover))
    assert f"A switchover from {former.name} was requested" in output
    client.is_writing(to=leader(group))
    wait_until_complete(group)

    lost = leader(group)
    inspect = blocks_under("start.md", "7. A failover")[1]
    lost.lose_power()
    client.is_writing()
    report = any_member(group).run(with_exports(inspect))
    lost.switch_on()
    assert f"host of {lost.name} was lost" in report, report
    wait_until_complete(group)


def test_journals_and_traces_are_exported_over_tls(group: MachineGroup) -> None:
    (bundle,) = blocks_under("explain.md", "Sharing an incident")
    (traces,) = blocks_under("events.md", "Traces")
    machine = any_member(group)
    output = machine.run(f"cd /tmp\n{group.localize(bundle)}")
    assert all(f"{one.name}: " in output for one in members(group)), output
    assert "bootstrap" in machine.run(group.localize(traces.splitlines()[0]))


def test_client_without_certificate_is_rejected(group: MachineGroup) -> None:
    """etcd, REST API changes and replication all require a certificate."""
    machine, member = group.machines["client"], leader(group)
    command = "curl --silent --cacert /etc/ssl/regnal.crt --write-out ' %{http_code}'"
    api = f"https://{member.address}:8008"
    assert machine.run(f"{command} {api}/primary").endswith(" 200")
    assert machine.run(f"{command} -X POST {api}/restart").endswith(" 403")
    refused = machine.run(
        f"{command} https://{member.address}:2379/health 2>&1 || true"
    )
    assert refused.endswith(" 000")
    copy = (
        "PGPASSWORD=change-me-2 psql -U replicator -h {} 'dbname=x replication=1' -c 1"
    )
    refused = machine.run(f"{copy.format(member.address)} 2>&1 || true")
    assert "certificate" in refused


def test_writes_continue_without_etcd(group: MachineGroup, client: Client) -> None:
    """The members accept the leader's failsafe requests with the tutorial's certificates."""
    primary = leader(group)
    postmaster = "head -1 /var/lib/postgresql/15/main/postmaster.pid"
    status = f"curl --silent --cacert /etc/regnal/tls/authority.crt https://{primary.address}:8008/patroni"
    before = primary.run(postmaster)
    on_all(members(group), lambda member: member.run("systemctl stop etcd"))
    try:
        wait_for(
            "failsafe mode", lambda: "failsafe_mode_is_active" in primary.run(status)
        )
        client.is_writing(to=primary)
        report = primary.run(with_exports("regnalctl list 2>&1 || true"))
    finally:
        on_all(members(group), lambda member: member.run("systemctl start etcd"))
    assert f"{primary.name} accepts writes, and continues" in report, report
    wait_until_complete(group)
    assert (leader(group), primary.run(postmaster)) == (primary, before)


def test_certificates_are_renewed_without_restart(
    group: MachineGroup, client: Client
) -> None:
    command = "systemctl show -P MainPID etcd regnal; head -1 /var/lib/postgresql/15/main/postmaster.pid"
    before = {
        member: (member.run(command), fingerprints(member)) for member in members(group)
    }
    renew, reload = blocks_under("start.md", "8. Certificate renewal")
    install_certificates(group, renew)
    for member in members(group):
        member.run(reload)
    for member, (processes, certificates) in before.items():
        wait_for(
            "new ones",
            lambda at=member, old=certificates: not old & fingerprints(at),
        )
        assert member.run(command) == processes
    client.is_writing()
    wait_until_complete(group)


def fingerprints(member: Machine) -> set[str]:
    """Return the fingerprints of the certificates that the member's servers present."""
    found = member.run(
        "for port in 2379 8008 '5432 -starttls postgres'; do"
        " openssl s_client -connect localhost:$port </dev/null 2>/dev/null |"
        " openssl x509 -noout -fingerprint; done"
    )
    assert found.count("=") == 3
    return set(found.splitlines())


@pytest.mark.skipif(PATRONI is None, reason="no Patroni is installed")
def test_migration_to_patroni_and_back(group: MachineGroup, client: Client) -> None:
    """Follow docs/migrate.md, starting with the return to Patroni, because Regnal is running."""
    for member in members(group):
        member.write("/etc/systemd/system/patroni.service", PATRONI_UNIT)
        member.run(
            "mkdir -p /etc/patroni; mv /etc/regnal/regnal.yml /etc/patroni/config.yml"
        )
        member.run(blocks_under("migrate.md", "1. Install Regnal on every host")[1])
    (to_patroni,) = blocks_under("migrate.md", "Returning to Patroni")
    to_regnal, _ = blocks_under("migrate.md", "2. Migrate the replicas, one at a time")
    (switchover,) = blocks_under("migrate.md", "3. Migrate the leader")
    for change in (to_patroni, to_regnal):
        former = leader(group)
        others = [member for member in members(group) if member is not former]
        for member in others:
            member.run(change)
            wait_until_complete(group)
        candidate = member_with_role(group, "Quorum Standby")
        command = substitute_member_names(switchover, former, candidate)
        former.run(with_exports(command))
        client.is_writing(to=candidate)
        wait_until_complete(group)
        former.run(change)
        wait_until_complete(group)
    client.is_writing()


def test_last_step_of_a_migration_enables_early_takeover(
    group: MachineGroup, haproxy_host: Machine, tmp_path: Path
) -> None:
    (enable,) = blocks_under("migrate.md", "Enable synchronous mode and early takeover")
    load, _, explain, measure = blocks_under("migrate.md", "Test the loss of a host")
    disable = (
        "regnalctl edit-config --force -s synchronous_mode=off -s takeover_after=null"
    )
    lost = leader(group)
    lost.run(with_exports(disable))
    wait_for("asynchronous mode", lambda: "Quorum Standby" not in lost.run(LIST))
    lost.run(with_exports(enable))
    wait_for("early takeover", lambda: TAKEOVER_IS_POSSIBLE in lost.run(LIST))

    rows = tmp_path / "rows"
    writer = haproxy_host.run_in_background(f"echo $$ > /run/drill.pid\n{load}", rows)
    try:
        wait_for("a row", lambda: lost.address in rows.read_text())
        successors = [one.address for one in members(group) if one is not lost]
        lost.lose_power()
        wait_for(
            "a row on the successor",
            lambda: set(successors) & set(rows.read_text().split()),
        )
    finally:
        haproxy_host.run("kill $(cat /run/drill.pid)")
        writer.wait()
    report = any_member(group).run(with_exports(explain))
    lost.switch_on()
    assert f"host of {lost.name} was lost" in report, report
    assert "00:00:" in haproxy_host.run(f"{load.splitlines()[0]}\n{measure}")
    wait_until_complete(group)


def substitute_member_names(text: str, first: Machine, second: Machine) -> str:
    """Substitute these members' names for the manual's, in which pg1 is the leader."""
    names = {"pg1": first.name, "pg2": second.name}
    (names["pg3"],) = {"pg1", "pg2", "pg3"} - set(names.values())
    return re.sub(r"\bpg[123]\b", lambda found: names[found[0]], text)


def test_documented_first_backup_works(group: MachineGroup, client: Client) -> None:
    """Covers docs/backups.md."""
    heading = "The first backup"
    (file,) = blocks_under("backups.md", heading, "ini")
    package, commands = blocks_under("backups.md", heading)
    for member in members(group):
        member.run(package)
        member.write("/etc/pgbackrest.conf", file)
    first = leader(group)
    assert "Any point in time since" in first.run(with_exports(commands))

    # Run the weekday job every minute. Only the leader makes a backup.
    (nightly,) = blocks_under("backups.md", heading, "")
    for member in members(group):
        line = group.localize(nightly).replace(
            members(group)[0].address, member.address
        )
        member.run("apt-get install --yes cron")
        member.write("/etc/cron.d/backup", line.replace("0 2 * * 1-6", "* * * * *"))
    listing = with_exports("regnalctl backup")
    wait_for("a second backup", lambda: " diff " in first.run(listing))
    for member in members(group):
        member.run("rm /etc/cron.d/backup")

    verify, timer = blocks_under("backups.md", "Verify and monitor backups")[
        0
    ].splitlines()
    assert "every row of it read" in first.run(with_exports(verify))
    first.run(timer)
    first.run("systemctl start regnal-verify-backup")
    client.is_writing()


BARMAN = """[main]
description = the cluster
conninfo = {0} user=postgres password=change-me-1 dbname=postgres
streaming_conninfo = {0} user=replicator password=change-me-2
backup_method = postgres
archiver = on
immediate_checkpoint = on
"""


def test_restore_from_remote_barman(group: MachineGroup, client: Client) -> None:
    """docs/backups.md, on the host of the client."""
    (section,) = re.findall(
        r"\*\*Barman\*\* on a host.*?```sh\n(.*?)```",
        (ROOT / "docs" / "backups.md").read_text(),
        re.S,
    )
    host = group.machines["client"]
    host.run("apt-get install --yes barman openssh-server /tmp/regnal_*.deb")
    for member in members(group):
        member.run("apt-get install --yes barman-cli openssh-server")
    set_up_ssh(host, "barman", members(group), "postgres")
    options = f"--directory /root/certificates barman={host.address}"
    unpack = "tar -xf /root/certificates/barman.tar -C /tmp"
    own = "install -o barman -m 600 /tmp/tls/host.pem /var/lib/barman/host.pem"
    host.run(f"regnal certificates {options}; {unpack}; {own}")
    hosts = ",".join(member.address for member in members(group))
    server = (
        f"host={hosts} target_session_attrs=read-write "
        "sslcert=/var/lib/barman/host.pem sslkey=/var/lib/barman/host.pem"
    )
    host.write("/etc/barman.d/main.conf", BARMAN.format(server))
    first = leader(group)
    first.run(with_exports(section.replace("10.0.0.9", host.address)))
    host.run(
        "runuser -u barman -- barman cron; "
        "runuser -u barman -- barman switch-wal --force --archive main; "
        "runuser -u barman -- barman backup --wait main"
    )
    first.run("sleep 1.1; runuser -u postgres -- psql -c 'CREATE TABLE precious ()'")
    command = "runuser -u postgres -- psql -Atc 'SELECT clock_timestamp()'"
    timestamp = first.run(command).strip()
    first.run("runuser -u postgres -- psql -c 'DROP TABLE precious'")
    first.run(with_exports(f"regnalctl restore --to '{timestamp}' --force"))
    first.run(with_exports("regnalctl restore --accept"))
    wait_until_complete(group)
    for member in members(group):
        member.run("runuser -u postgres -- psql -c 'TABLE precious'")
    client.is_writing()


def set_up_ssh(one: Machine, user: str, others: Sequence[Machine], other: str) -> None:
    """Set up passwordless ssh in both directions between `one` and the other machines."""
    make = "runuser -l {} -c \"ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519\""
    accounts = [(one, user), *((machine, other) for machine in others)]
    keys = {
        machine.name: machine.run(f"{make.format(name)}; cat ~{name}/.ssh/*.pub")
        for machine, name in accounts
    }
    for machine, name in accounts:
        partners = others if machine is one else [one]
        allowed = "".join(keys[partner.name] for partner in partners)
        machine.run(
            f"runuser -l {name} -c \"echo '{allowed}' > ~/.ssh/authorized_keys\"; "
            "systemctl start ssh"
        )
    for machine, _ in accounts:
        partners = others if machine is one else [one]
        addresses = " ".join(partner.address for partner in partners)
        machine.run(f"ssh-keyscan {addresses} > /etc/ssh/ssh_known_hosts")


def test_runbook_commands_work(
    group: MachineGroup, client: Client, package: Path
) -> None:
    """Run all blocks even if one fails, because setting up the machines is expensive."""
    for member in members(group):
        member.receive(package)  # a rebooted machine has lost its /tmp
        member.run("chown postgres /srv")
    (incident,) = blocks_under("start.md", "6. A switchover")
    leader(group).run(with_exports(incident))
    failures = []
    for block in (b for page in RUNBOOKS for b in blocks(ROOT / "docs" / page, "sh")):
        if block.heading in SKIPPED_SECTIONS:
            continue
        wait_until_complete(group)
        first, second = leader(group), member_with_role(group, "Quorum Standby")
        text = substitute_member_names(group.localize(block.text), first, second)
        try:
            first.run(with_exports(f"export PGPASSWORD=change-me-2\n{text}"))
        except AssertionError as failure:
            failures.append(str(failure))
    assert not failures, "\n".join(failures)
    client.is_writing()


def test_a_standby_changes_its_port_and_directories(group):
    wait_until_complete(group)
    standby = member_with_role(group, "Quorum Standby")
    standby.run(
        """systemctl stop regnal
        install -d -o postgres /wal /data
        mv /var/lib/postgresql/15/main /var/lib/postgresql/15/main.journal /data
        cd /data/main
        runuser -u postgres -- sh -c 'mv pg_wal /wal/main && ln -s /wal/main pg_wal'
        sed -i -e 's|:5432|:5433|; s|/var/lib/postgresql/15/main|/data/main|' \\
            -e '/^postgresql:/a\\  basebackup: [{waldir: /wal/main}]' /etc/regnal/regnal.yml
        systemctl start regnal"""
    )
    wait_for("the new port", lambda: re.search(":5433.*streaming", standby.run(LIST)))
    standby.run(with_exports(f"regnalctl reinit main {standby.name} --force --wait"))
    wait_until_complete(group)
    assert standby.run("readlink /data/main/pg_wal") == "/wal/main\n"


def test_the_whole_cluster_is_stopped_and_started(group):
    stop, start = blocks_under("operate.md", "Stop and start the whole cluster")
    wait_until_complete(group)
    first = leader(group)
    standbys = [one for one in members(group) if one is not first]
    for member in (*standbys, first):
        member.run(stop)
        member.run("! pgrep -x postgres")
    first.run(with_exports(start))
    assert leader(group) is first
    on_all(standbys, lambda member: member.run(with_exports(start)))
    wait_until_complete(group)
    assert leader(group) is first
