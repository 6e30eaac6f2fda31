"""Run the daemon, and report startup errors on standard error.

This module does not import click, which would otherwise stay in memory for the daemon's
lifetime.
"""

import logging
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from regnal.bridges.dcs.interface import DCSMisconfigured
from regnal.bridges.http.options import UnusableOptions
from regnal.bridges.postgres.provision.saved_files import recover_saved_files
from regnal.configuration.journald import print_error
from regnal.configuration.log_setup import STUCK_STATUS, LogSystem, log_options
from regnal.configuration.problems import ConfigurationError, NothingConfigured
from regnal.configuration.source import ConfigurationSource
from regnal.journal.paths import JournalUnusable
from regnal.runtime import sd_notify
from regnal.runtime.daemon import Daemon, StartupRejected
from regnal.runtime.malloc_tuning import tune_malloc
from regnal.runtime.options import postgres_options
from regnal.runtime.pid1 import fork_if_pid1
from regnal.runtime.preflight import startup_problems, startup_warnings

logger = logging.getLogger(__name__)


def run_daemon(
    config: Path | None, on_missing_configuration: Callable[[], None] = lambda: None
) -> NoReturn:
    """Run the daemon, then exit the process. The callback is invoked if no
    configuration is found.
    """
    fork_if_pid1()
    tune_malloc()
    notifier = sd_notify.from_environment()
    logs = LogSystem()
    logs.install()
    status = 1
    try:
        status = _run(config, logs, notifier)
    except (
        ConfigurationError,
        JournalUnusable,
        UnusableOptions,
        DCSMisconfigured,
    ) as error:
        print_error(f"regnal: {error}")
        if isinstance(error, NothingConfigured):
            on_missing_configuration()
    except StartupRejected as error:
        logger.critical("%s", error)
        if not logs.is_on_stderr:
            print_error(f"regnal: {error}")
    finally:
        is_flushed = logs.close()
    sys.exit(status if is_flushed else STUCK_STATUS)


def _run(
    config: Path | None, logs: LogSystem, notifier: sd_notify.ServiceManager
) -> int:
    source = ConfigurationSource(config, os.environ)
    effective = source.load()
    recover_saved_files(postgres_options(effective))  # The checks may need them.
    problems = startup_problems(effective)
    if problems:
        raise ConfigurationError(*problems)
    logs.configure(log_options(effective.document))
    for warning in startup_warnings(effective):
        logger.warning("%s", warning)
    return Daemon(source, effective, logs, notifier).run()
