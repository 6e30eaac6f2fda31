"""The malloc tuning, in a separate process because it cannot be undone."""

import subprocess
import sys

SEGMENT = 16 << 20

COMPARE_SEGMENTS = f"""
import psutil

from regnal.bridges.postgres.provision.record_comparison import READ_SIZE
from regnal.runtime.malloc_tuning import tune_malloc

tune_malloc()
before, kept = psutil.Process().memory_info().rss, []
for _ in range(3):
    parts = [b"x" * READ_SIZE for _ in range({SEGMENT} // READ_SIZE)]
    segment = b"".join(parts)
    copy = bytearray(segment)
    kept.append(b"x" * 100_000)  # what other threads allocate meanwhile
    del parts, segment, copy
print(psutil.Process().memory_info().rss - before)
"""


def test_memory_for_wal_segments_is_returned_to_the_kernel() -> None:
    growth = int(subprocess.check_output([sys.executable, "-c", COMPARE_SEGMENTS]))
    assert growth < SEGMENT / 4
