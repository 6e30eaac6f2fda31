"""Check that the kernel has enough huge pages for the next start, if the server requires them."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from regnal.messages.booleans import as_boolean
from regnal.messages.cluster import MemberRisk

MEMINFO = Path("/proc/meminfo")
POOLS = Path("/sys/kernel/mm/hugepages")


def check_huge_pages(
    settings: Mapping[str, str], pools: Path = POOLS
) -> Iterator[MemberRisk]:
    if not as_boolean(settings.get("huge_pages")):
        return
    try:
        size_kb = int(settings.get("huge_page_size", 0)) or _read_default_size_kb()
        available = _count_pages(pools / f"hugepages-{size_kb}kB")
    except OSError, ValueError:
        return  # A container can hide these files.
    # Before version 15, the shared buffers are the best known lower bound.
    buffers_kb = int(settings["shared_buffers"]) * int(settings["block_size"]) // 1024
    reported = int(settings.get("shared_memory_size_in_huge_pages", 0))
    needed = max(reported, buffers_kb // size_kb + 1)
    if available < needed:
        yield MemberRisk(
            code="HUGE_PAGES_MISSING",
            text=f"its next start needs {needed} huge pages, but the kernel has {available}",
            remedy="raise vm.nr_hugepages, or set huge_pages to try",
        )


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
