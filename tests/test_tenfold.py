"""The benchmark that times every command and route."""

import pytest

from benchmarks.tenfold import timed_jobs


@pytest.mark.slow
def test_benchmark_lists_every_command_and_route():
    assert {"regnalctl list", "GET /cluster"} < set(timed_jobs())
