"""Limit the duration of a check, which a hung disk or name server could block forever."""

import threading
from collections.abc import Iterable, Iterator
from concurrent.futures import Future

from regnal.cli.doctor.findings import DoctorFinding
from regnal.messages.base import Seconds

CHECK_TIMEOUT: Seconds = 20.0
"""Longer than the timeouts within any check, whose messages are more specific."""


def within_time_limit(
    subject: str, check: Iterable[DoctorFinding], timeout: Seconds = CHECK_TIMEOUT
) -> Iterator[DoctorFinding]:
    """Run the generator `check` in a thread, which is abandoned after `timeout`.

    Yield what it has found until then, and a warning if it has not finished. A file that cannot be
    read ends only this check.
    """
    found: list[DoctorFinding] = []
    outcome = Future[None]()

    def run() -> None:
        try:
            for finding in check:
                found.append(finding)
        except Exception as error:  # noqa: BLE001 - raised again in the caller's thread
            outcome.set_exception(error)
        else:
            outcome.set_result(None)

    thread = threading.Thread(target=run, name=f"doctor-{subject}", daemon=True)
    thread.start()
    thread.join(timeout)
    is_finished = outcome.done()
    yield from tuple(found)
    if is_finished and isinstance(error := outcome.exception(), OSError):
        yield DoctorFinding(
            "critical",
            subject,
            f"the check could not finish: {error}",
            "run this command as the daemon's user, and check the file's owner, mode and disk",
        )
    elif is_finished:
        outcome.result()
    else:
        yield DoctorFinding(
            "warning",
            subject,
            f"the check did not finish within {timeout:g} s",
            "look for a disk, name server or host that does not respond",
        )
