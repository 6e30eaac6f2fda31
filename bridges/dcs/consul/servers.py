"""Read from Consul's autopilot which of its voting servers are healthy."""

from http import HTTPStatus
from math import inf
from urllib.parse import urlencode

from regnal.bridges.dcs.consul.client import ConsulClient
from regnal.bridges.dcs.http.retry import ServerFailed, send
from regnal.bridges.dcs.json_values import as_text, parse_object
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, Seconds
from regnal.messages.contacts import DCSServer, DCSServers

DENIED_INTERVAL: Seconds = 3600.0
"""The pause after a request that lacked `operator:read`, which Consul logs as an error."""


class ConsulServers:
    def __init__(self, client: ConsulClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._denial: tuple[str | None, Instant] = (None, -inf)
        """The token that was last denied, and the time until which it is not tried again."""

    def check(self, timeout: Seconds) -> DCSServers | None:
        settings, failover = self._client.settings, self._client.failover
        agent, (token, until) = failover.endpoints.current, self._denial
        if agent is None or (token == settings.token and self._clock() < until):
            return None
        query = urlencode({"dc": settings.datacenter} if settings.datacenter else {})
        url = f"{agent}/v1/operator/autopilot/health?{query}"
        try:
            response = send(
                failover.client, "GET", url, timeout, headers=self._client.headers
            )
        except ServerFailed:
            return None
        if response.status == HTTPStatus.FORBIDDEN:
            self._denial = settings.token, self._clock() + DENIED_INTERVAL
        # The status is 429 if a server is unhealthy, with the same body.
        listed = parse_object(response.body.decode("utf-8", "replace")).get("Servers")
        servers = tuple(
            DCSServer(
                name=address,
                host=address.rpartition(":")[0].strip("[]"),
                works=one.get("Healthy") is True,
            )
            for one in (listed if isinstance(listed, list) else ())
            if isinstance(one, dict)
            and one.get("Voter")
            and (address := as_text(one.get("Address")))
        )
        return DCSServers(product="Consul", servers=servers) if servers else None
