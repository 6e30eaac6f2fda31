"""A private network namespace with a second loopback address.

Some servers refuse to advertise 127.0.0.1. Threads and processes started by the
function inherit the namespace and cannot reach any other network.
"""

import ctypes
import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.servers.certificates import ADDRESSES

ADDRESS = ADDRESSES[1]
CLONE_NEWNET = 0x40000000

needs_network_namespace = pytest.mark.skipif(
    os.geteuid() != 0, reason="only root makes a network"
)


def run_in_network_namespace[A](work: Callable[[], A]) -> A:
    """Run the function in a new namespace, which disappears with its last process."""
    with ThreadPoolExecutor(max_workers=1, initializer=_enter) as thread:
        return thread.submit(work).result()


def _enter() -> None:
    """Move the calling thread to a new network namespace."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "unshare")
    for command in (f"addr add {ADDRESS}/32 dev lo", "link set lo up"):
        subprocess.run(["ip", *command.split()], check=True)
