"""Reduce the memory footprint of the long-running, multithreaded daemon.

The malloc tuning is skipped if the C library does not support it.
"""

import ctypes
import gc

from regnal.messages.base import Bytes

_M_MMAP_THRESHOLD = -3
_M_ARENA_MAX = -8
"""Parameters of mallopt(3), from glibc's malloc.h."""

_LARGE_BLOCK: Bytes = 256 * 1024
"""Size from which a block has its own mapping. A file's default buffer must be smaller."""


def tune_malloc() -> None:
    """Make glibc use one arena, and return large blocks to the kernel when they are freed.
    Call this before starting any thread.

    By default, threads get their own arenas, up to eight for each core. A single arena
    adds no contention, because allocations hold the GIL anyway.

    Unless the threshold for large blocks is set, glibc raises it to the size of the largest
    block freed so far, and keeps twice as much free memory. After a comparison of WAL
    segments, that would be up to 64 MiB.
    """
    _call_libc("mallopt", _M_ARENA_MAX, 1)
    _call_libc("mallopt", _M_MMAP_THRESHOLD, _LARGE_BLOCK)


def release_startup_memory() -> None:
    """Release the memory that startup needed, and exclude all current objects from
    future garbage collection.
    """
    gc.collect()
    gc.freeze()
    _call_libc("malloc_trim", 0)


def _call_libc(function: str, *arguments: int) -> None:
    call = getattr(ctypes.CDLL(None), function, None)  # musl lacks both functions
    if call is not None:
        call(*arguments)
