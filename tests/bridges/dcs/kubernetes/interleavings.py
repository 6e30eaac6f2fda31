"""Run DCS operations of several processes against an API server in memory, in every order.

A process is identified by the responses that it has received. To find its next request, it is
run again from the start with those responses. Every prefix of an order is explored too, so that
a process can crash, or a request can be delayed, at any point.
"""

import functools
import itertools
import json
from collections.abc import Callable
from datetime import UTC, datetime
from types import SimpleNamespace
from typing import NamedTuple
from unittest import mock

from regnal.bridges.dcs.keys import KeySpace, cluster_view
from regnal.bridges.dcs.kubernetes import lock, store
from regnal.bridges.dcs.kubernetes.client import ApiResponse, KubernetesClient
from regnal.bridges.dcs.kubernetes.lease_observation import LeaseObserver
from regnal.bridges.dcs.kubernetes.objects import ObjectNames
from regnal.bridges.dcs.kubernetes.reader import to_stored_keys
from regnal.bridges.dcs.kubernetes.settings import kubernetes_settings

MAXIMUM_REQUESTS = 11
"""A process crashes after this many requests. Two candidates could otherwise continue for long."""


class Process(NamedTuple):
    name: str
    program: Callable
    """A function of the DCS and of a list with the current time."""


class Request(NamedTuple):
    method: str
    name: str
    body: str


class Finished(NamedTuple):
    result: object


class Suspended(BaseException):
    pass


class Step(NamedTuple):
    process: Process
    before: object
    after: object
    """The cluster as every reader sees it."""

    finished: Finished | None
    path: tuple[str, ...]


@functools.cache
def settings():
    with mock.patch("regnal.bridges.dcs.kubernetes.settings.find_access"):
        return kubernetes_settings({"labels": {"app": "regnal"}}, is_member=True)


def run(process, respond):
    class Client(KubernetesClient):
        def __init__(self, settings, clock):
            self.settings = settings

        def request(self, method, url, deadline, body=None):
            name = body["metadata"]["name"] if method == "POST" else url.split("/")[-1]
            status, text = respond(Request(method, name, json.dumps(body)))
            return ApiResponse(status, json.loads(text), now[0], is_first=True)

    now, ticks = [0.0], itertools.count()
    wall_clock = SimpleNamespace(now=lambda _: datetime.fromtimestamp(next(ticks), UTC))
    parameters = SimpleNamespace(
        key_space=KeySpace("", "demo"),
        member=process.name,
        clock=lambda: now[0],
        read_timeout=None,
    )
    with (
        mock.patch.multiple(store, KubernetesClient=Client, BACK_OFF=0),
        mock.patch.multiple(
            lock, datetime=wall_clock, uuid=SimpleNamespace(uuid4=lambda: process.name)
        ),
    ):
        return process.program(store.KubernetesDCS(settings(), parameters), now)


@functools.cache
def next_action(process, responses):
    remaining = list(responses)

    def respond(request):
        if not remaining:
            raise Suspended(request)
        return remaining.pop(0)

    try:
        return Finished(run(process, respond))
    except Suspended as suspended:
        return suspended.args[0]


def execute(objects, request):
    """Return the objects after the request, and the response. Both are JSON text."""
    stored = json.loads(objects)
    found = stored.get(request.name)
    if request.method == "GET":
        return objects, (200, json.dumps(found)) if found else (404, "{}")
    change = json.loads(request.body)["metadata"]
    old = found["metadata"] if found else {"annotations": {}}
    if change.get("resourceVersion") != old.get("resourceVersion"):
        return objects, (409, "{}")
    merged = old["annotations"] | change["annotations"]
    annotations = {name: text for name, text in merged.items() if text is not None}
    # A patch that changes nothing keeps the version.
    version = int(old.get("resourceVersion", 0)) + (annotations != old["annotations"])
    metadata = change | {
        "name": request.name,
        "annotations": annotations,
        "resourceVersion": str(version),
    }
    stored[request.name] = {"metadata": metadata}
    return json.dumps(stored, sort_keys=True), (200, json.dumps(stored[request.name]))


def run_alone(process, objects="{}"):
    """Return the objects after the whole program has run."""

    def respond(request):
        nonlocal objects
        objects, response = execute(objects, request)
        return response

    run(process, respond)
    return objects


@functools.cache
def view_of(objects):
    names, observer = ObjectNames(settings(), "demo", None), LeaseObserver(lambda: 0.0)
    return cluster_view(
        to_stored_keys(names, json.loads(objects).values(), (), observer)
    )


def explore(objects, processes, execute=execute):
    """Yield every step of every order. Once, the client repeats a write whose response was lost."""
    start = (objects, ((),) * len(processes), False)
    seen, waiting = {start}, [(start, ())]
    while waiting:
        (objects, histories, has_lost), path = waiting.pop()
        for index, (process, history) in enumerate(
            zip(processes, histories, strict=True)
        ):
            request = next_action(process, history)
            if isinstance(request, Finished) or len(history) == MAXIMUM_REQUESTS:
                continue
            changed, response = execute(objects, request)
            outcomes = [(response, has_lost)]
            if changed != objects and not has_lost:
                outcomes.append((execute(changed, request)[1], True))
            for received, is_lost in outcomes:
                longer = (*history, received)
                action = next_action(process, longer)
                taken = (
                    *path,
                    f"{process.name}: {request.method} {request.name} {received[0]}",
                )
                finished = action if isinstance(action, Finished) else None
                yield Step(process, view_of(objects), view_of(changed), finished, taken)
                state = (
                    changed,
                    (*histories[:index], longer, *histories[index + 1 :]),
                    is_lost,
                )
                if state not in seen:
                    seen.add(state)
                    waiting.append((state, taken))
