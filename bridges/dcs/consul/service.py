"""Register PostgreSQL as a service in Consul's catalog and DNS.

Clients can then find the primary of cluster `demo` as `primary.demo.service.consul`.
"""

import contextlib
import json
import re
from typing import Any
from urllib.parse import urlsplit

from regnal.bridges.dcs.consul.client import (
    SESSION_TTL_FACTOR,
    ConsulClient,
    SessionGone,
    require_success,
)
from regnal.bridges.dcs.consul.settings import ServiceSettings
from regnal.bridges.dcs.json_values import as_text, parse_object
from regnal.bridges.interface import Clock
from regnal.messages.base import Instant, JsonText, MemberName, Seconds

CHECK_INTERVAL: Seconds = 60.0
"""Interval for checking that the Consul agent still has the service registration."""

MAX_NAME_LENGTH = 230
DEREGISTER_TTL_FACTOR = 10
"""Time after which Consul deregisters a failing service, as a multiple of the session
TTL.
"""

ROLES = {"primary": "primary", "master": "primary", "replica": "replica"}


def service_name(scope: str) -> str:
    """Convert a scope to a valid DNS name."""
    text = re.sub(r"[._ ]", "-", scope.lower())
    text = re.sub(r"[^a-z0-9-]", lambda found: f"u{ord(found[0]):04d}", text)
    return text[:MAX_NAME_LENGTH]


class ServiceRegistration:
    """The member's service registration. Only the thread that writes the member key may
    use it.
    """

    def __init__(self, client: ConsulClient, scope: str, clock: Clock) -> None:
        self._client = client
        self._scope = scope
        self._clock = clock
        self._registered: Any = None
        """The service definition registered with the Consul agent, or None if there is
        none.
        """

        self._checked_at: Instant = 0.0
        self._is_changed = False

    def reconfigure(self) -> None:
        """Force a new registration, because the settings or the token have changed."""
        self._is_changed = True

    def update(
        self, member: MemberName, document: JsonText, ttl: Seconds, deadline: Instant
    ) -> None:
        """Update the registration from the member's document if it has changed.

        Raise DCSUnavailable on failure.
        """
        settings = self._client.settings.service
        definition = settings and self._build_definition(
            settings, member, document, ttl
        )
        if definition is None:
            if self._registered is not None:
                self._remove(member, deadline)
        elif (
            definition != self._registered
            or self._is_changed
            or not self._is_registered(member, deadline)
        ):
            self._is_changed = True  # so that a failed registration is repeated
            self._client.call(
                lambda library: library.http.put(
                    require_success,
                    "/v1/agent/service/register",
                    [],
                    json.dumps(definition),
                ),
                deadline,
            )
            self._checked_at = self._clock()
        self._registered, self._is_changed = definition, False

    def _remove(self, member: MemberName, deadline: Instant) -> None:
        with contextlib.suppress(SessionGone):  # already deregistered
            self._client.call(
                lambda library: library.agent.service.deregister(
                    self._service_id(member)
                ),
                deadline,
            )

    def _is_registered(self, member: MemberName, deadline: Instant) -> bool:
        """Return False if the Consul agent has dropped the service, as it does after
        its check has failed for a long time.
        """
        if self._clock() < self._checked_at + CHECK_INTERVAL:
            return True
        services = self._client.call(
            lambda library: library.agent.services(), deadline
        ).value
        self._checked_at = self._clock()
        return self._service_id(member) in services

    def _service_id(self, member: MemberName) -> str:
        return f"{self._scope}/{member}"

    def _build_definition(
        self,
        settings: ServiceSettings,
        member: MemberName,
        document: JsonText,
        ttl: Seconds,
    ) -> Any:
        """Build the service definition. Return None if PostgreSQL is not running or an
        address is unknown.
        """
        fields = parse_object(document)
        role = (as_text(fields.get("role")) or "").replace("_", "-")
        postgres_url = urlsplit(as_text(fields.get("conn_url")) or "")
        api = urlsplit(as_text(fields.get("api_url")) or "")
        if (
            fields.get("state") != "running"
            or postgres_url.hostname is None
            or not api.netloc
        ):
            return None
        role = ROLES.get(role, role)
        tags = [*settings.tags, role]
        check = {
            "http": f"{api.scheme}://{api.netloc}/{role}",
            "interval": settings.check_interval,
            "DeregisterCriticalServiceAfter": f"{DEREGISTER_TTL_FACTOR * ttl / SESSION_TTL_FACTOR:.0f}s",
        }
        if settings.tls_server_name:
            check["TLSServerName"] = settings.tls_server_name
        # With EnableTagOverride, an agent that was cut off from the servers would replace
        # these tags with the catalog's, which may name the former role.
        return {
            "ID": self._service_id(member),
            "Name": service_name(self._scope),
            "Address": postgres_url.hostname,
            "Port": postgres_url.port,
            "Tags": [*tags, "master"] if role == "primary" else tags,
            "Check": check,
        }
