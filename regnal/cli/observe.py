"""`regnal observe`: record a journal of a cluster that another daemon manages, without
changing the cluster.
"""

import logging
import os
import sys
from pathlib import Path

import click

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.http.auth import MEMBERS_ONLY, MEMBERS_ONLY_REMEDY
from regnal.bridges.http.options import UnusableOptions
from regnal.bridges.schema.addresses import HostPort
from regnal.cli.listen_address import parse_listen_address
from regnal.configuration.journald import print_error
from regnal.configuration.log_setup import LogSystem, log_options
from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource
from regnal.journal.paths import JournalUnusable
from regnal.runtime.observer import Observer
from regnal.runtime.options import observer_journal_directories, rest_options

logger = logging.getLogger(__name__)


@click.command(
    "observe",
    epilog="Example:  regnal observe /etc/patroni/patroni.yml  |  then: regnal explain DIR",
)
@click.argument("config", type=click.Path(path_type=Path), required=False)
@click.option(
    "--journal",
    type=click.Path(path_type=Path, file_okay=False),
    help="Journal directory.  [default: beside the journal that a daemon would use, normally next to the data directory]",
)
@click.option(
    "--listen",
    metavar="[HOST:]PORT",
    callback=parse_listen_address,
    help=(
        "Serve the cluster status, incidents and metrics at this address. A port without a "
        "host listens on 127.0.0.1.  [default: disabled]"
    ),
)
def observe_command(
    config: Path | None, journal: Path | None, listen: HostPort | None
) -> None:
    """Record a journal of a cluster that Patroni or another Regnal daemon manages.

    CONFIG is the configuration file of the daemon on this host. The observer writes
    only its own journal. It changes no DCS key and no other file.
    """
    logs = LogSystem()
    logs.install()
    try:
        source = ConfigurationSource(config, os.environ)
        effective = source.load()
        logs.configure(log_options(effective.document))
        if rest_options(effective).is_members_only:
            logger.warning(
                "After a migration to Regnal: %s. For any other client, %s.",
                MEMBERS_ONLY,
                MEMBERS_ONLY_REMEDY,
            )
        directory = journal or observer_journal_directories(effective)[0]
        Observer(source, effective, directory.absolute(), listen).run()
    except (
        ConfigurationError,
        JournalUnusable,
        DCSMisconfigured,
        UnusableOptions,
    ) as error:
        print_error(f"regnal observe: {error}")
        sys.exit(1)
    finally:
        logs.close()
