"""`regnal pooler`: an agent that runs next to PgBouncer and keeps it pointed at the
primary.
"""

import asyncio
import logging
import os
import signal
import sys
from pathlib import Path

import click

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.http.options import UnusableOptions
from regnal.configuration.journald import print_error
from regnal.configuration.local import LocalSource
from regnal.configuration.log_setup import LogSystem, log_options
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.schema import LOCAL_SCHEMA
from regnal.configuration.validation import with_defaults
from regnal.pooler.factory import create_agent

logger = logging.getLogger(__name__)


@click.command(
    "pooler",
    epilog="Example:  regnal pooler -c /etc/regnal/regnal.yml  |  docs/poolers.md",
)
@click.option(
    "-c",
    "--config-file",
    "config",
    type=click.Path(path_type=Path, exists=True, dir_okay=True),
    help="Configuration with the `pooler` section, and either the DCS or a list of members.",
)
def pooler_command(config: Path | None) -> None:
    """Keep a PgBouncer pointed at the primary.

    During a switchover or restart, PgBouncer's clients wait instead of receiving
    errors.
    """
    logs = LogSystem()
    logs.install()
    try:
        document = LocalSource(config, os.environ).read(is_complete=False).document
        logs.configure(log_options(with_defaults(LOCAL_SCHEMA, document)))
        asyncio.run(_run(document))
    except (ConfigurationError, DCSMisconfigured, UnusableOptions) as error:
        print_error(f"regnal pooler: {error}")
        sys.exit(1)
    finally:
        logs.close()


async def _run(document: dict[str, object]) -> None:
    stop, loop = asyncio.Event(), asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    loop.add_signal_handler(
        signal.SIGHUP,
        logger.info,
        "Ignoring SIGHUP. Restart the agent to apply a change.",
    )
    agent, members = create_agent(document, loop)
    members.start()
    try:
        await agent.run(stop)
    finally:
        members.stop()
