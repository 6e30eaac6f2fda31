"""Report the errors of the bridges as errors of a command."""

from collections.abc import Callable
from functools import update_wrapper
from typing import Any, cast

import click

from regnal.bridges.backups.interface import BackupToolFailed
from regnal.bridges.postgres.errors import OperationError
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.messages.masking import masked_text
from regnal.operations.errors import CommandError


def report_tool_errors[F: Callable[..., Any]](command: F) -> F:
    """Decorate a command so that a failure of a backup tool or of a file operation is
    reported without a traceback, and secrets in error messages are masked.
    """

    def wrapper(*arguments: Any, **options: Any) -> Any:
        try:
            return command(*arguments, **options)
        except BrokenPipeError:
            raise  # click handles a closed pipe.
        except (BackupToolFailed, RestoreError, OperationError, OSError) as error:
            raise click.ClickException(masked_text(str(error))) from error
        except click.UsageError:
            raise
        except (CommandError, click.ClickException) as error:
            # It can quote archive_command.
            masked = masked_text(str(error))
            if masked == str(error):
                raise
            raise click.ClickException(masked) from None

    return cast(F, update_wrapper(wrapper, command))
