"""Run initdb on directories that may be the root of a volume."""

import dataclasses

from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.data_directory import is_empty, reporting_errors
from regnal.bridges.postgres.pgdata.linked_directories import STAGING
from regnal.bridges.postgres.pgdata.staging import needs_staging, unstage
from regnal.bridges.postgres.pgdata.tool_options import read_tool_options
from regnal.bridges.postgres.process.run import CancelToken
from regnal.bridges.postgres.provision.clone_check import check_destination
from regnal.bridges.postgres.provision.destinations import read_destinations
from regnal.bridges.postgres.provision.initial_hba import (
    demand_passwords,
    types_to_protect,
)
from regnal.bridges.postgres.server.initdb import initdb_arguments, run_initdb
from regnal.messages.reasons import because


def create_cluster(options: PostgresOptions, cancel: CancelToken) -> None:
    """Run initdb, and protect the local connections. Raises OperationError and Cancelled."""
    configured = initdb_arguments(options)
    kinds = types_to_protect(options, read_tool_options(configured))
    arguments = [*configured, *(f"--auth-{kind}=reject" for kind in kinds)]
    bootstrap = {**options.bootstrap, "initdb": arguments}
    _run_staged_if_needed(dataclasses.replace(options, bootstrap=bootstrap), cancel)
    with reporting_errors(options.data_dir):
        demand_passwords(options, kinds)


def _run_staged_if_needed(options: PostgresOptions, cancel: CancelToken) -> None:
    data_dir = options.data_dir
    tool_options = read_tool_options(initdb_arguments(options))
    destinations = read_destinations(data_dir, tool_options)
    with reporting_errors(data_dir):
        if not needs_staging((data_dir, *destinations.external_directories)):
            run_initdb(options, cancel)
            return
        # Staging bypasses initdb's own refusal to overwrite a cluster.
        if not is_empty(data_dir):
            raise OperationError(
                because("DATA_DIRECTORY_INVALID", directory=str(data_dir))
            )
        for directory in destinations.external_directories:
            check_destination(options, directory)
        _, *arguments = destinations.arguments()
        staged = dataclasses.replace(
            options,
            data_dir=data_dir / STAGING,
            bootstrap={**options.bootstrap, "initdb": arguments},
        )
        run_initdb(staged, cancel)
        unstage(data_dir)
