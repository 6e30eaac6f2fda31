"""Diagnose why the daemon stalled, from the kernel's accounting counters.

The thread that detects stalls is always either sleeping or runnable, so a delay has
only a few possible causes. The functions in `CHECKS` are tried in order, and the first
match wins.
"""

from collections.abc import Callable
from typing import Literal, TypeAlias

from regnal.messages.base import Seconds
from regnal.messages.frozen import frozen
from regnal.messages.host import KernelCounters, StallNoticed

StallCode: TypeAlias = Literal[
    "suspended",
    "stopped",
    "throttled",
    "stolen",
    "starved",
    "memory",
    "io",
    "busy",
    "unknown",
]
"""The cause of a stall. Other programs match these codes, so they never change.

- `suspended`: the host was suspended.
- `stopped`: the daemon was not running, runnable or blocked (a signal, debugger or
  freezer).
- `throttled`: a CPU quota held the daemon back.
- `stolen`: the hypervisor took the CPU time.
- `starved`: other programs occupied the CPUs.
- `memory`, `io`: the daemon waited for its own pages, or for a disk.
- `busy`: the daemon ran, but one thread held the interpreter lock.
"""

DOMINANT_FRACTION = 0.5
"""Minimum fraction of a stall that a cause must account for to be chosen."""

NEGLIGIBLE_FRACTION = 0.2
"""Fraction of a stall below which the daemon's activity is considered negligible."""


@frozen
class Diagnosis:
    code: StallCode
    sentence: str
    """A description for the report. It starts in lowercase so that it can follow
    `because`.
    """


def diagnose(stall: StallNoticed) -> Diagnosis:
    for check in CHECKS:
        found = check(stall, stall.account)
        if found is not None:
            return found
    return _describe_unknown(stall)


CheckResult: TypeAlias = Diagnosis | None


def check_suspended(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    if stall.suspended < DOMINANT_FRACTION * stall.missing:
        return None
    return Diagnosis("suspended", f"the host was suspended for {stall.suspended:.1f} s")


def check_stop_signal(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    active = counters.ran + _cpu_wait(counters)
    if not stall.continued or active >= DOMINANT_FRACTION * _awake_time(stall):
        return None
    return Diagnosis(
        "stopped", "a signal had stopped the daemon (SIGSTOP or SIGTSTP, then SIGCONT)"
    )


def check_cgroup_frozen(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    if not _is_dominant(counters.frozen, stall):
        return None
    return Diagnosis(
        "stopped",
        f"its cgroup was frozen for {counters.frozen:.1f} s, as in a paused container",
    )


def check_throttled(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    """Diagnose CPU quota throttling, unless the daemon ran for most of the stall (see
    `check_busy`).
    """
    if not _is_dominant(counters.throttled, stall) or _is_dominant(counters.ran, stall):
        return None
    return Diagnosis(
        "throttled",
        f"the CPU quota of its cgroup throttled it for {counters.throttled:.1f} s",
    )


def check_steal_per_cpu(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    """Diagnose hypervisor steal time across all CPUs.

    This check precedes `check_starved`, because steal time also makes threads wait for a CPU.
    """
    if counters.stolen is None:
        return None
    return (
        _describe_steal(counters)
        if _is_dominant(counters.stolen / counters.cpus, stall)
        else None
    )


def check_starved(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    return (
        _describe_starvation(counters)
        if _is_dominant(_cpu_wait(counters), stall)
        else None
    )


def check_memory_pressure(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    """Diagnose a memory shortage: major page faults combined with high memory pressure."""
    if not counters.major_faults or not _is_dominant(counters.memory_pressure, stall):
        return None
    return Diagnosis(
        "memory",
        f"the host was short of memory: {counters.major_faults} pages of the "
        "daemon had to be read from disk, and processes waited for memory for "
        f"{counters.memory_pressure:.1f} s",
    )


def check_io_wait(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    if _is_dominant(counters.blocked_on_io, stall):
        waited = counters.blocked_on_io
    elif counters.major_faults and _is_dominant(counters.io_pressure, stall):
        waited = counters.io_pressure
    else:
        return None
    return Diagnosis(
        "io",
        f"it waited for a disk for {waited:.1f} s "
        f"({counters.major_faults or 0} pages of the daemon were read from disk)",
    )


def check_busy(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    return _describe_busy(counters) if _is_dominant(counters.ran, stall) else None


def check_total_steal(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    """Diagnose steal time whose total over all CPUs explains the stall, as a fallback."""
    return _describe_steal(counters) if _is_dominant(counters.stolen, stall) else None


def check_busy_and_starved(
    stall: StallNoticed, counters: KernelCounters
) -> CheckResult:
    """Diagnose the larger of CPU use and CPU wait, if only their sum explains the
    stall.
    """
    waited = _cpu_wait(counters)
    if not _is_dominant(counters.ran + waited, stall):
        return None
    return (
        _describe_busy(counters)
        if counters.ran > waited
        else _describe_starvation(counters)
    )


def check_stopped(stall: StallNoticed, counters: KernelCounters) -> CheckResult:
    """Diagnose a stopped process by elimination: it was not running, runnable or
    blocked.

    A starved daemon can read its counters long before the stall ends. Time that they
    do not cover is no evidence of a stop.
    """
    if counters.waited is None or counters.major_faults:
        return None
    active = counters.ran + _cpu_wait(counters) + (counters.blocked_on_io or 0.0)
    uncovered = max(0.0, _awake_time(stall) - counters.over)
    if active + uncovered >= NEGLIGIBLE_FRACTION * _awake_time(stall):
        return None
    return Diagnosis(
        "stopped",
        "something had stopped the daemon: a debugger, a freezer or a paused "
        "virtual machine (or one of its threads slept while holding the "
        "interpreter lock)",
    )


CHECKS: tuple[Callable[[StallNoticed, KernelCounters], CheckResult], ...] = (
    check_suspended,
    check_stop_signal,
    check_cgroup_frozen,
    check_throttled,
    check_steal_per_cpu,
    check_starved,
    check_memory_pressure,
    check_io_wait,
    check_busy,
    check_total_steal,
    check_busy_and_starved,
    check_stopped,
)


def _awake_time(stall: StallNoticed) -> Seconds:
    """Return the duration of the stall, excluding the time that the host was suspended."""
    return stall.missing - stall.suspended


def _cpu_wait(counters: KernelCounters) -> Seconds:
    """Return the longer CPU wait of the monitor thread and of a thread that it waited
    for.
    """
    return max(counters.waited or 0.0, counters.another_waited or 0.0)


def _is_dominant(seconds: Seconds | None, stall: StallNoticed) -> bool:
    return seconds is not None and seconds >= DOMINANT_FRACTION * _awake_time(stall)


def _describe_steal(counters: KernelCounters) -> Diagnosis:
    return Diagnosis(
        "stolen",
        f"the hypervisor gave {counters.stolen:.1f} s of its {counters.cpus} CPUs to "
        "other machines",
    )


def _describe_starvation(counters: KernelCounters) -> Diagnosis:
    return Diagnosis(
        "starved",
        f"it waited {_cpu_wait(counters):.1f} s for a CPU that other programs were "
        f"using{_format_parenthetical(counters.ran, 'it ran')}",
    )


def _describe_busy(counters: KernelCounters) -> Diagnosis:
    return Diagnosis(
        "busy",
        f"it used {counters.ran:.1f} s of CPU while one of its threads held the "
        f"interpreter lock{_format_parenthetical(_cpu_wait(counters), 'it waited for a CPU')}",
    )


def _format_parenthetical(seconds: Seconds, what: str) -> str:
    return f" ({what} for {seconds:.1f} s)" if seconds >= 0.1 else ""


def _describe_unknown(stall: StallNoticed) -> Diagnosis:
    missing = [
        name for name in COUNTER_DESCRIPTIONS if getattr(stall.account, name) is None
    ]
    if missing:
        listed = ", ".join(COUNTER_DESCRIPTIONS[name] for name in missing)
        return Diagnosis("unknown", f"this kernel does not report {listed}")
    return Diagnosis("unknown", "the kernel's counters do not explain it")


COUNTER_DESCRIPTIONS = {
    "waited": "how long it waited for a CPU (/proc/thread-self/schedstat)",
    "blocked_on_io": "how long it waited for disks (kernel.task_delayacct)",
    "stolen": "the CPU time taken by the hypervisor (/proc/stat)",
    "throttled": "the time throttled by a CPU quota (cpu.stat of its cgroup)",
    "io_pressure": "the I/O pressure (/proc/pressure)",
}
"""Descriptions of the kernel counters that a diagnosis needs, by `KernelCounters` field."""
