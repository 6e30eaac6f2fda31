"""The configuration of the HTTP bridge, including secrets.

The runtime builds these objects from the effective configuration and replaces them when
it changes. They are never part of a message.
"""

import base64
from collections.abc import Mapping
from dataclasses import field
from pathlib import Path
from typing import Literal

from regnal.bridges.placeholder import PLACEHOLDER
from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen

HANDSHAKE_TIMEOUT: Seconds = 2
"""Default value of `restapi.handshake_timeout`, as in Patroni."""

REQUEST_TIMEOUT: Seconds = 5
"""Default value of `restapi.request_timeout`, as in Patroni."""


class UnusableOptions(Exception):
    """The options of the REST API server or client are unusable. The message names the
    option, its value and the remedy.
    """


@frozen
class BasicCredentials:
    """The account for basic authentication."""

    username: str
    password: str = field(repr=False)

    def encode(self) -> bytes:
        """Return `user:password` in UTF-8, which is also what Patroni's server expects.

        Bytes from the environment or the command line that are not UTF-8 are preserved.
        """
        return f"{self.username}:{self.password}".encode(errors="surrogateescape")

    def authorization(self) -> str:
        """Return the value of the Authorization header."""
        return f"Basic {base64.b64encode(self.encode()).decode()}"


@frozen
class ServerCertificate:
    """The TLS settings of the REST API server."""

    certfile: Path
    keyfile: Path | None
    """The private key file, or None if the key is in `certfile`."""

    keyfile_password: str | None = field(repr=False)
    cafile: Path | None
    """The CA file for verifying client certificates."""

    ciphers: str | None
    verify_client: Literal["none", "optional", "required"]


@frozen
class RestOptions:
    """The `restapi` section."""

    listen_host: str
    """The address to listen on, without brackets. If empty, listen on all IPv4 and IPv6
    addresses.
    """

    listen_port: int
    connect_host: str
    """The host at which other members reach this one, without brackets."""

    connect_port: int
    tls: ServerCertificate | None
    """The TLS settings, or None for plain HTTP."""

    credentials: BasicCredentials | None
    """The credentials required for unsafe requests, or None if no authentication is
    required.
    """

    allowlist: tuple[str, ...]
    """Addresses, networks and host names that may send unsafe requests."""

    allowlist_include_members: bool
    """True if the hosts in the members' `api_url` may also send unsafe requests."""

    http_extra_headers: Mapping[str, str]
    https_extra_headers: Mapping[str, str]
    """Headers sent in addition to `http_extra_headers` when TLS is enabled."""

    server_tokens: Literal["original", "productonly", "minimal"]
    request_queue_size: int
    """The listen backlog."""

    thread_pool_size: int
    handshake_timeout: Seconds = HANDSHAKE_TIMEOUT
    request_timeout: Seconds = REQUEST_TIMEOUT
    """Maximum time between two parts of a request, and before a connection's first."""

    listen_option: str = "restapi.listen"
    """The option that sets the listen address, for use in error messages."""

    @property
    def requires_certificate(self) -> bool:
        """True if protected requests need a client certificate."""
        return self.tls is not None and self.tls.verify_client != "none"

    @property
    def is_members_only(self) -> bool:
        """True if no access control is configured, so that only the local host and the
        members may send protected requests. A password that anyone can guess does not count.
        """
        return not (
            (self.credentials and self.credentials.password not in ("", PLACEHOLDER))
            or self.requires_certificate
            or self.allowlist
            or self.allowlist_include_members
        )

    @property
    def extra_headers(self) -> Mapping[str, str]:
        """The configured headers that every response has."""
        return {
            **self.http_extra_headers,
            **(self.https_extra_headers if self.tls else {}),
        }


@frozen
class ClientOptions:
    """Settings for calling other members' REST APIs: the `ctl` section, with defaults
    from the `restapi` section.
    """

    credentials: BasicCredentials | None
    insecure: bool
    """True to skip certificate verification. With a CA or a client certificate, only
    the host name check is skipped.
    """

    cacert: Path | None
    """The CA file, or None to use the system's CAs."""

    certfile: Path | None
    keyfile: Path | None
    keyfile_password: str | None = field(repr=False)

    @property
    def has_certificates(self) -> bool:
        """True if a server's certificate chain is verified even with `insecure`."""
        return self.cacert is not None or self.certfile is not None
