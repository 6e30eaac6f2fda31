"""The name under which a command's records identify the person who ran it."""

import getpass
import os
import socket


def operator_name() -> str:
    """Return `USER@HOST`. Under `sudo`, the user is the one who ran `sudo`."""
    user = os.environ.get("SUDO_USER") or getpass.getuser()
    return f"{user}@{socket.gethostname()}"
