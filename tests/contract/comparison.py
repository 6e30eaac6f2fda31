"""Compare the output of Regnal and Patroni, ignoring values that vary between runs."""

import json
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from tests.contract.product import ContractResponse, ProductCluster

VOLATILE = (
    (
        r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d(:\d\d(\.\d+)?)?([+-]\d\d:?\d\d)?",
        "TIME",
    ),
    (r"127\.0\.0\.1:\d+", "ADDRESS"),
    (r"\bport([= ])\d+", r"port\1NUMBER"),
    (r"\b[0-9A-F]{1,8}/[0-9A-F]{1,8}\b", "LSN"),
    (r"\b\d{7,}\b", "NUMBER"),
    (r" \(regnal [\d.]+\)|\+regnal\.[\d.]+", ""),
)
"""Patterns for timestamps, addresses, LSNs, identifiers and Regnal's version suffix."""

REGNAL_ONLY_FIELDS = (
    "wal_end",
    "reinitialize",
    "dcs_lost_data",
    "sync_revision",
    "term",
)
"""Fields that only Regnal members exchange (docs/wire-contract.md 4.3)."""

VOLATILE_FIELDS = ("port", "lag", "receive_lag", "replay_lag")
"""Numeric fields whose values vary."""

COMPARED_HEADERS = ("content-type", "www-authenticate", "lsn")
"""Headers that clients depend on."""

DEFAULT_ERROR_PAGE = "<!DOCTYPE HTML>"
"""Start of Patroni's default HTML error page. Only the status of these is compared."""


class NormalizedResponse(NamedTuple):
    """A REST API response without volatile values."""

    status: int
    headers: dict[str, str]
    body: Any


class CommandOutput(NamedTuple):
    """Exit status and output of a command."""

    status: int
    output: str
    errors: str


def request_both(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    member: str,
    method: str,
    path: str,
    **more: Any,
) -> tuple[NormalizedResponse, NormalizedResponse]:
    """Send the same request to the same member of both clusters."""
    regnal_result = regnal_cluster.request(member, method, path, **more)
    patroni_result = patroni_cluster.request(member, method, path, **more)
    if patroni_result.body.startswith(DEFAULT_ERROR_PAGE):
        return NormalizedResponse(regnal_result.status, {}, ""), NormalizedResponse(
            patroni_result.status, {}, ""
        )
    return _normalize_response(regnal_result), _normalize_response(
        patroni_result, is_patroni=True
    )


def run_both(
    regnal_cluster: ProductCluster,
    patroni_cluster: ProductCluster,
    *arguments: str,
    typed: str = "",
    **variables: str,
) -> tuple[CommandOutput, CommandOutput]:
    """Run the same command against both clusters concurrently."""

    def run(side: ProductCluster) -> CommandOutput:
        done = side.ctl(*arguments, typed=typed, **variables)
        return CommandOutput(
            done.returncode, normalize(done.stdout), normalize(done.stderr)
        )

    with ThreadPoolExecutor(2) as pool:
        regnal_result, patroni_result = pool.map(run, (regnal_cluster, patroni_cluster))
    return regnal_result, patroni_result


SETTLE_TIMEOUT = 30.0
"""Seconds. Each member publishes its status once per loop, at a different time."""


def assert_eventually_equal(
    send_request: Callable[[], tuple[Any, Any]], where: object = ""
) -> None:
    """Assert that both results become equal within `SETTLE_TIMEOUT`."""
    end = time.monotonic() + SETTLE_TIMEOUT
    regnal_result, patroni_result = send_request()
    while regnal_result != patroni_result and time.monotonic() < end:
        time.sleep(0.2)
        regnal_result, patroni_result = send_request()
    assert regnal_result == patroni_result, (
        f"{where}\nRegnal:  {regnal_result}\nPatroni: {patroni_result}"
    )


def normalize(text: str) -> str:
    for pattern, name in VOLATILE:
        text = re.sub(pattern, name, text)
    return text


def _normalize_response(
    response: ContractResponse, *, is_patroni: bool = False
) -> NormalizedResponse:
    headers = {
        name: response.headers[name]
        for name in COMPARED_HEADERS
        if name in response.headers
    }
    # Patroni labels one-line texts as HTML, although they can quote the request.
    if headers.get("content-type") == "text/html" and is_patroni:
        headers["content-type"] = "text/plain; charset=utf-8"
    try:
        body = normalize_json(json.loads(response.body))
    except ValueError:
        body = normalize(response.body).strip()
    return NormalizedResponse(response.status, headers, body)


def normalize_json(value: Any, name: str = "") -> Any:
    """Replace the volatile values of a JSON document."""
    match value:
        case dict():
            return {
                key: normalize_json(inner, key)
                for key, inner in value.items()
                if key not in REGNAL_ONLY_FIELDS
            }
        case list():
            return [normalize_json(inner) for inner in value]
        case str():
            return normalize(value)
        case int() if not isinstance(value, bool):
            return "NUMBER" if name in VOLATILE_FIELDS or value >= 10**6 else value
        case _:
            return value
