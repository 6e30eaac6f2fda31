"""Trace and span IDs on which all members agree without communicating.

All spans and events of one incident form one trace. The trace ID is derived from the
incident ID, which is the same on every member (actors/incidents/ids.py).
"""

import hashlib
from typing import TypeAlias

TraceName: TypeAlias = str
"""The subject of a trace, which is an incident ID or a message ID."""


def term_trace(revision: str) -> TraceName:
    """Return the name of the trace for the end of the term with this leader key
    revision.
    """
    return f"reign-{revision}"


def upgrade_trace(began: str) -> TraceName:
    """Return the name of the trace for the upgrade that was requested at this time."""
    return f"upgrade-{_digest(began)[:8]}"


def trace_id(cluster: str, name: TraceName) -> str:
    """Return the trace ID, as 32 hexadecimal digits, for a trace name."""
    return _digest("trace", cluster, name)[:32]


def span_id(cluster: str, name: str) -> str:
    """Return the span ID, as 16 hexadecimal digits, for a name that is unique within
    its trace.
    """
    return _digest("span", cluster, name)[:16]


def root_id(cluster: str, name: TraceName) -> str:
    """Return the ID of the trace's root span, which is the same on every member."""
    return span_id(cluster, f"{name}/root")


def traceparent(trace: str, span: str) -> str:
    """Return a `traceparent` value with the sampled flag set
    (https://www.w3.org/TR/trace-context/).
    """
    return f"00-{trace}-{span}-01"


def _digest(*parts: str) -> str:
    # Length prefixes ensure that different lists of parts never produce the same text.
    text = "".join(f"{len(part)}:{part}" for part in parts)
    return hashlib.sha256(text.encode(errors="backslashreplace")).hexdigest()
