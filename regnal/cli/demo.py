"""`regnal demo`: demonstrate a failover on the local machine in about two minutes."""

import os
import secrets
import shutil
import signal
import sys
import tempfile
from functools import partial
from pathlib import Path
from types import FrameType

import click
from psycopg2.extensions import make_dsn, parse_dsn

from regnal.cli.sample import RECOMMENDED_SETTINGS
from regnal.demo.binaries import (
    DemoFailed,
    postgres_directory,
    unprivileged_user,
)
from regnal.demo.cluster import ClusterPlan, DemoCluster, DemoMember, Document
from regnal.demo.scenario import Demonstration, DemoReport, format_summary

_REST_USER = "admin"

_NEXT_STEPS = """
To keep the cluster running afterward:  {regnal} demo --keep
To set up a cluster on your own hosts:  {regnal} manual start"""


@click.command(
    "demo",
    epilog="Examples:  regnal demo  |  regnal demo --async  |  regnal demo --keep",
)
@click.option(
    "--sync/--async",
    default=True,
    show_default=True,
    help="Use synchronous replication, with no data loss and early takeover by the standbys.",
)
@click.option("--keep", is_flag=True, help="Leave the cluster running at the end.")
@click.option(
    "--ttl",
    default=20,
    show_default=True,
    type=click.IntRange(20),
    help="Duration of the leader lease, in seconds.",
)
def demo_command(sync: bool, keep: bool, ttl: int) -> None:
    """Demonstrate a failover and a switchover of a real cluster under load.

    The demo starts three members with the embedded Raft, on free loopback ports and in
    a private temporary directory, while a client commits rows continuously. It kills the
    primary's daemon and PostgreSQL, lets the former primary rejoin, and then performs a
    switchover. Finally it reports lost rows and write outages, and explains the
    journals. A random password keeps other users out.

    Ctrl-C stops the demo and cleans up. The exit status is 0 only if every step
    succeeded.
    """
    signal.signal(signal.SIGTERM, _interrupt)
    os.umask(0o077)  # the members inherit it
    directory = Path(tempfile.mkdtemp(prefix="regnal-demo-"))
    cluster = None
    kept, failed = False, True
    try:
        cluster = _create_cluster(directory, sync=sync, ttl=ttl)
        demonstration = Demonstration(cluster, echo=click.echo, early_takeover=sync)
        report = demonstration.run()
        click.echo(format_summary(report, synchronous=sync))
        kept, failed = keep, False
        if _has_lost_rows(report, sync=sync):
            raise DemoFailed("acknowledged rows are missing in synchronous mode")
    except DemoFailed as error:
        click.echo(f"regnal demo: {error}", err=True)
        sys.exit(1)
    except KeyboardInterrupt:
        failed = False
        click.echo("\nInterrupted; stopping all processes of the demo.", err=True)
        sys.exit(130)
    finally:
        if kept and cluster is not None:
            click.echo(_usage_hints(cluster, directory))
        else:
            _clean_up(cluster, directory, failed=failed)
            if not failed:
                click.echo(_NEXT_STEPS.format(regnal=_program_path("regnal")))


def _create_cluster(directory: Path, *, sync: bool, ttl: int) -> DemoCluster:
    bin_dir = postgres_directory()
    user = unprivileged_user()
    click.echo(f"PostgreSQL from {bin_dir}, as the user {user.name}, in {directory}")
    password = secrets.token_hex(16)
    return DemoCluster(
        ClusterPlan(
            directory=directory,
            bin_dir=bin_dir,
            user=user,
            synchronous=sync,
            ttl=ttl,
            loop_wait=max(1, ttl // 4),
            retry_timeout=max(3, ttl // 4),
            password=password,
        ),
        amend=partial(_amend, password=password, sync=sync),
    )


def _amend(_: DemoMember, document: Document, *, password: str, sync: bool) -> None:
    """Require the password on every port, because all local users can reach loopback."""
    credentials = {"username": _REST_USER, "password": password}
    document["restapi"]["authentication"] = credentials
    document["raft"]["password"] = password
    # These lines replace those of initdb, instead of following them.
    document["postgresql"]["pg_hba"] = document["bootstrap"].pop("pg_hba")
    if sync:
        document["bootstrap"]["dcs"] |= RECOMMENDED_SETTINGS


def _clean_up(cluster: DemoCluster | None, directory: Path, *, failed: bool) -> None:
    """Stop the cluster and delete its directory. After a failure, keep the logs and
    journals.
    """
    if cluster is not None:
        cluster.stop()
    if failed and cluster is not None:
        click.echo(f"Logs and journals are kept in {directory}", err=True)
    else:
        shutil.rmtree(directory, ignore_errors=True)


def _has_lost_rows(report: DemoReport, *, sync: bool) -> bool:
    return sync and bool(report.missing)


def _interrupt(number: int, frame: FrameType | None) -> None:
    raise KeyboardInterrupt


def _usage_hints(cluster: DemoCluster, directory: Path) -> str:
    config = cluster.members[0].configuration
    journals = " ".join(str(member.journal) for member in cluster.members)
    daemons = " ".join(str(pid) for pid in cluster.daemon_pids())
    page = cluster.url(cluster.members[0], "ui")
    connection = parse_dsn(cluster.connection_string())
    password = connection.pop("password")  # every user can read a command line
    return f"""
The cluster is still running: {page}
To see its incidents there, log in as {_REST_USER} with the password {password}
Try:
  {_program_path("regnal")} explain {journals}
  {_program_path("regnalctl")} -c {config} switchover --force
  PGPASSWORD={password} psql "{make_dsn(**connection)}"
Stop it with:
  kill {daemons}; sleep 5; rm -r {directory}"""


def _program_path(program: str) -> str:
    """Return the program's name if it is on the PATH, and otherwise its full path, as
    is needed after `make demo`.
    """
    sibling = Path(sys.executable).with_name(program)
    return program if shutil.which(program) else str(sibling)
