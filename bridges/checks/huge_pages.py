"""Check that the kernel has enough huge pages for the next start, if the server requires them."""

import math
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.bridges.postgres.guc.values import parse_number
from regnal.messages.booleans import as_boolean
from regnal.messages.cluster import MemberRisk

MEMINFO = Path("/proc/meminfo")
POOLS = Path("/sys/kernel/mm/hugepages")

BUFFER_OVERHEAD_KB = 0.125
"""Least memory for the descriptor, lock and lookup entry of one shared buffer."""


def check_huge_pages(
    current: Mapping[str, str], in_files: Mapping[str, str], pools: Path = POOLS
) -> Iterator[MemberRisk]:
    """`current` has the running server's parameters, and `in_files` those of its next start."""
    upcoming = {**current, **in_files}
    if not as_boolean(upcoming.get("huge_pages")):
        return
    try:
        configured_kb = parse_number(upcoming.get("huge_page_size", "0"), "kB")
        size_kb = int(configured_kb or _read_default_size_kb())
        available = _count_pages(pools / f"hugepages-{size_kb}kB")
    except OSError, ValueError:
        return  # A container can hide these files.
    needed = math.ceil(_estimate_memory_kb(current, upcoming) / size_kb)
    if available < needed:
        yield MemberRisk(
            code="HUGE_PAGES_MISSING",
            text=f"its next start needs at least {needed} huge pages, but the kernel has "
            f"{available}",
            remedy="raise vm.nr_hugepages, or set huge_pages to try",
        )


def _estimate_memory_kb(
    current: Mapping[str, str], upcoming: Mapping[str, str]
) -> float:
    """Return a lower bound of the next start's shared memory. The server reports only its present
    size, and only from version 15 on.
    """
    block_kb = int(current["block_size"]) // 1024
    running = int(current["shared_buffers"])
    buffers = parse_number(upcoming["shared_buffers"], f"{block_kb}kB") or running
    buffer_kb = block_kb + BUFFER_OVERHEAD_KB
    reported_kb = int(current.get("shared_memory_size", 0)) * 1024
    if reported_kb and buffers >= running:
        return reported_kb + (buffers - running) * buffer_kb
    return buffers * buffer_kb


def _read_default_size_kb() -> int:
    found = re.search(r"^Hugepagesize:\s*(\d+)", MEMINFO.read_text(), re.MULTILINE)
    if found is None:
        raise ValueError("the kernel reports no huge page size")
    return int(found[1])


def _count_pages(pool: Path) -> int:
    """Return the pool's capacity. Surplus pages leave it when the running server frees them."""
    total, surplus, on_demand = (
        int((pool / f"{name}_hugepages").read_text())
        for name in ("nr", "surplus", "nr_overcommit")
    )
    return total - surplus + on_demand
