"""A client TLS context that reloads its certificate files when they change.

Certificate files are renewed in place without notification, possibly only minutes
before they expire. Each connection uses the certificate and CAs that the files contain
when it is opened.
"""

import logging
import os
import ssl
import threading
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, NamedTuple, Self, TypeAlias

logger = logging.getLogger(__name__)

File: TypeAlias = str | os.PathLike[str]


class TlsSource(NamedTuple):
    """The function that builds a TLS context, and the files that it reads."""

    build: Callable[[], ssl.SSLContext]
    files: tuple[File | None, ...]
    """The files to monitor. None stands for an option that is not set."""

    error_type: type[Exception] = OSError
    """The exception that is raised if the files are unusable."""


class ReloadingContext(ssl.SSLContext):
    """A proxy for a TLS context that is rebuilt for the first connection after a file
    changes.

    Verification and ALPN settings made on the proxy apply to the underlying context.
    """

    def __init__(self, source: TlsSource) -> None:
        """Build the initial context. Raise the source's error if the files are
        unusable.
        """
        super().__init__()
        self.source = source
        self._lock = threading.Lock()
        self._protocols: list[str] | None = None
        self.set_source(source)

    def __new__(cls, source: TlsSource) -> Self:
        return super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)

    def set_source(self, source: TlsSource) -> None:
        """Switch to a new source.

        If its files are unusable, raise the source's error and change nothing. Files
        that become unusable later only cause a warning.
        """
        fingerprint = _fingerprint_files(source.files)
        context = source.build()
        with self._lock:
            self.source, self._fingerprint, self._context = source, fingerprint, context
            _copy_verification(self, context)

    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        self._protocols = list(alpn_protocols)

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        return self._current().wrap_socket(*arguments, **options)

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        return self._current().wrap_bio(*arguments, **options)

    def _current(self) -> ssl.SSLContext:
        with self._lock:
            fingerprint = _fingerprint_files(self.source.files)
            if fingerprint != self._fingerprint:
                # If only one file of a pair has been replaced so far, replacing the
                # other triggers another reload.
                self._fingerprint = fingerprint
                self._reload()
            _copy_verification(self._context, self)
            if self._protocols is not None:
                self._context.set_alpn_protocols(self._protocols)
            return self._context

    def _reload(self) -> None:
        try:
            self._context = self.source.build()
        except self.source.error_type as error:
            logger.warning(
                "Could not load the changed certificates; keeping the previous ones: %s",
                error,
            )
        else:
            files = filter(None, self.source.files)
            logger.info("Reloaded changed certificates: %s", ", ".join(map(str, files)))


def _fingerprint_files(files: tuple[File | None, ...]) -> tuple[object, ...]:
    """Return a fingerprint that changes when any file changes or a symbolic link is
    redirected.
    """
    # Also monitor the system's CA bundle, which may contain the cluster's CA.
    followed = (*files, ssl.get_default_verify_paths().cafile)
    return tuple(_state_of(Path(file)) for file in followed if file)


def _state_of(file: Path) -> tuple[int, ...] | None:
    try:
        found = file.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino, found.st_size, found.st_mtime_ns


def _copy_verification(context: ssl.SSLContext, other: ssl.SSLContext) -> None:
    """Copy the server verification settings of the second context to the first."""
    context.check_hostname = False  # otherwise verify_mode cannot be disabled
    context.verify_mode = other.verify_mode
    context.check_hostname = other.check_hostname
