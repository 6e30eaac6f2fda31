"""Make the wall clock of one member's daemon jump.

Python imports this module at startup if it is on PYTHONPATH. REGNAL_TEST_CLOCK names a
file that contains the offset in seconds. The boot clock is not changed, because it
never jumps.
"""

import os
import time

_file = os.environ.get("REGNAL_TEST_CLOCK", "")
_true_time, _true_time_ns = time.time, time.time_ns
_POLL_INTERVAL = 0.1
_cached = [0.0, -1.0]


def _offset() -> float:
    now = time.monotonic()
    if now > _cached[1] + _POLL_INTERVAL:
        try:
            with open(_file) as file:  # noqa: PTH123 - nothing is imported for it
                _cached[0] = float(file.read())
        except OSError, ValueError:
            _cached[0] = 0.0
        _cached[1] = now
    return _cached[0]


if _file:
    time.time = lambda: _true_time() + _offset()
    time.time_ns = lambda: _true_time_ns() + int(_offset() * 1e9)
