"""Resolve host names in threads, and remember the last addresses of each name.

A lookup can block for many seconds regardless of the caller's deadline. Each one therefore runs
in its own thread, which all callers that need the name share.
"""

import contextlib
import ipaddress
import socket
import threading
from concurrent.futures import Future
from functools import partial

from regnal.bridges.threads import try_start_thread

type Lookup = Future[OSError | None]
"""A lookup, whose result is its error, or None once `cached_addresses` has the addresses."""

_lock = threading.Lock()
_lookups: dict[str, Lookup] = {}
_cache: dict[str, tuple[str, ...]] = {}


def start_lookup(host: str) -> Lookup:
    """Return the running lookup of a name, or start one. It cannot be canceled."""
    with _lock:
        lookup = _lookups.get(host)
        if lookup is not None and not lookup.done():
            return lookup
        lookup = _lookups[host] = Future()
        lookup.set_running_or_notify_cancel()
    if is_ip_address(host):
        lookup.set_result(None)
    elif not try_start_thread("dns", partial(_look_up, host, lookup)):
        error = OSError(f"{host}: could not start a thread for the DNS lookup")
        lookup.set_result(None if host in _cache else error)
    return lookup


def cached_addresses(host: str) -> tuple[str, ...]:
    """Return the last known addresses of a host, whose name may have disappeared since."""
    return (host,) if is_ip_address(host) else _cache.get(host, ())


def is_ip_address(host: str) -> bool:
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False


def _look_up(host: str, lookup: Lookup) -> None:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError) as error:
        problem = OSError(f"{host}: {error}")
        problem.__cause__ = error
        lookup.set_result(problem)
        return
    _cache[host] = tuple(dict.fromkeys(str(each[4][0]) for each in found))
    lookup.set_result(None)


def is_unknown_name(lookup: Lookup) -> bool:
    """Return True if DNS has responded that the name does not exist."""
    error = lookup.result() if lookup.done() else None
    cause = error.__cause__ if error else None
    return isinstance(cause, socket.gaierror) and cause.errno == socket.EAI_NONAME
