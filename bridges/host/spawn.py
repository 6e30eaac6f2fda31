"""Start a program without copying the daemon's address space or blocking its other threads.

After fork(), the daemon takes a page fault for each page that it writes, which lengthens
every outage. vfork() avoids that, but Python before 3.11.7 holds the GIL until the child has
executed its program, so a hung disk would block every thread (WAIT-08). `os.posix_spawn`
holds the GIL too. Those versions therefore call posix_spawn(3) through ctypes, which releases it.
"""

import contextlib
import ctypes
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

VFORK_RELEASES_GIL = sys.version_info >= (3, 11, 7)

POSIX_SPAWN_SETSIGDEF, POSIX_SPAWN_SETSID = 0x04, 0x80
IGNORED_BY_PYTHON = (signal.SIGPIPE, signal.SIGXFSZ)
STANDARD_STREAMS = range(3)

_Opaque = ctypes.c_uint64 * 128
"""Storage for a structure of the C library. The largest one used here has 336 bytes."""

_libc = ctypes.CDLL(None)
_libc_with_gil = ctypes.PyDLL(None)
"""For calls that cannot block. In a busy daemon, reacquiring the GIL takes a millisecond."""

_USES_POSIX_SPAWN = not VFORK_RELEASES_GIL and hasattr(
    _libc,
    "posix_spawn_file_actions_addclosefrom_np",  # glibc 2.34 and later
)


def start_session(
    argv: Sequence[str],
    *,
    cwd: Path,
    env: Mapping[str, str],
    stdin: int,
    stdout: int | None,
    stderr: int | None,
) -> subprocess.Popen[bytes]:
    """Start a program as the leader of a new session. The arguments and the exceptions are
    those of `subprocess.Popen`.
    """
    start = _PosixSpawnPopen if _USES_POSIX_SPAWN else subprocess.Popen
    return start(
        argv,
        cwd=cwd,
        env=env,
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        start_new_session=True,
    )


class _PosixSpawnPopen(subprocess.Popen[bytes]):
    """A `Popen` for the arguments of `start_session`. It relies on private methods of
    Python 3.11.0 to 3.11.6, and no other version uses it.
    """

    def _execute_child(self, *arguments: Any) -> None:
        popen: Any = super()
        argv, cwd, env = arguments[0], arguments[5], arguments[6]
        pipe_ends = arguments[10:16]
        stdin, _, _, stdout, _, stderr = pipe_ends
        streams = (stdin, stdout, stderr)
        if any(descriptor in STANDARD_STREAMS for descriptor in streams):
            # One redirection could overwrite the source of another.
            popen._execute_child(*arguments)
            return
        self.pid = _posix_spawn(argv, cwd, env, streams)
        self._child_created = True
        popen._close_pipe_fds(*pipe_ends)


def _posix_spawn(
    argv: Sequence[str], cwd: Path, env: Mapping[str, str], streams: Sequence[int]
) -> int:
    """Start the program, and return its PID. A stream of -1 is inherited."""
    actions, attributes, signals = _Opaque(), _Opaque(), _Opaque()
    with contextlib.ExitStack() as cleanup:
        _call("posix_spawn_file_actions_init", actions)
        cleanup.callback(_call, "posix_spawn_file_actions_destroy", actions)
        for target, descriptor in enumerate(streams):
            if descriptor != -1:
                _call("posix_spawn_file_actions_adddup2", actions, descriptor, target)
        _call("posix_spawn_file_actions_addclosefrom_np", actions, len(streams))
        _call("posix_spawn_file_actions_addchdir_np", actions, _encode(cwd))

        _call("posix_spawnattr_init", attributes)
        cleanup.callback(_call, "posix_spawnattr_destroy", attributes)
        _call("sigemptyset", signals)
        for number in IGNORED_BY_PYTHON:
            _call("sigaddset", signals, number)
        _call("posix_spawnattr_setsigdefault", attributes, signals)
        flags = ctypes.c_short(POSIX_SPAWN_SETSIGDEF | POSIX_SPAWN_SETSID)
        _call("posix_spawnattr_setflags", attributes, flags)
        return _spawn_from_path(argv, env, actions, attributes)


def _spawn_from_path(
    argv: Sequence[str], env: Mapping[str, str], actions: object, attributes: object
) -> int:
    """Search the PATH of `env`, as `Popen` does. posix_spawnp(3) would search the daemon's."""
    if any("=" in name for name in env):
        raise ValueError("illegal environment variable name")
    arguments = _encode_array(argv)
    variables = _encode_array([f"{name}={value}" for name, value in env.items()])
    program, pid, errors = argv[0], ctypes.c_int(), []
    for directory in [""] if "/" in program else os.get_exec_path(env):
        path = _encode(f"{directory}/{program}" if directory else program)
        error = _libc.posix_spawn(
            ctypes.byref(pid), path, actions, attributes, arguments, variables
        )
        if not error:
            return pid.value
        errors.append(error)
    not_found = (errno.ENOENT, errno.ENOTDIR)
    error = next((one for one in errors if one not in not_found), errors[-1])
    raise OSError(error, os.strerror(error), program)


def _call(function: str, *arguments: object) -> None:
    if error := getattr(_libc_with_gil, function)(*arguments):
        raise OSError(error, os.strerror(error))


def _encode_array(texts: Sequence[str]) -> object:
    return (ctypes.c_char_p * (len(texts) + 1))(*map(_encode, texts), None)


def _encode(text: str | Path) -> bytes:
    encoded = os.fsencode(text)
    if b"\0" in encoded:
        raise ValueError("embedded null byte")
    return encoded
