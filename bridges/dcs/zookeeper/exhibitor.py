"""Discover ZooKeeper servers through Exhibitor, a ZooKeeper supervisor (the `exhibitor`
section).

Exhibitor is polled, so the ensemble can move while the daemon runs. While Exhibitor is
unreachable, the last known servers are used.
"""

import json
import logging
import random
import threading
from collections.abc import Iterator

from regnal.bridges.dcs.http.client import (
    HttpClient,
    NoHttpResponse,
    RequestNotSent,
    TlsFiles,
)
from regnal.bridges.dcs.interface import DCS, DCSMisconfigured
from regnal.bridges.dcs.json_values import as_text, as_unsigned
from regnal.bridges.dcs.open_params import OpenParams
from regnal.bridges.dcs.options import DCSSection
from regnal.bridges.dcs.zookeeper.connect import ServerList
from regnal.bridges.dcs.zookeeper.settings import (
    ZOOKEEPER_PORT,
    ZooKeeperServer,
    ZooKeeperSettings,
    parse_server,
)
from regnal.bridges.dcs.zookeeper.store import ZooKeeperDCS
from regnal.messages.base import Seconds

EXHIBITOR_PORT = 8181
POLL_INTERVAL: Seconds = 300.0

LIST_PATH = "/exhibitor/v1/cluster/list"

REQUEST_TIMEOUT: Seconds = 3.0
"""Timeout for one Exhibitor host."""

RETRY_DELAY: Seconds = 1.0
"""Delay before polling again after no Exhibitor host returned any servers."""

logger = logging.getLogger(__name__)


def open_dcs(request: OpenParams) -> DCS:
    section = DCSSection("exhibitor", request.options)
    settings = exhibitor_settings(section)
    servers = ExhibitorServers(
        settings, section.seconds("poll_interval", POLL_INTERVAL)
    )
    return ZooKeeperDCS(settings, servers, request)


def exhibitor_settings(section: DCSSection) -> ZooKeeperSettings:
    """Parse the section. Raise DCSMisconfigured if it is invalid."""
    hosts = section.texts("hosts")
    if not hosts:
        raise DCSMisconfigured(
            "exhibitor.hosts: is not set: list the Exhibitor hosts as [host]"
        )
    port = section.text("port") or str(EXHIBITOR_PORT)
    if not port.isascii() or not port.isdigit() or not 0 < int(port[:6]) < 65536:
        raise section.invalid("port", port, "expected a port between 1 and 65535")
    return ZooKeeperSettings(
        section="exhibitor",
        servers=tuple(parse_server(section, host, int(port)) for host in hosts),
    )


class ExhibitorServers(ServerList):
    """A server list that polls Exhibitor, starting on first use."""

    def __init__(self, settings: ZooKeeperSettings, period: Seconds) -> None:
        """`period` is the polling interval."""
        super().__init__(())
        self._exhibitors = settings.servers
        self._period = period
        self._client = HttpClient(TlsFiles().context(settings.section))
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None
        self._closing = threading.Event()
        self._invalidated = threading.Event()
        self._problem = "Exhibitor has not reported the ZooKeeper servers yet"

    @property
    def known(self) -> tuple[ZooKeeperServer, ...]:
        with self._lock:
            if self._thread is None:
                self._thread = threading.Thread(
                    target=self._poll, name="dcs-exhibitor", daemon=True
                )
                self._thread.start()
        return self._servers

    @property
    def problem(self) -> str:
        return self._problem

    def invalidate(self) -> None:
        self._invalidated.set()

    def close(self) -> None:
        self._closing.set()
        self._invalidated.set()

    def _poll(self) -> None:
        while not self._closing.is_set():
            found = next(self._query_exhibitors(), ())
            if found and set(found) != set(self._servers):
                logger.info(
                    "Exhibitor reports the servers %s.", ", ".join(map(str, found))
                )
                self._servers = found
            self._closing.wait(RETRY_DELAY)
            if found:
                self._invalidated.wait(self._period)
            self._invalidated.clear()

    def _query_exhibitors(self) -> Iterator[tuple[ZooKeeperServer, ...]]:
        """Yield the server list of each Exhibitor host that returns one."""
        # Exhibitor runs on every ZooKeeper host, including newly added ones.
        port = self._exhibitors[0].port
        discovered = [ZooKeeperServer(server.host, port) for server in self._servers]
        configured = random.sample(self._exhibitors, len(self._exhibitors))
        for exhibitor in dict.fromkeys([*discovered, *configured]):
            try:
                response = self._client.send(
                    "GET", f"http://{exhibitor}{LIST_PATH}", REQUEST_TIMEOUT
                )
            except (RequestNotSent, NoHttpResponse) as error:
                self._problem = f"Exhibitor {exhibitor}: {error}"
                continue
            servers = parse_servers(response.body) if response.status == 200 else ()
            if servers:
                yield servers
            self._problem = (
                f"Exhibitor {exhibitor} did not report any ZooKeeper servers"
            )


def parse_servers(body: bytes) -> tuple[ZooKeeperServer, ...]:
    """Parse `{"servers": ["host", ...], "port": 2181}`. Return no servers for any other
    body.
    """
    try:
        document = json.loads(body)
    except ValueError, RecursionError:
        return ()
    if not isinstance(document, dict) or not isinstance(document.get("servers"), list):
        return ()
    port = as_unsigned(document.get("port")) or ZOOKEEPER_PORT
    hosts = (as_text(host) for host in document["servers"])
    return tuple(ZooKeeperServer(host.strip("[]"), port) for host in hosts if host)
