"""`regnal raft-controller`: run a voting node of the embedded Raft on a host without
PostgreSQL.

With two members, this provides the third node, so that the group tolerates one failure.
"""

import logging
import os
import signal
import sys
import threading
from pathlib import Path

import click

from regnal.bridges.dcs.clock import boottime
from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.dcs.raft.node import RaftNode
from regnal.bridges.dcs.raft.settings import RaftSettings, raft_settings
from regnal.cli.version import version_text
from regnal.configuration.local import LocalSource
from regnal.configuration.log_setup import LogSystem, log_options
from regnal.configuration.merge import merge
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.tree import Document
from regnal.messages.base import Seconds
from regnal.runtime import sd_notify

logger = logging.getLogger(__name__)

SIGNALS = {signal.SIGTERM, signal.SIGINT, signal.SIGHUP}

FIRST_CONTACT_TIMEOUT: Seconds = 5.0
"""Time after startup at which a warning is logged if no majority was reached. An
election takes about a second.
"""


@click.command("raft-controller")
@click.argument("config", type=click.Path(path_type=Path), required=False)
@click.option("--version", is_flag=True, help="Print name and version.")
@click.pass_context
def raft_controller_command(
    context: click.Context, config: Path | None, version: bool
) -> None:
    """Run a voting node of the embedded Raft, without PostgreSQL.

    CONFIG is a YAML file with the same `raft` and `log` sections as a member's
    configuration. Without CONFIG, the configuration is read from PATRONI_CONFIGURATION
    or the PATRONI_RAFT_* environment variables. SIGTERM and SIGINT stop the node.
    """
    if version:
        program = context.find_root().info_name or "regnal"
        click.echo(f"{program} {version_text(program)}")
        return
    notifier = sd_notify.from_environment()
    # Block the signals before any thread starts, because threads inherit the mask. A
    # signal delivered to another thread would terminate the process.
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    logs = LogSystem()
    logs.install()
    try:
        document = LocalSource(config, os.environ).read(is_complete=False).document
        settings = _settings(document, config)
        logs.configure(log_options(merge({}, document)))
        _run_node(settings, notifier)
    except (ConfigurationError, DCSMisconfigured) as error:
        click.echo(f"{context.info_name}: {error}", err=True)
        sys.exit(1)
    finally:
        logs.close()


def _settings(document: Document, config: Path | None) -> RaftSettings:
    section = document.get("raft", {})
    if not section.get("self_addr"):
        if config is not None and not config.exists():
            raise DCSMisconfigured(
                f"{config}: does not exist; specify a configuration file"
            )
        raise DCSMisconfigured(
            "raft.self_addr: is missing; specify the host:port by which the other nodes "
            "reach this one"
        )
    return raft_settings(section, observer=False)


def _run_node(settings: RaftSettings, notifier: sd_notify.ServiceManager) -> None:
    node = RaftNode(settings, boottime)
    contact = _ContactLogger(node, str(settings.self_addr))
    node.call_on_change(contact.log_change)
    node.start()
    notifier.ready()
    logger.info("Voting as %s.", settings.self_addr)
    contact_timer = threading.Timer(
        FIRST_CONTACT_TIMEOUT, contact.warn_if_never_in_contact
    )
    contact_timer.daemon = True
    contact_timer.start()
    # Wait without a timeout. A timed wait reports a spurious signal if the process is
    # suspended for longer than the timeout and then resumed.
    while signal.sigwait(SIGNALS) == signal.SIGHUP:
        logger.info("A changed configuration takes effect at the next start.")
    contact_timer.cancel()
    notifier.stopping()
    node.close()


class _ContactLogger:
    """A logger for gaining and losing contact with the Raft majority."""

    def __init__(self, node: RaftNode, address: str) -> None:
        self._node = node
        self._address = address
        self._last_logged: bool | None = None
        """The contact state that was last logged, or None if nothing has been logged
        yet.
        """

    def log_change(self) -> None:
        in_contact = self._node.in_contact
        if in_contact and not self._last_logged:
            logger.info("In contact with a majority of the Raft nodes.")
        elif self._last_logged and not in_contact:
            logger.warning("Lost contact with the majority of the Raft nodes.")
        else:
            return
        self._last_logged = in_contact

    def warn_if_never_in_contact(self) -> None:
        if self._last_logged is None and not self._node.in_contact:
            self._last_logged = False
            logger.warning(
                (
                    "No contact with a majority of the Raft nodes. Check that the others are "
                    "running and can reach %s."
                ),
                self._address,
            )
