"""How to speak to NATS; imports nothing of its library."""

from pathlib import Path

from regnal.bridges.schema.kinds import Node, Option, Text
from regnal.messages.base import Bytes, Seconds
from regnal.messages.frozen import frozen

ACCOUNT: dict[str, Node] = {
    "username": Option(Text(), does="Who we are."),
    "password": Option(Text(), secret=True, does="The password."),
    "token": Option(Text(), secret=True, does="A token in place of both."),
    "credentials": Option(Text(), does="A file of `nsc` in place of these."),
    "cafile": Option(
        Text(), does="Who vouches for the server; without it the system's authorities."
    ),
    "certfile": Option(Text(), does="Our certificate, a file."),
    "keyfile": Option(Text(), does="The key of our certificate, a file."),
}
"""The options by which the sections `nats` and `nats_kv` say who we are."""


@frozen
class NatsOptions:
    """The section `nats` of the configuration."""

    servers: tuple[str, ...]
    """URLs, or host:port."""

    shown: str
    """The same without any password, for people."""

    username: str | None = None
    password: str | None = None
    token: str | None = None
    credentials: Path | None = None
    """A file with a JWT and its key, as `nsc` writes it."""

    cafile: Path | None = None
    certfile: Path | None = None
    keyfile: Path | None = None

    @property
    def wants_tls(self) -> bool:
        return any((self.cafile, self.certfile)) or any(
            server.startswith(("tls://", "wss://")) for server in self.servers
        )


@frozen
class StreamPlan:
    """A JetStream stream to publish into."""

    name: str
    subjects: tuple[str, ...]
    create: bool
    """Whether to make it where it does not exist; one that exists is left as it is."""

    max_age: Seconds
    max_bytes: Bytes
    """-1: no limit but the server's."""

    replicas: int = 1
