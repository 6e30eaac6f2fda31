"""Diagnosis of daemon stalls, from recorded and from synthetic kernel counters."""

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from regnal.messages.host import KernelCounters, StallNoticed
from regnal.replay.explain.stall_diagnosis import StallCode, diagnose

DATA = Path(__file__).parents[2] / "data" / "stalls"


@pytest.mark.parametrize(
    ("recorded", "code", "words"),
    [
        ("stopped", "stopped", "a signal"),
        ("frozen", "stopped", "paused container"),
        ("debugged", "stopped", "a debugger"),
        ("busy", "busy", "held the interpreter lock"),
        ("starved", "starved", "CPU that other programs were using"),
        ("throttled", "throttled", "CPU quota"),
    ],
)
def test_recorded_stalls_are_diagnosed(
    recorded: str, code: StallCode, words: str
) -> None:
    """Recorded from a real process (tests/regnal/runtime/watched.py) on kernel 6.18."""
    text = (DATA / f"{recorded}.json").read_text()
    found = diagnose(StallNoticed.model_validate_json(text))
    assert found.code == code
    assert words in found.sentence


def stall(
    missing: float = 30.0,
    *,
    continued: bool = False,
    asleep: float = 0.0,
    **counted: Any,
) -> StallNoticed:
    """Return a stall with all kernel counters available and zero, except `counted`."""
    zeros: dict[str, Any] = {
        name: 0 for name in KernelCounters.model_fields if name not in ("over", "cpus")
    }
    account = KernelCounters(cpus=4, **(zeros | {"over": missing + 4.0} | counted))
    return StallNoticed(
        missing=missing,
        suspended=asleep,
        wall_step=0.0,
        continued=continued,
        account=account,
        mailboxes=(),
    )


CASES: dict[str, tuple[StallNoticed, StallCode]] = {
    "suspended host": (stall(3600, asleep=3599.5), "suspended"),
    "stopped by hand while the host was busy": (
        stall(continued=True, cpu_pressure=25.0, io_pressure=20.0),
        "stopped",
    ),
    "SIGCONT received, but waiting for a CPU throughout": (
        stall(continued=True, waited=29.0, cpu_pressure=29.0),
        "starved",
    ),
    "CPU quota with run queue wait": (
        stall(throttled=29.0, waited=29.5, ran=0.3),
        "throttled",
    ),
    "CPU quota on a busy daemon": (
        stall(throttled=18.0, ran=16.0),
        "busy",
    ),
    "the whole machine got no CPU": (stall(stolen=115.0, waited=29.0), "stolen"),
    "steal time on one CPU": (stall(stolen=29.0), "stolen"),
    "starved, with a little steal time": (
        stall(stolen=6.0, waited=28.0),
        "starved",
    ),
    "swapped out": (
        stall(major_faults=5000, memory_pressure=24.0, io_pressure=24.0),
        "memory",
    ),
    "swapped out, with delay accounting": (
        stall(major_faults=5000, memory_pressure=24.0, blocked_on_io=27.0),
        "memory",
    ),
    "executable on a hanging disk": (
        stall(major_faults=1, io_pressure=29.0),
        "io",
    ),
    "hanging disk, with delay accounting": (stall(blocked_on_io=29.0), "io"),
    "an endless loop in C code": (stall(ran=29.8), "busy"),
    "slightly more running than waiting": (stall(ran=14.0, waited=12.0), "busy"),
    "slightly more waiting than running": (stall(ran=12.0, waited=14.0), "starved"),
    "all counters zero": (stall(), "stopped"),
    "busy host, but the daemon was not runnable": (
        stall(cpu_pressure=29.0, io_pressure=29.0, memory_pressure=1.0),
        "stopped",
    ),
    "thread holding the GIL waits for a CPU": (
        stall(ran=5.0, waited=2.0, another_waited=22.0, cpu_pressure=29.0),
        "starved",
    ),
    "only a third is accounted for": (stall(ran=10.0), "unknown"),
    "starved for most of the stall after it read the counters": (
        stall(over=4.5, waited=3.9, ran=0.05),
        "unknown",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_kernel_counters_determine_the_diagnosis(name: str) -> None:
    given, code = CASES[name]
    assert diagnose(given).code == code


def test_missing_kernel_counters_are_named() -> None:
    account = KernelCounters(ran=0.0, over=34.0, cpus=4)
    found = diagnose(stall().model_copy(update={"account": account}))
    assert found.code == "unknown"
    assert "/proc/thread-self/schedstat" in found.sentence


COUNTED = st.none() | st.floats(0.0, 1e6)


@given(
    stall=st.builds(
        stall,
        st.floats(1.0, 1e6),
        continued=st.booleans(),
        asleep=st.floats(0.0, 1e6),
        ran=st.floats(0.0, 1e6),
        waited=COUNTED,
        another_waited=COUNTED,
        blocked_on_io=COUNTED,
        major_faults=st.none() | st.integers(0, 10**9),
        stolen=COUNTED,
        throttled=COUNTED,
        frozen=COUNTED,
        memory_pressure=COUNTED,
        io_pressure=COUNTED,
    )
)
def test_any_counters_yield_a_diagnosis_and_a_sentence(stall: StallNoticed) -> None:
    found = diagnose(stall)
    assert found.sentence
    assert "None" not in found.sentence
