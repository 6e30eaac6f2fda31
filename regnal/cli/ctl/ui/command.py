"""`ui`: serve the console for all clusters in the DCS namespace."""

import secrets
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import click

from regnal.bridges.http.options import BasicCredentials, RestOptions, UnusableOptions
from regnal.bridges.http.server import HttpServer
from regnal.bridges.schema.addresses import HostPort, is_loopback
from regnal.cli.ctl.session import CtlSession, pass_session
from regnal.cli.ctl.ui.namespace import Namespace
from regnal.cli.ctl.ui.server import ConsoleApplication
from regnal.cli.listen_address import parse_listen_address
from regnal.operations.rest_client import RestClient

USER_NAME = "regnal"


@click.command("ui")
@click.argument("cluster_names", nargs=-1)
@click.option(
    "--listen",
    metavar="[HOST:]PORT",
    default="127.0.0.1:8010",
    show_default=True,
    callback=parse_listen_address,
    help="The address of the console. A port without a host listens on 127.0.0.1",
)
@click.option(
    "--allow-actions",
    is_flag=True,
    help="Enable switchover, failover, pause and resume, with a password that is "
    "printed at startup",
)
@pass_session
def ui_command(
    session: CtlSession,
    cluster_names: tuple[str, ...],
    listen: HostPort,
    allow_actions: bool,
) -> None:
    """Serve a web console for all clusters in the DCS namespace

    The clusters can run Regnal or Patroni. If CLUSTER_NAMES are given, only those are
    shown. The console is read-only by default, and runs until it is interrupted.
    """
    account = None
    if allow_actions:
        account = BasicCredentials(USER_NAME, secrets.token_urlsafe(12))
    namespace = Namespace(session, cluster_names)
    with serving_console(session, namespace, listen, account) as port:
        stopping = threading.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda number, frame: stopping.set())
        click.echo(f"The console is at http://{HostPort(listen.host, port)}/")
        if account is not None:
            click.echo(f"For actions, sign in as {USER_NAME} with {account.password}")
        if not is_loopback(listen.host):
            click.echo(
                "Warning: other hosts can view the console, without TLS or a password.",
                err=True,
            )
        if namespace.error is not None:
            click.echo(f"Warning: {namespace.error}", err=True)
        stopping.wait()


@contextmanager
def serving_console(
    session: CtlSession,
    namespace: Namespace,
    listen: HostPort,
    account: BasicCredentials | None,
) -> Iterator[int]:
    """Serve the console and yield its port. Without `account`, it is read-only."""
    options = RestOptions(
        listen_host=listen.host,
        listen_port=listen.port,
        connect_host=listen.host,
        connect_port=listen.port,
        tls=None,
        credentials=account,
        allowlist=(),
        allowlist_include_members=False,
        http_extra_headers={},
        https_extra_headers={},
        server_tokens="original",
        request_queue_size=64,
        thread_pool_size=1,
        listen_option="--listen",
    )
    with ExitStack() as stack:
        stack.callback(namespace.release)
        members = None
        if account is not None:
            members = RestClient(session.client, "regnalctl ui")
            stack.callback(members.close)
        namespace.discover()
        server = HttpServer(ConsoleApplication(namespace, options, members), options)
        stack.callback(server.stop)
        try:
            server.start()
        except UnusableOptions as error:
            raise click.ClickException(str(error)) from error
        # Learn the members now, so that they can be queried during an outage of the DCS.
        server.submit(namespace.refresh())
        yield server.port
