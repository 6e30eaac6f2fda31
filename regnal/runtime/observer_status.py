"""The status documents and metrics of an observer, built from its latest observations."""

import json
from collections.abc import Callable, Sequence
from typing import Any

from regnal.actors.facts import Facts
from regnal.actors.rest.cluster import cluster_document, without_leader
from regnal.bridges.metric import Measurement, Metric, Sample
from regnal.journal.hlc import format_wall_time
from regnal.messages.base import JsonText, MemberName, Message, WallTime
from regnal.messages.cluster import ClusterView
from regnal.messages.envelope import Envelope, PartName
from regnal.messages.observer import DaemonResponse, DaemonsAsked, ServerStopping
from regnal.messages.postgres import PostgresStatus
from regnal.messages.settings import Settings

SHOWN_INCIDENTS = 10

_LEADER = Metric(
    "regnal_observed_leader", "gauge", "Value is 1 if the member has the leader key."
)
_MEMBER = Metric(
    "regnal_observed_member_up",
    "gauge",
    "Value is 1 if the member's REST API responds.",
)
_POSTGRES = Metric(
    "regnal_observed_postgres_up",
    "gauge",
    "Value is 1 if the local PostgreSQL accepts connections.",
)
_DCS = Metric("regnal_observed_store_up", "gauge", "Value is 1 if the DCS responds.")
_INCIDENTS = Metric(
    "regnal_observed_incidents", "gauge", "Incidents in the journal, by severity."
)
_OUTAGE_START = Metric(
    "regnal_observed_last_outage_began",
    "gauge",
    "Start of the last write outage in epoch seconds, or 0 if there was none.",
)
_OUTAGE_DURATION = Metric(
    "regnal_observed_last_outage_seconds",
    "gauge",
    "Duration of the last write outage.",
)


class ObserverStatusSource:
    """The data source of an observer's HTTP endpoints (see
    `regnal.bridges.observer.http_server.ObserverStatus`).
    """

    def __init__(
        self,
        settings: Settings,
        facts: Callable[[], Facts],
        listed: Callable[[], Sequence[dict[str, Any]]],
        measurements: Callable[[], Sequence[Measurement]],
        details: Callable[[], dict[str, Any]] = dict,
    ) -> None:
        """Create the data source.

        - `settings` apply until the facts contain settings.
        - `listed` returns the incidents, as `regnal explain --list -f json` does.
        - `measurements` returns additional metrics.
        - `details` returns additional fields of the overview.
        """
        self._first_settings = settings
        self._facts = facts
        self._listed = listed
        self._details = details
        self._measurements = measurements
        self._daemons: tuple[DaemonResponse, ...] = ()
        self._stopping: WallTime | None = None
        """The start time of the last postmaster that began to shut down."""

    def receive(
        self, part: PartName, envelope: Envelope[Message], step: object
    ) -> None:
        """Store the observations that are no facts (see
        `regnal.runtime.bus.Listener`).
        """
        if isinstance(envelope.message, DaemonsAsked):
            self._daemons = envelope.message.daemons
        elif isinstance(envelope.message, ServerStopping) and (
            status := self._postgres
        ):
            self._stopping = status.postmaster_started_at

    def overview(self) -> JsonText:
        return json.dumps(
            {
                "observes": True,
                "name": self._settings.name,
                "scope": self._settings.scope,
                "own": self._local_status(),
                "store_answers": self._is_dcs_reachable,
                "cluster": json.loads(self.cluster()),
                "cluster_is_known": self._is_dcs_reachable,
                "answers": [
                    {
                        "name": one.name,
                        "answered": one.port == "answers",
                        "error": one.port,
                    }
                    for one in self._daemons
                ],
                "incidents": self._incidents()[:SHOWN_INCIDENTS],
                **self._details(),
            }
        )

    def view(self) -> ClusterView | None:
        return self._facts().cluster

    def cluster(self) -> JsonText:
        view = self.view()
        if view is None:
            return json.dumps({"members": [], "scope": self._settings.scope})
        shown = view if self._is_dcs_reachable else without_leader(view)
        return cluster_document(shown, self._settings)

    def incidents(self) -> JsonText:
        return json.dumps(self._incidents())

    def measurements(self) -> Sequence[Measurement]:
        view = self.view() if self._is_dcs_reachable else None
        leader, members = (view.leader_name, view.members) if view else (None, ())
        listed = self._listed()
        severities = sorted({"outage", *(one["weight"] for one in listed)})
        outage = next((one for one in listed if one["outage"]), None)
        accepts = self._local_status()["state"] == "running"
        return (
            Measurement(
                _LEADER, [_member_sample(m.name, m.name == leader) for m in members]
            ),
            Measurement(
                _MEMBER,
                [_member_sample(d.name, d.port == "answers") for d in self._daemons],
            ),
            Measurement(_POSTGRES, [Sample(int(accepts))]),
            Measurement(_DCS, [Sample(int(self._is_dcs_reachable))]),
            Measurement(
                _INCIDENTS,
                [
                    Sample(
                        sum(one["weight"] == severity for one in listed),
                        {"weight": severity},
                    )
                    for severity in severities
                ],
            ),
            Measurement(
                _OUTAGE_START, [Sample(outage["outage_began"] if outage else 0)]
            ),
            Measurement(_OUTAGE_DURATION, [Sample(outage["outage"] if outage else 0)]),
            *self._measurements(),
        )

    @property
    def _settings(self) -> Settings:
        return self._facts().settings or self._first_settings

    @property
    def _is_dcs_reachable(self) -> bool:
        facts = self._facts()
        return facts.cluster is not None and facts.store_lost_at is None

    @property
    def _postgres(self) -> PostgresStatus | None:
        """Return the last PostgreSQL status, or None if there is none or that
        postmaster has since exited.
        """
        facts = self._facts()
        status, exited_pid = facts.postgres, facts.postmaster.former
        has_exited = (
            status is not None
            and exited_pid is not None
            and status.postmaster_pid == exited_pid
        )
        return None if has_exited else status

    def _local_status(self) -> dict[str, Any]:
        """Return the local PostgreSQL status with the keys of `GET /patroni`. A stopped
        server has no role.
        """
        status = self._postgres
        if status is None or status.process == "absent":
            return {"state": "stopped"}
        roles = {True: "replica", False: "primary", None: "unknown"}
        state = "running" if status.is_accepting else status.process
        is_stopping = self._stopping and self._stopping == status.postmaster_started_at
        return {
            "state": "stopping" if is_stopping else state,
            "role": roles[status.in_recovery],
            "server_version": status.server_version,
        }

    def _incidents(self) -> list[dict[str, Any]]:
        """Return the incidents in the format of docs/wire-contract.md 4.12, as far as an
        observer can provide it.
        """
        return [
            {
                "name": one["name"],
                "what": one["kind"],
                "weight": one["weight"],
                "state": "recorded",
                "open": False,
                "member": one["member"],
                "leader": one["successor"],
                "began": _format_time(one["began"]),
                "settled": _format_time(one["ended"]),
                "text": one["kind"].replace("_", " "),
                "includes": [],
                "cause": one["cause"],
                "sentence": one["sentence"],
                "outage": one["outage"],
                "outage_began": _format_time(one["outage_began"]),
                "outage_accuracy": one.get("outage_accuracy"),
            }
            for one in self._listed()
        ]


def _format_time(timestamp: float | None) -> str | None:
    return None if timestamp is None else format_wall_time(round(timestamp * 1e6))


def _member_sample(member: MemberName, is_set: bool) -> Sample:
    return Sample(int(is_set), {"member": member})
