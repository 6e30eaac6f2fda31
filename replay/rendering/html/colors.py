"""Map the many lane states to a few visual styles (tones).

Each tone has both a color and a pattern (page.css, and `PATTERNS` in legend.py), so
that tones are never distinguished by color alone.
"""

from typing import Literal

Tone = Literal["leads", "well", "moves", "gone", "unknown"]

MEANINGS: dict[str, str] = {
    "leads": "leader: primary, lease held, writable",
    "well": "healthy: standby, running, reachable",
    "moves": "in transition: starting, promoting, rewinding …",
    "gone": "down: absent, stopped, unreachable",
}
"""Legend text for each tone. A state without a tone is drawn dotted, with its name."""

_STATES: dict[Tone, tuple[str, ...]] = {
    "leads": ("primary", "held", "writable"),
    "well": ("standby", "running", "reachable"),
    "moves": (
        "bootstrapping",
        "checking",
        "checkpointing",
        "cloning",
        "following",
        "promoting",
        "recovering",
        "removing",
        "restarting",
        "rewinding",
        "starting",
        "stopping",
        "upgrading",
    ),
    "gone": ("absent", "frozen", "lost", "none", "stopped", "unreachable"),
}

_TONES = {state: tone for tone, states in _STATES.items() for state in states}


def tone_of(state: str) -> Tone:
    return _TONES.get(state, "unknown")
