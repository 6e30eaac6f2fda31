"""The incidents of all members, as the console lists them.

Only one member stores an incident's diagnosis, and an acknowledgment may have reached only one.
The last list of each member is therefore kept while that member does not respond. A member with
news makes the others retrieve it, because their pages may be opened only after it has stopped.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from regnal.actors.rest.status import parse_object
from regnal.bridges.http.get_handlers import OVERVIEW_INCIDENTS
from regnal.bridges.http.member_client import MemberRequestFailed
from regnal.console.incident_lists import (
    EXPLANATION_FIELDS,
    IncidentsUnsupported,
    ServedIncident,
    describe_incident,
    describe_state,
    fold_outages,
    merge_incidents,
    parse_incidents,
    parse_timestamp,
)
from regnal.console.survey import Fetch, objects_in
from regnal.console.trends import BUCKET, BUCKET_COUNT
from regnal.messages.base import JsonText, MemberName
from regnal.messages.cluster import ClusterView, MemberView
from regnal.messages.settings import Settings
from regnal.verdict.members import absent_members

MAXIMUM_KEPT_LISTS = 20
"""The number of unresponsive members whose lists are kept, since names may never return."""


class MemberIncidents:
    """The members' latest incident lists. Only the server's event loop may update them."""

    def __init__(self, fetch: Fetch) -> None:
        self.merged: tuple[ServedIncident, ...] = ()
        self.unknown: str | None = "The members have not been queried yet."
        """The reason why `merged` may be incomplete, or None."""

        self._fetch = fetch
        self._fetched: dict[MemberName, list[ServedIncident]] = {}
        self._kept: dict[MemberName, list[ServedIncident]] = {}
        """The last lists of the members that no longer respond, the oldest first."""

        self._relayed: dict[str, ServedIncident] = {}
        """The diagnoses that another console has kept, by the name of the incident."""

        self._own: dict[MemberName, JsonText] = {}
        self._system_identifier: str | None = None
        self._shared: set[tuple[object, ...]] = set()

    def set_own(self, member: MemberName, document: JsonText) -> None:
        """Store the list of the member that serves the page."""
        if self._own.get(member) != document:
            self._own = {member: document}
            self._merge()

    async def refresh(
        self, view: ClusterView, settings: Settings, own_name: MemberName
    ) -> None:
        """Query the other members that run Regnal."""
        queried = _other_regnal_members(view, own_name)
        results = await asyncio.gather(*map(self._query, queried))
        # The names of incidents recur in a new cluster.
        is_same_cluster = view.initialize == self._system_identifier
        self._system_identifier = view.initialize
        earlier = self._kept | self._fetched if is_same_cluster else {}
        self._fetched = {
            one.name: found
            for one, found in zip(queried, results, strict=True)
            if found is not None
        }
        lost = [name for name in earlier if name not in self._fetched]
        self._kept = {
            name: _keep(earlier[name], is_retired=name in settings.retired_members)
            for name in lost[-MAXIMUM_KEPT_LISTS:]
        }
        if not is_same_cluster:
            self._relayed = {}
        self._merge()
        self.unknown = self._describe_gaps(view, settings, own_name)
        witness = next((one for one in queried if one.name in self._fetched), None)
        # `regnalctl ui` is no member, so no announcement reaches it.
        if self.unknown and witness and not own_name:
            await self._relay_diagnoses(witness)

    def note_news(self, own: JsonText) -> bool:
        """Return True if the own list's settled incidents, diagnoses or acknowledgments have
        changed since the last call.
        """
        before = self._shared
        self._shared = {
            (one["name"], one.get("sentence"), one.get("acknowledged"))
            for one in parse_incidents(own)
            if one.get("settled")
        }
        return self._shared != before

    async def announce(self, view: ClusterView, own_name: MemberName) -> None:
        """Make the other members refresh their lists, as an open page would."""
        await asyncio.gather(*map(self._prompt, _other_regnal_members(view, own_name)))

    def rows(self) -> list[ServedIncident]:
        """Return the newest rows of `regnalctl incidents --all`, and all that the chart covers."""
        since = datetime.now(UTC) - timedelta(seconds=BUCKET * BUCKET_COUNT)
        witnesses = {
            one["name"]: [name for name in one["known_to"] if name not in self._kept]
            for one in self.merged
        }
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
        self.merged = tuple(
            one if one.get("cause") else {**one, **self._relayed.get(one["name"], {})}
            for one in merge_incidents(self._kept | self._fetched | own)
        )

    async def _relay_diagnoses(self, member: MemberView) -> None:
        """Take the diagnoses of unresponsive members from this member's console."""
        with suppress(MemberRequestFailed):
            overview = parse_object(await self._fetch(member, "overview"))
            self._relayed = {
                str(row.get("name")): {key: row.get(key) for key in EXPLANATION_FIELDS}
                for row in objects_in(overview.get("cluster_incidents"))
                if row.get("cause")
            }
            self._merge()

    def _describe_gaps(
        self, view: ClusterView, settings: Settings, own_name: MemberName
    ) -> str | None:
        others = _other_regnal_members(view, own_name)
        if view.members and not others and not self._own:
            return "Patroni records promotions, but no incidents."
        expected = {one.name for one in others}
        expected |= {one.name for one in absent_members(view, settings)}
        missing = sorted(expected - {*self._fetched, own_name})
        if not view.members:
            gap = "Could not retrieve the incidents, because no member is registered."
        elif missing:
            gap = f"Could not retrieve the incidents of {', '.join(missing)}."
        else:
            return None
        is_kept = any(self._kept.get(name) for name in missing)
        return f"{gap} The last known ones are shown." if is_kept else gap

    async def _prompt(self, member: MemberView) -> None:
        with suppress(MemberRequestFailed):
            await self._fetch(member, "overview")

    async def _query(self, member: MemberView) -> list[ServedIncident] | None:
        try:
            return parse_incidents(await self._fetch(member, "incidents"))
        except MemberRequestFailed, IncidentsUnsupported:
            return None


def _other_regnal_members(view: ClusterView, own_name: MemberName) -> list[MemberView]:
    return [one for one in view.members if one.runs_regnal and one.name != own_name]


def _keep(
    incidents: Sequence[ServedIncident], *, is_retired: bool
) -> list[ServedIncident]:
    """Return the records that stay true without their member. It cannot settle one any more."""
    closed = {"open": False, "bars_leadership": None} if is_retired else {}
    return [{**one, **closed} for one in incidents if one.get("settled")]
