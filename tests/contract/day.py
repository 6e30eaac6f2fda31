"""Run the same sequence of operations on a Regnal cluster and a Patroni cluster.

After each operation both clusters are inspected and all differences are recorded. The
result lists what a user would notice after switching from one product to the other.
"""

import contextlib
import http.client
import json
import logging
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from tests.contract.comparison import normalize, normalize_json
from tests.contract.keys import KeyReader, documents
from tests.contract.product import ProductCluster, wait

logger = logging.getLogger(__name__)

CHECKS = (
    *("primary", "replica", "leader", "standby-leader", "read-only", "read-write"),
    *("health", "liveness", "readiness", "synchronous", "asynchronous", "quorum"),
)
"""Health check endpoints for load balancers."""

REGNAL_ONLY_METRICS = (
    "patroni_master",  # an old name
    "patroni_failover_priority",  # this and the following are in Patroni's next release
    "patroni_failsafe_member",
    "patroni_failsafe_mode_enabled",
)
"""Metrics that the tested Patroni release does not have."""

INTENDED_DIFFERENCES = re.compile(
    r"b1 of a standby cluster: called: "
    r"|b\d of a standby cluster: keys .* checkpoint_after_promote: "
    r"|promotion of the standby cluster: called: "
    r"|loss of the leader: called: Regnal \[\], Patroni \['a2 on_reload replica'\]"
)
"""Prefixes of the differences that docs/wire-contract.md 4.14 documents."""

VOLATILE_LINES = re.compile(
    r"TIME cluster is unlocked| Switchover scheduled| +(from|to): "
)
"""Timing-dependent patronictl lines: progress messages, and schedules that the DCS may
not show yet.
"""

SETTLE_TIMEOUT = 30.0
"""Seconds to wait for the members' published status to reflect a change. They publish
it once per cycle.
"""


class DCSAccess(NamedTuple):
    """How one product connects to the DCS."""

    sections: Callable[[str, str], Mapping[str, Any]]
    """Returns the DCS sections of a member's configuration, given scope and name."""

    environment: Mapping[str, str]
    keys: KeyReader | None
    """None if only the members can read the keys."""

    create_host: Callable[[str, str], None] = lambda *_: None
    """Creates a member's host, given scope and name: the pod on Kubernetes."""

    delete_host: Callable[[str], None] = lambda _: None
    """Deletes a member's host."""


class ClusterComparison:
    def __init__(
        self, sides: Iterable[ProductCluster], dcs: Mapping[str, DCSAccess]
    ) -> None:
        """`sides` is Regnal's cluster, then Patroni's. The mapping is keyed by their
        names.
        """
        self.sides = tuple(sides)
        self._dcs = dcs
        self.differences: list[str] = []
        self._callbacks_seen = {side.name: 0 for side in self.sides}

    def start(self, name: str) -> None:
        """Start this member in both clusters."""
        for side in self.sides:
            self._dcs[side.name].create_host(side.scope, name)
            side.start(name)

    def stop(self, name: str) -> None:
        """Stop this member with SIGTERM in both clusters."""
        self._record(
            unexpected_differences(f"stop of {name}", *self._both(_stopped(name)))
        )
        for side in self.sides:
            self._dcs[side.name].delete_host(name)

    def kill_host(self, name: str) -> None:
        """Simulate the loss of this member's host in both clusters."""
        for side in self.sides:
            side.kill_host(name)
            self._dcs[side.name].delete_host(name)

    def run_command(self, *command: str) -> None:
        """Run patronictl on both clusters and compare the output and exit status."""

        def run(side: ProductCluster) -> dict[str, Any]:
            done = side.ctl(*command)
            return {"status": done.returncode, "answer": _stable_lines(done.stdout)}

        self._record(unexpected_differences(" ".join(command), *self._both(run)))

    def settle(
        self, after: str, leader: str, *, called: str = "", role: str = "leader"
    ) -> None:
        """Wait until all members follow `leader`, then compare the visible state.

        `called` is a callback that must have run first.
        """

        def is_settled(side: ProductCluster) -> bool:
            new_callbacks = _callbacks(side)[self._callbacks_seen[side.name] :]
            return (not called or called in new_callbacks) and _is_led_by(
                side, leader, role
            )

        for side in self.sides:
            wait(f"{after}: {side.name}", lambda side=side: is_settled(side))
        end = time.monotonic() + SETTLE_TIMEOUT
        while (found := unexpected_differences(after, *self._both(self._observe))) and (
            time.monotonic() < end
        ):
            time.sleep(1)
        self._record(found)
        for side in self.sides:
            self._callbacks_seen[side.name] = len(_callbacks(side))

    def _both(self, what: Callable[[ProductCluster], Any]) -> tuple[Any, Any]:
        with ThreadPoolExecutor(2) as pool:
            regnal_result, patroni_result = pool.map(what, self.sides)
        return regnal_result, patroni_result

    def _observe(self, side: ProductCluster) -> dict[str, Any]:
        """Return the state that an external client can see."""
        seen: dict[str, Any] = {
            "list": json.loads(side.ctl("list", "-f", "json").stdout)
        }
        read = self._dcs[side.name].keys
        if read is not None:
            seen["keys"] = documents(read(f"/{side.name}/{side.scope}/"))
        seen["called"] = sorted(_callbacks(side)[self._callbacks_seen[side.name] :])
        for name in side.daemons:
            seen[name] = {
                "codes": {
                    check: side.request(name, "GET", f"/{check}").status
                    for check in CHECKS
                },
                "metrics": _metrics(side, name),
                **{
                    path: json.loads(side.request(name, "GET", f"/{path}").body)
                    for path in ("patroni", "cluster", "config", "history")
                },
            }
        return _without_volatile(normalize_json(seen))

    def _record(self, found: list[str]) -> None:
        for difference in found:
            logger.warning(difference)  # visible even if a later operation times out
        self.differences += found


def unexpected_differences(
    after: str, regnal_result: Any, patroni_result: Any
) -> list[str]:
    """Return the differences that are not documented as intended."""
    found = (
        f"{after}: {where}: Regnal {one!r}, Patroni {other!r}"
        for where, one, other in find_differences(regnal_result, patroni_result, "")
    )
    return [
        difference for difference in found if not INTENDED_DIFFERENCES.match(difference)
    ]


def find_differences(
    regnal_result: Any, patroni_result: Any, where: str
) -> Iterator[tuple[str, Any, Any]]:
    """Yield the smallest parts in which two documents differ."""
    if isinstance(regnal_result, dict) and isinstance(patroni_result, dict):
        for key in sorted({*regnal_result, *patroni_result}, key=str):
            absent = "(nothing)"
            yield from find_differences(
                regnal_result.get(key, absent),
                patroni_result.get(key, absent),
                f"{where} {key}".strip(),
            )
    elif _is_string_list(regnal_result) and _is_string_list(patroni_result):
        only = (
            sorted({*regnal_result} - {*patroni_result}),
            sorted({*patroni_result} - {*regnal_result}),
        )
        if any(only):
            yield where, *only
    elif (
        isinstance(regnal_result, list)
        and isinstance(patroni_result, list)
        and len(regnal_result) == len(patroni_result)
    ):
        for number, (one, other) in enumerate(
            zip(regnal_result, patroni_result, strict=True)
        ):
            yield from find_differences(one, other, f"{where}[{number}]")
    elif regnal_result != patroni_result:
        yield where, regnal_result, patroni_result


def _is_string_list(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(one, str) for one in value)


def _without_volatile(value: Any) -> Any:
    """Remove the order of standbys and the last replay time, which vary between runs."""
    match value:
        case dict():
            return {
                key: sorted(one, key=lambda sender: sender["application_name"])
                if key == "replication"
                else _without_volatile(one)
                for key, one in value.items()
                if key != "replayed_timestamp"
            }
        case list():
            return [_without_volatile(one) for one in value]
        case _:
            return value


def _stopped(name: str) -> Callable[[ProductCluster], int]:
    return lambda side: side.stop(name)


def _is_led_by(side: ProductCluster, leader: str, role: str) -> bool:
    """Return True if every running member reports this leader."""
    for name in side.daemons:
        try:
            members = side.request(name, "GET", "/cluster").json()["members"]
        except OSError, ValueError, http.client.HTTPException:
            return False
        states = {one["name"]: (one["role"], one["state"]) for one in members}
        if set(states) != set(side.daemons):
            return False
        is_leader, state = states.pop(leader)
        if is_leader != role or state not in ("running", "streaming"):
            return False
        if any(state != "streaming" for _, state in states.values()):
            return False
    return side.request(leader, "GET", "/leader").status == 200


def _callbacks(side: ProductCluster) -> list[str]:
    """Return the callbacks that ran, in order of completion, as MEMBER ACTION ROLE."""
    with contextlib.suppress(FileNotFoundError):
        return side.called.read_text().splitlines()
    return []


def _metrics(side: ProductCluster, name: str) -> list[str]:
    """Return metric names and labels, with the value if it is 0 or 1.

    The last replay time is omitted, because it is 0 if no transaction was replayed.
    """
    lines = (
        line.rpartition(" ")
        for line in side.request(name, "GET", "/metrics").body.splitlines()
        if line.startswith("patroni")
        and line.partition("{")[0] not in REGNAL_ONLY_METRICS
    )
    return sorted(
        normalize(metric if value not in ("0", "1") else f"{metric} {value}")
        for metric, _, value in lines
        if not metric.startswith("patroni_xlog_replayed_timestamp")
    )


def _stable_lines(printed: str) -> list[str]:
    """Return the output without tables and timing-dependent lines."""
    return [
        line
        for line in normalize(printed).splitlines()
        if line[:1] not in ("|", "+") and not VOLATILE_LINES.match(line)
    ]
