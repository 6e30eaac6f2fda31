"""Shut down the TCP connections that other processes have opened.

This needs Linux 5.6 and the permission to trace those processes, which the same user has unless a
security policy withholds it.
"""

import contextlib
import errno
import ipaddress
import os
import socket
import stat
import sys
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from regnal.bridges.host.pidfd import copy_descriptor, open_process

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address

TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


def shut_down_connections(
    pids: Iterable[int], hosts: Collection[str], port: int
) -> int:
    """Shut down the connections of `pids` to `port` at the IP addresses `hosts`, including those
    that are being established, and return their number.

    Their owners see the end of the connection at once. Raises OSError if that is not permitted.
    """
    addresses = {ipaddress.ip_address(host.partition("%")[0]) for host in hosts}
    inodes = {
        inode
        for inode, _, peer in _read_connections()
        if peer in ((one, port) for one in addresses)
    }
    return sum(_shut_down(pid, inodes) for pid in pids) if inodes else 0


def shut_down_outgoing_connections(pids: Iterable[int], server_port: int) -> int:
    """Like `shut_down_connections`, for all connections except those accepted on `server_port`."""
    inodes = {
        inode
        for inode, local_port, (_, remote_port) in _read_connections()
        if remote_port and local_port != server_port
    }
    return sum(_shut_down(pid, inodes) for pid in pids)


def _read_connections() -> Iterator[tuple[int, int, tuple[IPAddress, int]]]:
    """Yield the inode, local port and remote address of each TCP socket. See proc_net(5)."""
    for table in TABLES:
        with contextlib.suppress(FileNotFoundError):  # IPv6 may be disabled
            for line in table.read_text().splitlines()[1:]:
                fields = line.split()
                address, _, port = fields[2].partition(":")
                peer = _parse_address(address), int(port, 16)
                yield int(fields[9]), int(fields[1].partition(":")[2], 16), peer


def _parse_address(text: str) -> IPAddress:
    """Parse 32-bit words in the host's byte order."""
    words = (int(text[start : start + 8], 16) for start in range(0, len(text), 8))
    address = ipaddress.ip_address(
        b"".join(word.to_bytes(4, sys.byteorder) for word in words)
    )
    return getattr(address, "ipv4_mapped", None) or address


def _shut_down(pid: int, inodes: Collection[int]) -> int:
    count = 0
    with contextlib.suppress(
        FileNotFoundError, ProcessLookupError
    ):  # the process has exited
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if link.stat().st_ino in inodes and link.is_socket():
                    count += _shut_down_descriptor(pid, int(link.name), inodes)
    return count


def _shut_down_descriptor(pid: int, number: int, inodes: Collection[int]) -> bool:
    with contextlib.ExitStack() as cleanup:
        process = open_process(pid)
        cleanup.callback(os.close, process)
        try:
            copy = copy_descriptor(process, number)
        except OSError as error:
            if error.errno == errno.EBADF:  # the owner has closed it
                return False
            raise
        cleanup.callback(os.close, copy)
        # The owner may have reused the number since it was found.
        status = os.fstat(copy)
        if status.st_ino not in inodes or not stat.S_ISSOCK(status.st_mode):
            return False
        connection = socket.socket(fileno=copy)
        cleanup.callback(connection.detach)
        try:
            connection.shutdown(socket.SHUT_RDWR)
        except OSError:  # it is no longer connected
            return False
        return True
