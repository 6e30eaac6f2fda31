"""Resolve host names in threads, and remember the last addresses of each name.

An unresponsive DNS server blocks a lookup for many seconds regardless of the caller's deadline,
which could delay a lease renewal. Each lookup therefore runs in its own thread, which all
callers that need the name share.
"""

import contextlib
import functools
import ipaddress
import socket
import threading
import time
from concurrent.futures import Future

from regnal.bridges.threads import try_start_thread
from regnal.messages.base import Seconds

REFRESH_AFTER: Seconds = 30.0
"""Age of a result after which `find_addresses` starts a new lookup."""

type Lookup = Future[OSError | None]
"""A lookup, whose result is its error, or None once `cached_addresses` has the addresses."""

_lock = threading.Lock()
_lookups: dict[str, Lookup] = {}
_cache: dict[str, tuple[str, ...]] = {}
_fresh_until: dict[str, float] = {}


def find_addresses(host: str, timeout: Seconds) -> tuple[str, ...]:
    """Return the last known addresses, however old, and wait only for a name that has never
    been resolved. Raise OSError if there is none in time.
    """
    if _parse_ip(host) is None and time.monotonic() >= _fresh_until.get(host, 0.0):
        return wait_for_addresses(
            host, 0.0 if host in _cache else timeout, strict=False
        )
    return cached_addresses(host)


def wait_for_addresses(host: str, timeout: Seconds, *, strict: bool) -> tuple[str, ...]:
    """Look the name up, and return the last known addresses if DNS does not respond in time.
    Raise OSError if there are none or, with `strict`, if the lookup fails.
    """
    problem = None
    with contextlib.suppress(TimeoutError):
        problem = start_lookup(host).result(max(0.0, timeout))
    addresses = cached_addresses(host)
    if not addresses or (problem and strict):
        raise problem or OSError(f"{host}: the DNS lookup timed out")
    return addresses


def cached_addresses(host: str) -> tuple[str, ...]:
    """Return the last known addresses of a host, whose name may have disappeared since."""
    return _parse_ip(host) or _cache.get(host, ())


def invalidate(host: str) -> None:
    """Make the next `find_addresses` start a lookup, because the host may have moved."""
    _fresh_until.pop(host, None)


def start_lookup(host: str) -> Lookup:
    """Return the running lookup of a name, or start one. It cannot be canceled."""
    with _lock:
        lookup = _lookups.get(host)
        if lookup is not None and not lookup.done():
            return lookup
        lookup = _lookups[host] = Future()
        lookup.set_running_or_notify_cancel()
    if _parse_ip(host):
        lookup.set_result(None)
    elif not try_start_thread("dns", lambda: _look_up(host, lookup)):
        error = OSError(f"{host}: could not start a thread for the DNS lookup")
        lookup.set_result(None if host in _cache else error)
    return lookup


def is_unknown_name(lookup: Lookup) -> bool:
    """Return True if DNS has responded that the name does not exist."""
    error = lookup.result() if lookup.done() else None
    cause = error.__cause__ if error else None
    return isinstance(cause, socket.gaierror) and cause.errno == socket.EAI_NONAME


def _look_up(host: str, lookup: Lookup) -> None:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except (OSError, ValueError) as error:
        problem = OSError(f"{host}: {getattr(error, 'strerror', None) or error}")
        problem.__cause__ = error
        lookup.set_result(problem)
        return
    _cache[host] = tuple(dict.fromkeys(str(each[4][0]) for each in found))
    _fresh_until[host] = time.monotonic() + REFRESH_AFTER
    lookup.set_result(None)


@functools.lru_cache(maxsize=256)
def _parse_ip(host: str) -> tuple[str] | None:
    try:
        return (str(ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))),)
    except ValueError:
        return None
