"""GET /openapi.json, and the conformance of the server to that description."""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import pytest

from regnal.actors.incidents.actor import INCIDENTS
from regnal.actors.registry import ACTORS
from regnal.bridges.http import post_handlers
from regnal.bridges.http.endpoints import ENDPOINTS
from regnal.bridges.http.explain_endpoint import ExplainResult
from regnal.bridges.http.get_handlers import STATUS_LINE_CHECKS
from regnal.bridges.http.openapi import openapi_document
from regnal.journal.bundle_extract import unpack_bundle
from regnal.messages.base import Message
from regnal.messages.cluster import KeyWritten
from regnal.messages.dcs_commands import WriteConfig, WriteFailover
from regnal.messages.operations import IntentFulfilled, RestartInPlace
from regnal.messages.probes import PeersProbed, PeerStatus, ProbePeers
from regnal.messages.requests import (
    AcknowledgementRequested,
    RequestAnswered,
    RequestRejected,
)
from regnal.messages.status import PublishIncidents, PublishStatus
from regnal.replay.playback.player import Replayed, replay_journal
from regnal.runtime.dynamic_validation import dynamic_configuration_error
from tests.actors.builders import start_actor
from tests.actors.rest import requests
from tests.bridges.http.api_harness import FixedJournal, RunningApi, serving
from tests.bridges.http.console_page import large_cluster
from tests.pages import ROOT

FAILOVER = ROOT / "tests" / "journals" / "38cfe64" / "host_lost_and_back.tar.gz"

CHECKS = (
    "status_code_conformance",
    "content_type_conformance",
    "response_schema_conformance",
)
"""`not_a_server_error` is omitted, because a failed health check is a 503. An internal
error is a 500, which is not a described status.
"""

EXTENT = ("--max-examples=30", "--phases=examples,coverage,fuzzing")


def respond_as_leader(request: Message) -> RequestAnswered | None:
    """Return the response of a new leader's actors, whose commands all succeed."""
    if isinstance(request, RequestRejected):
        return None
    is_acknowledgment = isinstance(request, AcknowledgementRequested)
    actor = start_actor(INCIDENTS) if is_acknowledgment else requests.leader()
    inputs = [request]
    while inputs:
        actor = actor.receive(inputs.pop())
        for response in actor.of(RequestAnswered):
            return response
        inputs += filter(None, map(outcome_of, actor.emitted))
    # An unscheduled change of leader waits for the other members.
    return RequestAnswered(request=request.request, status=503, body="status unknown")


def outcome_of(command: Message) -> Message | None:
    match command:
        case WriteConfig(request=request):
            return KeyWritten(key="config", revision=None, request=request)
        case WriteFailover(request=request):
            return KeyWritten(key="failover", revision=None, request=request)
        case RestartInPlace(request=request):
            return IntentFulfilled(intent=command.kind, request=request)
        case ProbePeers(targets=targets, request=request):
            peers = tuple(PeerStatus(name=one.name, answered=False) for one in targets)
            return PeersProbed(peers=peers, asked_at=100.0, request=request)
    return None


class NoEvents:
    def events(self, event_query: object) -> Iterator[None]:
        return iter(())


@pytest.fixture
def api(monkeypatch: pytest.MonkeyPatch) -> Iterator[RunningApi]:
    for timeout in ("POLL_TIMEOUT", "PROGRESS_POLL_TIMEOUT"):
        monkeypatch.setattr(f"regnal.bridges.http.pooler_endpoint.{timeout}", 0.001)
    with serving(
        responder=respond_as_leader,
        journal=FixedJournal(lambda: iter([b"{}"])),
        explain=lambda query, canceled: ExplainResult(200, b"{}"),
        events=NoEvents(),
        console=large_cluster().console,
        refuse_config=dynamic_configuration_error,
    ) as running:
        running.publish(requests.snapshot(requests.leader()))
        yield running


def test_the_served_description_is_the_published_one(api: RunningApi) -> None:
    published = json.loads((ROOT / "docs" / "schemas" / "openapi.json").read_text())
    assert api.request("GET", "/openapi.json").document == published, "make lists"


def test_operation_ids_are_unique() -> None:
    paths = openapi_document()["paths"].values()
    names = [one["operationId"] for path in paths for one in path.values()]
    assert len(names) == len(set(names))


def test_a_failover_with_a_leader_is_described_as_a_switchover() -> None:
    paths = openapi_document()["paths"]
    statuses = paths["/failover"]["post"]["responses"].keys()
    assert statuses == paths["/switchover"]["post"]["responses"].keys()


@pytest.mark.parametrize("name", ["SwitchoverRequest", "FailoverRequest"])
def test_the_candidate_may_be_null(name: str) -> None:
    schema = openapi_document()["components"]["schemas"][name]
    jsonschema.validate({"leader": "pg1", "candidate": None}, schema)


def test_every_handler_is_in_the_route_table() -> None:
    checks = {("GET", name) for name in STATUS_LINE_CHECKS}
    assert {*post_handlers.ROUTES, *checks} <= ENDPOINTS.keys()


def test_every_described_document_has_a_handler(api: RunningApi) -> None:
    unknown = api.request("GET", "/unknown")
    for (method, name), endpoint in ENDPOINTS.items():
        if method == "GET" and not endpoint.is_health_check:
            reply = api.request(method, f"/{name}")
            assert (reply.status, reply.text) != (unknown.status, unknown.text), name


def test_a_flag_may_have_the_value_that_generated_clients_send(api: RunningApi) -> None:
    api.daemon.document = '{"state": "fresh"}'
    assert api.request("GET", "/patroni?now=true").document["state"] == "fresh"
    assert api.status("/incidents?open=true") == 200


@pytest.mark.slow
@pytest.mark.heavy
@pytest.mark.timeout(1200)  # It needs minutes of CPU time.
def test_schemathesis_finds_no_response_that_differs_from_the_description(
    api: RunningApi, tmp_path: Path
) -> None:
    """Schemathesis runs as a program, because importing it modifies Hypothesis."""
    done = subprocess.run(
        [
            *(sys.executable, "-m", "schemathesis.cli", "run"),
            f"http://127.0.0.1:{api.port}/openapi.json",
            f"--checks={','.join(CHECKS)}",
            "--generation-deterministic",
            "--suppress-health-check=all",
            "--no-color",
            *EXTENT,
        ],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.heavy
def test_the_documents_of_a_recorded_failover_match_their_schemas(
    tmp_path: Path,
) -> None:
    """Every field must also be described, although the schemas admit further ones."""
    schemas = closed(json.loads(json.dumps(openapi_document()["components"])))
    documents = set(published_documents(tmp_path))
    assert {name for name, _ in documents} == {
        "Status",
        "Cluster",
        "History",
        "Incident",
    }
    for name, document in documents:
        schema = {"$ref": f"#/components/schemas/{name}", "components": schemas}
        jsonschema.Draft202012Validator(schema).validate(json.loads(document))


def closed(schema: Any) -> Any:
    """Return a copy in which objects with described fields admit no others."""
    if not isinstance(schema, dict):
        return schema
    copy = {key: closed(value) for key, value in schema.items()}
    return {**copy, "additionalProperties": False} if "properties" in copy else copy


def published_documents(directory: Path) -> Iterator[tuple[str, str]]:
    for folder in unpack_bundle(FAILOVER, directory).folders:
        for replayed in replay_journal(directory / folder, ACTORS):
            if not isinstance(replayed, Replayed) or replayed.step is None:
                continue
            for message in replayed.step.emitted:
                if isinstance(message, PublishStatus):
                    yield "Status", message.snapshot.document
                    yield "Cluster", message.snapshot.cluster
                    yield "History", message.snapshot.history
                elif isinstance(message, PublishIncidents):
                    for incident in json.loads(message.document):
                        yield "Incident", json.dumps(incident)
