"""The incidents of all members, as the console lists them."""

import asyncio
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

from regnal.bridges.http.get_handlers import OVERVIEW_INCIDENTS
from regnal.bridges.http.member_client import MemberRequestFailed
from regnal.console.incident_lists import (
    IncidentsUnsupported,
    ServedIncident,
    describe_incident,
    describe_state,
    fold_outages,
    merge_incidents,
    parse_incidents,
    parse_timestamp,
)
from regnal.console.survey import Fetch
from regnal.console.trends import BUCKET, BUCKET_COUNT
from regnal.messages.base import JsonText, MemberName
from regnal.messages.cluster import MemberView


class MemberIncidents:
    """The members' latest incident lists. Only the server's event loop may update them."""

    def __init__(self, fetch: Fetch) -> None:
        self.merged: tuple[ServedIncident, ...] = ()
        self.unknown: str | None = "The members have not been queried yet."
        """The reason why `merged` may be incomplete, or None."""

        self._fetch = fetch
        self._fetched: dict[MemberName, list[ServedIncident]] = {}
        self._own: dict[MemberName, JsonText] = {}

    def set_own(self, member: MemberName, document: JsonText) -> None:
        """Store the list of the member that serves the page."""
        if self._own.get(member) != document:
            self._own = {member: document}
            self._merge()

    async def refresh(self, members: Sequence[MemberView]) -> None:
        """Query those of the members that run Regnal."""
        queried = [one for one in members if one.runs_regnal]
        results = await asyncio.gather(*map(self._query, queried))
        self._fetched = {
            one.name: found
            for one, found in zip(queried, results, strict=True)
            if found is not None
        }
        self._merge()
        self.unknown = None
        if missing := [one.name for one in queried if one.name not in self._fetched]:
            self.unknown = f"Could not retrieve the incidents of {', '.join(missing)}."
        elif not queried and not self._own:
            self.unknown = "Patroni records promotions, but no incidents."

    def rows(self) -> list[ServedIncident]:
        """Return the newest rows of `regnalctl incidents --all`, and all that the chart covers."""
        since = datetime.now(UTC) - timedelta(seconds=BUCKET * BUCKET_COUNT)
        witnesses = {one["name"]: one["known_to"] for one in self.merged}
        return [
            {
                **one,
                "name": one["names"][0],
                "known_to": witnesses[one["names"][0]],
                "title": describe_incident(one),
                "state": describe_state(one),
            }
            for number, one in enumerate(fold_outages(self.merged))
            if number < OVERVIEW_INCIDENTS
            or (parse_timestamp(one["began"]) or since) > since
        ]

    def _merge(self) -> None:
        own = {name: parse_incidents(body) for name, body in self._own.items()}
        self.merged = merge_incidents(self._fetched | own)

    async def _query(self, member: MemberView) -> list[ServedIncident] | None:
        try:
            return parse_incidents(await self._fetch(member, "incidents"))
        except MemberRequestFailed, IncidentsUnsupported:
            return None
