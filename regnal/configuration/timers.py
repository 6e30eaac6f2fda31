"""Constraints on `ttl`, `loop_wait`, `retry_timeout` and the lease duration.

As in Patroni, `ttl` must cover `loop_wait` and twice `retry_timeout`. A shorter lease
must cover one of each, because a renewal is a single request.
"""

from regnal.configuration.schema_cluster import (
    MIN_LOOP_WAIT,
    MIN_RETRY_TIMEOUT,
    MIN_TTL,
)
from regnal.messages.frozen import frozen


@frozen
class ClusterTimings:
    """The cluster's timing options, in seconds."""

    ttl: int
    loop_wait: int
    retry_timeout: int


def adjust_timings(configured: ClusterTimings) -> tuple[ClusterTimings, list[str]]:
    """Return a safe combination of the timers, and a warning for each adjustment.

    The minimums are applied first. Then `loop_wait + 2 * retry_timeout <= ttl` is
    enforced by lowering `loop_wait` and, if that is not enough, `retry_timeout`.
    """
    warnings: list[str] = []
    ttl = _at_least("ttl", configured.ttl, MIN_TTL, warnings)
    loop_wait = _at_least("loop_wait", configured.loop_wait, MIN_LOOP_WAIT, warnings)
    retry_timeout = _at_least(
        "retry_timeout", configured.retry_timeout, MIN_RETRY_TIMEOUT, warnings
    )
    if loop_wait + 2 * retry_timeout <= ttl:
        return ClusterTimings(ttl, loop_wait, retry_timeout), warnings
    reason = (
        f"ttl {ttl} is less than loop_wait {loop_wait} + 2 * retry_timeout "
        f"{retry_timeout}"
    )
    loop_wait = ttl - 2 * retry_timeout
    if loop_wait < MIN_LOOP_WAIT:
        loop_wait = MIN_LOOP_WAIT
        retry_timeout = (ttl - loop_wait) // 2
        warnings.append(
            f"{reason}: loop_wait {loop_wait} and retry_timeout {retry_timeout} are used"
        )
    else:
        warnings.append(f"{reason}: loop_wait {loop_wait} is used")
    return ClusterTimings(ttl, loop_wait, retry_timeout), warnings


MINIMUM_MARGIN = 1.0
"""Minimum number of seconds that any lease reserves for stopping PostgreSQL."""


def shortest_lease(
    loop_wait: float, retry_timeout: float, watchdog_margin: float | None
) -> float:
    """Return the shortest allowed lease in seconds.

    A renewal starts after `loop_wait` and can take `retry_timeout`. After that, there
    must still be time to stop the primary, including by the watchdog. `watchdog_margin`
    is the watchdog's safety margin, -1 for half of the lease, or None if the watchdog
    is off.
    """
    minimum = loop_wait + retry_timeout + MINIMUM_MARGIN
    if watchdog_margin is None:
        return minimum
    return 2 * minimum if watchdog_margin < 0 else minimum + watchdog_margin


def lease_duration(
    timings: ClusterTimings, requested: float | None, watchdog_margin: float | None
) -> tuple[float, list[str]]:
    """Return the lease duration in seconds, and any warnings. It is `ttl`, or less if
    `fencing.lease` (`requested`) is set, down to `shortest_lease`.
    """
    if requested is None:
        return float(timings.ttl), []
    if requested > timings.ttl:
        return float(timings.ttl), [
            f"fencing.lease {requested:g} is more than ttl: {timings.ttl} is used"
        ]
    loop_wait, retry_timeout = timings.loop_wait, timings.retry_timeout
    minimum = shortest_lease(loop_wait, retry_timeout, watchdog_margin)
    if requested >= minimum:
        return requested, []
    formula = f"loop_wait {loop_wait} + retry_timeout {retry_timeout} + 1"
    if watchdog_margin is not None and watchdog_margin < 0:
        formula = f"twice {formula}, for watchdog.safety_margin -1"
    elif watchdog_margin is not None:
        formula += f" + watchdog.safety_margin {watchdog_margin:g}"
    used = min(minimum, float(timings.ttl))
    remedy = (
        "; it would be sufficient with watchdog.mode off"
        if requested >= shortest_lease(loop_wait, retry_timeout, None)
        else ""
    )
    return used, [
        f"fencing.lease {requested:g} is less than {formula}: {used:g} is used{remedy}"
    ]


def _at_least(name: str, value: int, minimum: int, warnings: list[str]) -> int:
    if value >= minimum:
        return value
    warnings.append(f"{name} {value} is less than {minimum}: {minimum} is used")
    return minimum
