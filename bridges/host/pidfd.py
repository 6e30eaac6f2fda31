"""Wrappers for system calls that some Python builds lack.

The builds from conda-forge and uv are compiled on systems that predate these calls. The
guard imports no Regnal modules and has its own wrappers.
"""

import ctypes
import os
import signal

PIDFD_OPEN, PIDFD_SEND_SIGNAL, PIDFD_GETFD = 434, 424, 438
"""System call numbers, which are the same on all supported architectures."""

MFD_CLOEXEC = 1


def open_process(pid: int) -> int:
    """Return a pidfd, which becomes readable when the process exits. Raise OSError on
    failure.
    """
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)  # noqa: TID251 - it exists
    return _check_result(_libc().syscall(PIDFD_OPEN, pid, 0))


def signal_process(descriptor: int, number: int) -> None:
    """Send a signal through a pidfd. Raise OSError on failure (ProcessLookupError if
    the process is gone).
    """
    if hasattr(signal, "pidfd_send_signal"):
        signal.pidfd_send_signal(descriptor, number)
    else:
        _check_result(_libc().syscall(PIDFD_SEND_SIGNAL, descriptor, number, None, 0))


def copy_descriptor(process: int, number: int) -> int:
    """Return a copy of a file descriptor of the process with the pidfd `process`. Raise OSError
    on failure.
    """
    return _check_result(_libc().syscall(PIDFD_GETFD, process, number, 0))


def open_memory(name: str) -> int:
    """Create an in-memory file that exists until its last descriptor is closed. Raise
    OSError on failure.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    return _check_result(_libc().memfd_create(name.encode(), MFD_CLOEXEC))


def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None, use_errno=True)


def _check_result(descriptor: int) -> int:
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor
