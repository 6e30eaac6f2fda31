"""The entry point of `regnal`, which starts the daemon directly or else loads the full
command line.

A service runs `regnal /etc/regnal.yml` for months, so that form avoids importing
modules that only the other commands need.
"""

import gc
import sys
from collections.abc import Sequence
from importlib import import_module
from pathlib import Path


def main() -> None:
    """Run the program. Section 9.2 of docs/wire-contract.md lists the exit statuses."""
    config = sole_configuration_argument(sys.argv)
    if config is not None:
        _run_daemon(config)
    import_module("regnal.cli.main").main()


def sole_configuration_argument(arguments: Sequence[str]) -> Path | None:
    """Return the configuration path if the arguments are just `[run] PATH`, and
    otherwise None.

    A path is recognized by a dot or a slash, which no command name contains. A program
    name such as `patroni_aws` selects a command by itself, so it always yields None.
    """
    program, *rest = arguments
    if rest[:1] == ["run"]:
        del rest[0]
    if len(rest) != 1 or Path(program).name.startswith("patroni_"):
        return None
    (config,) = rest
    is_path = not config.startswith("-") and ("/" in config or "." in config)
    return Path(config) if is_path else None


def _run_daemon(config: Path) -> None:
    """Run the daemon and exit. Return only if a library is missing, which the full
    command line then reports.
    """
    gc.disable()  # imports create no garbage to collect
    try:
        daemon = import_module("regnal.cli.daemon")
    except ModuleNotFoundError:
        return
    finally:
        gc.enable()
    daemon.run_daemon(config)
