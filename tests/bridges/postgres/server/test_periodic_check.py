"""A periodic check sleeps while it has nothing to do."""

import logging
import threading

from regnal.bridges.postgres.server.periodic_check import PeriodicCheck
from tests.waiting import FOREVER, TIMEOUT, assert_not_blocked


class IdleCheck(PeriodicCheck):
    def __init__(self) -> None:
        super().__init__("idle-check", logging.getLogger(__name__), "The check failed.")
        self.checks = 0
        self.sleeps = threading.Semaphore(0)

    def _idle_time(self) -> float:
        self.sleeps.release()
        return FOREVER

    def _tick(self) -> float:
        return 0.0

    def _check_if_due(self) -> None:
        self.checks += 1


def test_idle_check_runs_only_when_it_has_work() -> None:
    check = IdleCheck()
    check.start()
    assert check.sleeps.acquire(timeout=TIMEOUT)
    check._has_work.set()
    assert check.sleeps.acquire(timeout=TIMEOUT)
    with assert_not_blocked("the idle time"):
        check.stop()
    assert check.checks == 1
