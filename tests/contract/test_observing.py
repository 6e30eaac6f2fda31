"""An observer next to Patroni changes nothing and reports incidents."""

import http.client
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.demo.binaries import unprivileged_user
from regnal.demo.ports import free_ports
from tests.contract.product import (
    CREDENTIALS,
    NAMES,
    ProductCluster,
    basic_auth,
    find_patroni,
    link_regnal_as_patroni,
    running,
)
from tests.servers.etcd import EtcdCluster, needs_strace
from tests.servers.nats import NatsServer, needs_nats
from tests.servers.otlp import http_collector
from tests.servers.ports import free_port
from tests.servers.webhook import receiving
from tests.waiting import wait_for

pytestmark = pytest.mark.server

REGNAL = Path(sys.executable).parent / "regnal"
MODIFYING_SYSCALLS = (
    "execve,openat,creat,unlinkat,unlink,rename,renameat2,mkdir,chmod,truncate,kill"
)
"""System calls that modify files or signal processes."""

WRITES = re.compile(r'openat\([^"]*"([^"]+)", [A-Z_|]*O_(?:WRONLY|RDWR|CREAT)')
OTHERS = re.compile(r'(?:creat|unlink|rename|mkdir|chmod|truncate)\w*\([^"]*"([^"]+)"')


@pytest.fixture(scope="module")
def patroni_cluster(environment: Path, etcd: EtcdCluster) -> Iterator[ProductCluster]:
    """A separate Patroni cluster, because these tests crash it and replace its members."""
    programs = find_patroni()
    if programs is None:
        pytest.skip("Patroni is not installed; run `make servers`")
    folder = environment / "observed"
    dcs = {"etcd3": {"hosts": etcd.hosts}}
    side = ProductCluster("observed", programs, folder, lambda _: dcs)
    with running(side):
        yield side


@contextmanager
def observed(
    side: ProductCluster,
    member: str,
    *tracer: str | Path,
    options: Sequence[object] = (),
) -> Iterator[Path]:
    """Run an observer for this member and yield its journal directory."""
    others, user = side.directory.glob("observed-*"), unprivileged_user()
    journal = side.directory / f"observed-{len(list(others))}"
    command = [REGNAL, "observe", side.members[member].file, "--journal", journal]
    observer = subprocess.Popen(
        [*tracer, *command, *map(str, options)],
        user=user.uid,
        group=user.gid,
        extra_groups=None if user.uid is None else [],
        cwd="/",
        env={**os.environ, "PYTHONDONTWRITEBYTECODE": "1"},
    )
    try:
        wait_for("the first poll", lambda: b"daemons_asked" in journal_bytes(journal))
        yield journal
    finally:
        observer.terminate()
        observer.wait()


@contextmanager
def extra_configuration(
    side: ProductCluster, member: str, sections: dict[str, object]
) -> Iterator[None]:
    """Temporarily add sections to a member's configuration. Patroni ignores unknown
    ones.
    """
    file = side.members[member].file
    before = file.read_text()
    file.write_text(yaml.safe_dump(yaml.safe_load(before) | sections))
    yield
    file.write_text(before)


def crash(side: ProductCluster, member: str) -> None:
    """Kill the member's postmaster and wait until the daemon has restarted it."""
    file = side.members[member].home / "data" / "postmaster.pid"
    postmaster = file.read_text().split()[0]
    os.kill(int(postmaster), signal.SIGKILL)
    wait_for(
        "a new postmaster",
        lambda: file.exists() and file.read_text().split()[:1] != [postmaster],
    )
    side.wait_until_healthy()


def http_get(port: int, path: str) -> str:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as client:
        client.request("GET", path)
        return client.getresponse().read().decode()


def journal_bytes(journal: Path) -> bytes:
    return b"".join(path.read_bytes() for path in journal.glob("*.jsonl"))


@pytest.mark.slow
@needs_strace
def test_observer_writes_only_its_journal(patroni_cluster: ProductCluster) -> None:
    trace = patroni_cluster.directory / "trace"
    port = free_port()
    tracer = ("strace", "-Dfe", MODIFYING_SYSCALLS, "-o", trace)
    with observed(patroni_cluster, "a", *tracer, options=("--listen", port)) as journal:
        wait_for("the list of incidents", lambda: has_listed(trace.read_text()))
        assert json.loads(http_get(port, "/cluster"))["scope"] == patroni_cluster.scope
    wait_for("strace to exit", lambda: "+++ exited with 0" in trace.read_text())
    calls = trace.read_text()
    changed = {Path(path) for path in (*WRITES.findall(calls), *OTHERS.findall(calls))}
    outside = {p for p in changed if p != journal and journal not in p.parents}
    # The process that lists incidents raises its own OOM score.
    assert {path.name for path in outside} <= {"null", "oom_score_adj"}
    assert "kill(" not in calls


def has_listed(calls: str) -> bool:
    lister = re.search(r'^(\d+) +execve\(.*"--list"', calls, re.MULTILINE)
    return lister is not None and f"{lister[1]} +++ exited with 0" in re.sub(
        " +", " ", calls
    )


@pytest.mark.slow
def test_crash_under_patroni_is_explained(patroni_cluster: ProductCluster) -> None:
    with observed(patroni_cluster, "a") as journal:
        crash(patroni_cluster, "a")
        wait_for("the explanation", lambda: "a resumed" in explain_output(journal))
        cause = "PostgreSQL on a crashed, was killed, or was stopped in immediate mode;"
        assert cause in explain_output(journal)


@pytest.mark.slow
@needs_nats
def test_observer_publishes_crash_to_http_webhook_nats_and_otlp(
    patroni_cluster: ProductCluster, tmp_path: Path
) -> None:
    port = free_port()
    with (
        NatsServer(tmp_path) as nats,
        http_collector() as collector,
        receiving() as hook,
        extra_configuration(
            patroni_cluster,
            "a",
            {
                "nats": {"servers": [nats.url]},
                "webhooks": [{"url": hook.url}],
                "otel": {"endpoint": collector.endpoint, "metrics": True},
            },
        ),
        observed(patroni_cluster, "a", options=("--listen", port)),
    ):
        crash(patroni_cluster, "a")

        def result() -> list[Any]:
            return [json.loads(one.body)["type"] for one in hook.received]

        wait_for("the webhook", lambda: "regnal.postgres.crashed.v1" in result())
        wait_for("the trace", lambda: collector.spans)
        wait_for("the metrics", lambda: collector.points)
        subject = f"regnal.events.{patroni_cluster.scope}.a.postgres.crashed"
        wait_for(
            "the event in the stream",
            lambda: subject in [one.subject for one in nats.received("REGNAL_EVENTS")],
        )
        wait_for(
            "the incident on the page",
            lambda: "postgres_killed" in http_get(port, "/incidents"),
        )
        lasted = f'regnal_observed_last_outage_seconds{{scope="{patroni_cluster.scope}",name="a"}}'
        assert re.search(rf"{re.escape(lasted)} [1-9]", http_get(port, "/metrics"))


@pytest.mark.slow
def test_doctor_checks_a_patroni_cluster(patroni_cluster: ProductCluster) -> None:
    command = [REGNAL, "doctor", "-f", "json", "-c", patroni_cluster.members["a"].file]
    result = json.loads(
        subprocess.run(command, capture_output=True, check=False).stdout
    )
    assert "max_slot_wal_keep_size" in json.dumps(result["findings"])
    assert "critical" not in {one["severity"] for one in result["findings"]}


@pytest.mark.slow
def test_daemon_explains_observed_incidents_after_migration(
    patroni_cluster: ProductCluster, environment: Path
) -> None:
    with observed(patroni_cluster, "b") as journal:
        crash(patroni_cluster, "a")
        wait_for("the incident", lambda: list_incidents(journal))
    incident = list_incidents(journal)[-1]["name"]
    home = patroni_cluster.members["b"].home
    past = journal.rename(home / "data.observed.journal")
    patroni_cluster.stop("b")
    patroni_cluster.start("b", link_regnal_as_patroni(environment / "ours"))
    try:
        patroni_cluster.wait_until_healthy()
        path = f"/explain?incident={incident}&format=text"
        account = {"Authorization": basic_auth(*CREDENTIALS)}
        result = patroni_cluster.request("b", "GET", path, headers=account)
        assert result.status == 200, result.body
        assert result.body.startswith(f"{incident}: the primary was interrupted")
        # The journals from before and after the migration can be read together.
        assert incident in {
            one["name"] for one in list_incidents(past, home / "data.journal")
        }
    finally:
        patroni_cluster.stop("b")
        patroni_cluster.start("b")
        patroni_cluster.wait_until_healthy()


def list_incidents(*journals: Path) -> list[Any]:
    command = [REGNAL, "explain", "--list", "-f", "json", *journals]
    result = subprocess.run(command, capture_output=True, check=False).stdout
    return list(json.loads(result or "[]"))


@pytest.fixture
def patroni_on_raft(environment: Path) -> Iterator[ProductCluster]:
    """Two Patroni members that are both voters of the embedded Raft DCS."""
    programs = find_patroni()
    if programs is None:
        pytest.skip("Patroni is not installed; run `make servers`")
    folder = environment / "raft"
    ports = dict(zip(NAMES, free_ports(len(NAMES)), strict=True))

    def dcs(name: str) -> dict[str, object]:
        others = [f"127.0.0.1:{port}" for other, port in ports.items() if other != name]
        own = f"127.0.0.1:{ports[name]}"
        data = str(folder / name / "raft")
        return {"raft": {"self_addr": own, "partner_addrs": others, "data_dir": data}}

    side = ProductCluster("raft", programs, folder, dcs)
    try:
        for name in NAMES:
            side.start(name)
        wait_for("a leader", lambda: any(map(side.is_healthy, NAMES)))
        yield side
    finally:
        side.kill_all()


@pytest.mark.slow
def test_patroni_cluster_on_raft_is_observed_through_its_members(
    patroni_on_raft: ProductCluster,
) -> None:
    former, successor = sorted(NAMES, key=patroni_on_raft.is_healthy, reverse=True)
    with observed(patroni_on_raft, former) as journal:
        order = ("switchover", "--leader", former, "--candidate", successor, "--force")
        assert "Successfully" in patroni_on_raft.ctl(*order).stdout
        patroni_on_raft.wait_until_healthy(successor)
        expected = (
            f"Probably a switchover from {former} was requested (PostgreSQL was shut down "
            f"cleanly); {successor} took over"
        )
        wait_for("the explanation", lambda: expected in explain_output(journal))
    command = [REGNAL, "doctor", "-c", patroni_on_raft.members[former].file]
    result = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    assert "max_slot_wal_keep_size" in result
    assert "critical" not in result


def explain_output(journal: Path) -> str:
    command = [REGNAL, "explain", journal]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    return " ".join(result.stdout.split())
