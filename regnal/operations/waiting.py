"""Wait for a condition by polling, and tell the administrator what is awaited."""

import time
from collections.abc import Callable

from regnal.messages.base import Seconds


def wait_while[T](
    find_obstacle: Callable[[], T | None],
    *,
    timeout: Seconds,
    interval: Seconds,
    report: Callable[[T], None] = lambda _: None,
) -> T | None:
    """Call `find_obstacle` until it returns a false value or `timeout` has passed, and return
    its last result. It is called at least once.

    `report` receives each obstacle after which the wait continues.
    """
    deadline = time.monotonic() + timeout
    while (obstacle := find_obstacle()) and time.monotonic() < deadline:
        report(obstacle)
        time.sleep(interval)
    return obstacle


def on_change[T](report: Callable[[T], None]) -> Callable[[T], None]:
    """Return a `report` that skips an obstacle if it equals the previous one."""
    previous: T | None = None

    def report_change(obstacle: T) -> None:
        nonlocal previous
        if obstacle != previous:
            previous = obstacle
            report(obstacle)

    return report_change


def periodically[T](
    interval: Seconds, report: Callable[[T], None]
) -> Callable[[T], None]:
    """Return a `report` that takes effect once per `interval`, but not within the first."""
    reported_at = time.monotonic()

    def report_if_due(obstacle: T) -> None:
        nonlocal reported_at
        if (now := time.monotonic()) > reported_at + interval:
            reported_at = now
            report(obstacle)

    return report_if_due
