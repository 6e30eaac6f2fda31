"""Comment out rejected settings in the configuration files that Regnal otherwise leaves
unchanged.

These files can come from an older PostgreSQL version. A parameter that no longer exists
prevents startup and makes every reload fail (WAIT-11).
"""

import logging

from regnal.bridges.postgres.guc.server_check import find_rejected_values
from regnal.bridges.postgres.options import PostgresOptions
from regnal.bridges.postgres.pgdata.atomic_write import replace_file
from regnal.bridges.postgres.pgdata.binary_version import (
    binary_version,
    major_of,
    major_version,
)
from regnal.bridges.postgres.pgdata.conf_syntax import comment_out, parse_assignments
from regnal.bridges.postgres.pgdata.config_paths import base_file, file_mode, read_file
from regnal.bridges.postgres.pgdata.parameters import NOT_SETTABLE, exclude_names
from regnal.bridges.postgres.server.recovery_files import AUTO_CONF

logger = logging.getLogger(__name__)


def comment_out_invalid_settings(options: PostgresOptions) -> None:
    """Comment out rejected settings in the base file and postgresql.auto.conf. The
    administrator's `custom_conf` file is not changed.

    Raises OSError.
    """
    for path in (base_file(options), options.data_dir / AUTO_CONF):
        while (text := read_file(path)) is not None:
            rejected = find_rejected_values(
                options, exclude_names(parse_assignments(text), NOT_SETTABLE)
            )
            # Binaries of another major version reject parameters that are valid for the data.
            if not rejected or major_of(binary_version(options)) != major_version(
                options
            ):
                break
            replace_file(path, comment_out(text, rejected), file_mode(options, path))
            for name, reason in rejected.items():
                logger.warning("Commented out %s in %s: %s.", name, path, reason)
