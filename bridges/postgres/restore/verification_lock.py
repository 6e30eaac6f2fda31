"""Allow one `backup --verify` per member at a time, and clean up after one that was killed.

The lock file exists from before the temporary server is created until after it is removed. If
the file exists and is not locked, the server therefore belongs to a verification that has died.
"""

import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from regnal.bridges.host.files import path_exists
from regnal.bridges.postgres.restore.errors import (
    RestoreError,
)
from regnal.bridges.postgres.restore.lock_file import lock_directory
from regnal.bridges.postgres.restore.side_instance import MARKER_FILE, SideInstance


@contextmanager
def reserve_for_verification(server: SideInstance) -> Iterator[None]:
    """Reserve the server's directory, and remove the server afterwards.

    The log of a failed verification is kept next to the directory until one succeeds. Raises
    RestoreError if another verification or restore uses the directory.
    """
    conflict = (
        f"Another `regnalctl backup --verify` is using {server.folder}. Wait until it has "
        "finished"
    )
    with ExitStack() as stack:
        file, _, was_killed = lock_directory(server.folder, stack, conflict)
        if was_killed and path_exists(server.folder / MARKER_FILE):
            server.reporter.notify(
                f"Removing {server.folder}, left by an interrupted verification"
            )
            server.remove()
        try:
            server.check_usable(0)
        except RestoreError:
            file.unlink()
            raise
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) == signal.SIG_DFL:
                signal.signal(number, lambda received, _: sys.exit(128 + received))
                stack.callback(signal.signal, number, signal.SIG_DFL)
        kept_log = server.folder.with_name(f"{server.folder.name}.log")
        try:
            yield
        except RestoreError as error:
            log = server.log_file
            if not path_exists(log):
                raise
            kept_log.unlink(missing_ok=True)
            shutil.move(log, kept_log)
            message = str(error).replace(str(log), str(kept_log))
            raise RestoreError(
                f"{message}\nThe verification has failed. The server's log is kept in {kept_log}"
            ) from error
        else:
            kept_log.unlink(missing_ok=True)
        finally:
            if path_exists(server.folder / MARKER_FILE):
                server.remove()
            file.unlink()
