"""Tell the user how to install the libraries of an optional feature."""

import shlex
import sys
from importlib import import_module


def install_command(extra: str) -> str:
    """Return the command that installs the libraries of `extra`.

    It names the libraries, because Regnal is in no index and its sources may not be on this host.
    """
    # Imported on demand, because it would slow down every command.
    requirements = import_module("importlib.metadata").requires("regnal") or ()
    libraries = [
        one.partition(";")[0]
        for one in requirements
        if one.endswith(f"extra == '{extra}'")
    ]
    return shlex.join([sys.executable, "-m", "pip", "install", *libraries])
