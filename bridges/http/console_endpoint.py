"""`GET /forecast` and `GET /trends`, which provide the panels of the console."""

import asyncio
import json
import logging
from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from regnal.bridges.http.responses import JSON, Response, text
from regnal.bridges.metric import Measurement
from regnal.messages.base import JsonText, Seconds

logger = logging.getLogger(__name__)

CONSOLE_ENDPOINTS = ("forecast", "trends")

INCIDENTS_WAIT: Seconds = 0.3
"""Time for which `GET /overview` waits for the incidents of the other members."""

NO_STORE = (("Cache-Control", "no-store"),)

TREND_MINUTES = {"": 60} | {f"minutes={one}": one for one in (5, 15, 60, 360)}
"""The length of the period for each query string that `GET /trends` accepts."""


class ConsoleSource(Protocol):
    """The data of one cluster's console. docs/contracts.md specifies the documents."""

    def record(self, *, is_local_primary: bool) -> None:
        """Add the cluster's current state to the trends. This is fast and thread-safe."""
        ...

    def details(self, own_incidents: JsonText | None = None) -> Mapping[str, Any]:
        """Return the fields of `GET /overview` that concern the whole cluster. A member
        passes the body of its `GET /incidents`. This can start a read of the DCS.
        """
        ...

    async def refresh_incidents(self) -> None:
        """Query the other members for their incidents, unless that was done recently."""
        ...

    async def share_incidents(self, own_incidents: JsonText) -> None:
        """Make all members' consoles retrieve any news in the body of `GET /incidents`."""
        ...

    def measurements(self) -> Sequence[Measurement]:
        """Return the metrics of the cluster's verdict. This is fast and thread-safe."""
        ...

    def trends(self, minutes: int) -> Mapping[str, Any]: ...

    async def forecast(self) -> Mapping[str, Any]:
        """Query the members, unless that was done recently, and evaluate the responses."""
        ...


async def await_incidents(source: ConsoleSource) -> None:
    """Refresh the members' incidents. A slow query continues, for a later request."""
    try:
        await asyncio.wait_for(
            asyncio.shield(source.refresh_incidents()), INCIDENTS_WAIT
        )
    except TimeoutError:
        pass
    except Exception:  # the rest of the overview is still useful
        logger.exception("Could not query the incidents of the other members.")


async def respond_to_console(
    source: ConsoleSource | None, name: str, query: str
) -> Response:
    """Return the response of the endpoint `name`, one of `CONSOLE_ENDPOINTS`."""
    if source is None:
        return text(503, "The console is not available on this member")
    if name == "trends" and query not in TREND_MINUTES:
        return text(400, "Bad parameters: minutes must be 5, 15, 60 or 360")
    try:
        if name == "trends":
            return json_document(source.trends(TREND_MINUTES[query]))
        return json_document(await source.forecast())
    except Exception:  # no request may crash the server
        logger.exception("Could not handle GET /%s.", name)
        return text(500, "Internal error")


def json_document(content: object) -> Response:
    """Return a JSON response that must not be cached."""
    return Response(200, json.dumps(content).encode(), JSON, NO_STORE)
