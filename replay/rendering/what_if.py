"""Format the result of `regnal replay what-if` for a terminal."""

import math
import textwrap
from collections.abc import Iterator
from typing import Any

from pydantic_core import to_json

from regnal.messages.base import Seconds
from regnal.replay.evidence.wall_clock import format_clock
from regnal.replay.explain.clauses import QUALIFIERS
from regnal.replay.explain.message_text import BOOT_CLOCK_FIELDS, describe_reason
from regnal.replay.playback.diff import ABSENT, diff_json
from regnal.replay.rendering.text import MAX_WIDTH, Style, plain
from regnal.replay.rendering.what_if_outcome import describe_simulation, format_outcome
from regnal.replay.what_if.observed import SimulatedIncident
from regnal.replay.what_if.outcome import is_decisive
from regnal.replay.what_if.result import (
    CodeComparison,
    DecisionDifference,
    Outcome,
    RecordingEnd,
    RunDecision,
    WhatIfResult,
)

MAX_SHOWN = 8
"""Number of further differing decisions, and of assumptions, shown without `--full`."""

_MAX_VALUE_LENGTH = 100
_MAX_FACTS = 8
"""Maximum number of differing facts shown for one decision."""


def format_answer(outcome: Outcome, *, width: int, style: Style = plain) -> str:
    """Format the outage and the data loss, and how they were simulated."""
    width = min(width, MAX_WIDTH)
    lines = [line for text in format_outcome(outcome) for line in _wrap(text, width)]
    if (method := describe_simulation(outcome)) is not None:
        lines += ["", *(style(line, "dim") for line in _wrap(method, width))]
    return "\n".join((*lines, ""))


def format_what_if(
    result: WhatIfResult, *, width: int, style: Style = plain, is_full: bool = False
) -> str:
    """Format the decisions of a what-if result.

    It shows the first differing decision, its consequences, and the point up
    to which the recording supports the result. Decisions are omitted if
    that point precedes the incident, unless `is_full` is set.
    """
    width = min(width, MAX_WIDTH)
    bad = result.verdict == "differs"
    lines = [style(line, "heading") for line in _wrap(_format_title(result), width)]
    lines += [style(line, "dim") for line in _wrap(_format_period(result), width)]
    lines += [""]
    for note in result.warnings if result.verdict != "unchanged" else ():
        lines += [*_wrap(f"Note: {note}.", width), ""]
    if not is_full and result.verdict == "unchanged":
        # Without a change, a step can differ only because coalesced periods are simulated.
        summary = _wrap(summarize_what_if(result), width)
        lines += [style(line, "good") for line in summary]
        return "\n".join((*lines, *_format_warnings(result, width)))
    if _misses_simulated_effect(result):
        text = (
            "The replay does not show which decisions would differ. They may depend on a "
            "member whose journal is missing, or on events that are not in the recording."
        )
        lines += [style(line, "dim") for line in _wrap(text, width)]
        return "\n".join((*lines, *_format_warnings(result, width)))
    if not is_full and (end := _end_before_incident(result)) is not None:
        text = (
            f"The recorded decisions stop applying at {format_clock(end.moment)}, before "
            "the incident. Use --full to see them."
        )
        lines += [style(line, "dim") for line in _wrap(text, width)]
        return "\n".join((*lines, *_format_warnings(result, width)))
    lines += [
        style(line, "bad" if bad else "good")
        for line in _wrap(summarize_what_if(result), width)
    ]
    for title, section in _build_sections(result, width, style, is_full=is_full):
        body = list(section)
        if body:
            lines += ["", style(title.upper(), "heading"), *body]
    return "\n".join(lines)


def _misses_simulated_effect(result: WhatIfResult) -> bool:
    """Return True if the simulated outage changes, although the replay finds no reason."""
    if result.first or result.end or result.consequences or result.outcome is None:
        return False
    return is_decisive(result.outcome)


def _end_before_incident(result: WhatIfResult) -> RecordingEnd | None:
    end, began = result.end, result.incident_began
    return end if end is not None and began is not None and end.moment < began else None


def format_simulated_outage(
    simulated: SimulatedIncident, *, style: Style = plain
) -> str:
    """Format an observed outage's duration next to the simulated durations under
    Regnal.
    """
    bound = QUALIFIERS.get(simulated.observed_accuracy or "", "")
    lines = (
        ("as observed", bound + _format_duration(simulated.observed)),
        (
            "under Regnal, with the same settings",
            _format_duration(simulated.as_configured),
        ),
        (
            f"under Regnal, with {', '.join(simulated.changes)}",
            _format_duration(simulated.changed),
        ),
    )
    width = max(len(name) for name, _ in lines)
    output = [
        style(f"What if {', '.join(simulated.changes)}", "heading"),
        style(
            f"{simulated.incident}, {simulated.cause}: writes were unavailable for",
            "dim",
        ),
        "",
    ]
    output += (f"  {name:{width}}  {duration}" for name, duration in lines)
    how = f"was simulated with {simulated.members} members."
    return "\n".join((*output, "", f"Observers record no decisions: the fault {how}"))


def _format_duration(seconds: Seconds | None) -> str:
    if seconds is None:
        return "unknown"
    if math.isinf(seconds):
        return "as long as the fault lasts"
    return f"{seconds:.1f} s" if seconds else "less than a second"


def summarize_what_if(result: WhatIfResult) -> str:
    """Summarize the what-if result in one sentence."""
    first = result.first
    if result.verdict == "unchanged":
        why = "; ".join(result.warnings)
        return "This changes no setting that a decision depends on" + (
            f": {why}." if why else "."
        )
    certain = [one for one in result.consequences if one.certainty == "shown"]
    if certain:
        return f"{certain[0].text}."
    inferred = f", but {result.consequences[0].text}" if result.consequences else ""
    if first is None and result.end is not None:
        until = format_clock(result.end.moment)
        return f"No decision would differ until the recording stops applying at {until}{inferred}."
    if first is None and inferred:
        return f"No decision would differ at first{inferred}."
    if first is None:
        return "Every decision would be the same, as far as the recording goes."
    now = first.now.rule if first.now is not None else None
    then = first.then.rule if first.then is not None else None
    how = "with another result" if now == then else f"instead of {then or 'no rule'}"
    return (
        f"{first.actor} of {first.member} would apply {now or 'no rule'} at "
        f"{format_clock(first.moment)} {how}{inferred}."
    )


def _format_title(result: WhatIfResult) -> str:
    downs = [
        f"{down.member} were down from {format_clock(down.since)} on"
        for down in result.downs
    ]
    return "What if " + ", ".join((*result.changes, *downs))


def _format_period(result: WhatIfResult) -> str:
    since = (
        "from the beginning of the recording"
        if result.since is None
        else f"from {format_clock(result.since, with_date=True)} UTC"
    )
    until = "" if result.until is None else f" to {format_clock(result.until)}"
    incident = "" if result.incident is None else f", around {result.incident}"
    return since + until + incident


def _build_sections(
    result: WhatIfResult, width: int, style: Style, *, is_full: bool
) -> Iterator[tuple[str, Iterator[str]]]:
    first = result.first
    if first is not None:
        yield "First decision that differs", _format_difference(first, style)
    yield "Consequences", _format_consequences(result, width)
    if result.verdict != "unchanged":
        yield (
            "Where the recording stops being valid evidence",
            _format_ends(result, width, style),
        )
    yield (
        "Other decisions that differ",
        _format_other_differences(result, style, is_full=is_full),
    )
    yield "Assumptions", _format_assumptions(result, width, is_full=is_full)
    yield "Settings", _format_settings(result, width)
    yield (
        "Differences that only repeat the changed value",
        _format_echoes(result, width),
    )
    yield "Warnings", _format_warnings(result, width)


def _format_difference(one: DecisionDifference, style: Style) -> Iterator[str]:
    record = "" if one.record is None else f", record {one.record}"
    yield (
        f"  {format_clock(one.moment)}  {one.member} {one.actor}, on {one.heard}{record}"
    )
    then, now = one.then, one.now
    for sign, side, kind in (("-", then, "bad"), ("+", now, "good")):
        for line in _format_side(side):
            yield style(f"    {sign} {line}", kind)
    if then is not None and now is not None:
        yield from _format_facts(one, then, now, style)
    elif now is not None:
        for name, value in _flatten(now.facts, one.offset):
            yield style(f"    + {name}: {value}", "good")
    if one.then_at is not None:
        yield f"    the recording has this decision at {format_clock(one.then_at)}"
    if one.repeats:
        yield style(f"    and {one.repeats} more times", "dim")


def _format_side(side: RunDecision | None) -> Iterator[str]:
    if side is None:
        yield "the message is not received, and nothing is decided"
        return
    yield side.rule or "no rule fires"
    for message in side.said:
        values = " ".join(
            f"{name}={_abbreviate(value)}"
            for name, value in message.data.items()
            if value is not None and not isinstance(value, float)
        )
        yield f"  {message.kind} {values}".rstrip()


def _format_facts(
    one: DecisionDifference, then: RunDecision, now: RunDecision, style: Style
) -> Iterator[str]:
    """Yield the facts that differ between the recorded and the hypothetical decision.

    If the rule differs too, omit the facts that only the recorded rule had.
    """
    was, has = (dict(_flatten(side.facts, one.offset)) for side in (then, now))
    found = [
        change
        for change in diff_json(was, has)
        if then.rule == now.rule or change.replayed != ABSENT
    ]
    for change in found[:_MAX_FACTS]:
        if change.recorded != ABSENT:
            yield style(f"    - {change.path}: {change.recorded}", "bad")
        if change.replayed != ABSENT:
            yield style(f"    + {change.path}: {change.replayed}", "good")
    if len(found) > _MAX_FACTS:
        yield f"      and {len(found) - _MAX_FACTS} more facts"


def _flatten(facts: dict[str, Any], offset: Seconds) -> Iterator[tuple[str, str]]:
    """Yield facts as readable name and value pairs, with verdicts and times spelled
    out.
    """
    for name, value in facts.items():
        if name == "candidates" and isinstance(value, list):
            for one in value:
                yield (
                    f"candidate {one.get('member')}",
                    describe_reason(one.get("verdict")),
                )
        elif name == "reason":
            yield name, describe_reason(value)
        elif name in BOOT_CLOCK_FIELDS and isinstance(value, float):
            yield name, format_clock(value + offset)
        elif value not in (None, "", []):
            yield name, _abbreviate(value)


def _abbreviate(value: Any) -> str:
    if isinstance(value, float):
        return f"{value:.3f}".rstrip("0").rstrip(".")
    if isinstance(value, dict) and "code" in value:
        return describe_reason(value)
    text = value if isinstance(value, str) else to_json(value).decode()
    return text if len(text) <= _MAX_VALUE_LENGTH else f"{text[:_MAX_VALUE_LENGTH]}…"


def _format_consequences(result: WhatIfResult, width: int) -> Iterator[str]:
    for one in result.consequences:
        yield from _wrap_item(f"{one.certainty:<8}  {one.text}", width, 12)


def _format_ends(result: WhatIfResult, width: int, style: Style) -> Iterator[str]:
    if all(member.end.why == "recording" for member in result.members):
        last = max((m.end.moment for m in result.members), default=0.0)
        text = f"nowhere: the recording is valid up to its end at {format_clock(last)}"
        if result.consequences:
            text = "where the first of the consequences above takes effect"
        yield from _wrap_item(text, width, 4)
        return
    for member in result.members:
        end = member.end
        text = f"{end.member}  {_format_end(end)}"
        marked = result.end is not None and end == result.end
        lines = list(_wrap_item(text, width, 4))
        yield from (style(line, "bad") for line in lines) if marked else lines


def _format_end(end: RecordingEnd) -> str:
    after = "" if end.record is None else f", after record {end.record}"
    if end.why == "recording":
        return f"nowhere, up to its end at {format_clock(end.moment)}"
    return f"{format_clock(end.moment)}{after}: {end.text}"


def _format_other_differences(
    result: WhatIfResult, style: Style, *, is_full: bool
) -> Iterator[str]:
    others = sorted(
        (
            one
            for member in result.members
            for one in member.differences
            if one != result.first and (is_full or not one.is_minor)
        ),
        key=lambda one: one.moment,
    )
    shown = others if is_full else others[:MAX_SHOWN]
    for one in shown:
        if is_full:
            yield from _format_difference(one, style)
            continue
        then = one.then.rule or "no rule" if one.then is not None else "nothing"
        now = one.now.rule or "no rule" if one.now is not None else "nothing"
        how = "with another result" if now == then else f"instead of {then}"
        yield f"  {format_clock(one.moment)}  {one.member} {one.actor}: {now} {how}"
    minor = sum(
        one.is_minor and one != result.first
        for member in result.members
        for one in member.differences
    )
    left = len(others) - len(shown) + (0 if is_full else minor)
    if left:
        yield style(f"  and {left} further or minor steps; --full shows them", "dim")


def _format_assumptions(
    result: WhatIfResult, width: int, *, is_full: bool
) -> Iterator[str]:
    shown = result.assumed if is_full else result.assumed[:MAX_SHOWN]
    for one in shown:
        times = "" if one.count == 1 else f" ({one.count} times)"
        text = (
            f"{format_clock(one.moment)}  {one.member} {one.command}: {one.text}{times}"
        )
        yield from _wrap_item(text, width, 4)
    if len(result.assumed) > len(shown):
        yield f"  and {len(result.assumed) - len(shown)} more; --full shows them"


def _format_settings(result: WhatIfResult, width: int) -> Iterator[str]:
    for member in result.members:
        changed = ", ".join(
            f"{one.path} {_abbreviate(one.recorded)} -> {_abbreviate(one.replayed)}"
            for name, (then, now) in member.settings.items()
            for one in diff_json(then, now, name)
            # `no_takeover` is no option, and a note already states its value.
            if not one.path.endswith(".document") and name != "no_takeover"
        )
        if changed:
            yield from _wrap_item(f"{member.member}  {changed}", width, 4)


def _format_echoes(result: WhatIfResult, width: int) -> Iterator[str]:
    counts: dict[str, int] = {}
    for echo in result.echoes:
        counts[echo.name] = counts.get(echo.name, 0) + echo.count
    if counts:
        text = ", ".join(f"{name} ({count})" for name, count in sorted(counts.items()))
        yield from _wrap_item(text, width, 2)


def _format_warnings(result: WhatIfResult, width: int) -> Iterator[str]:
    for problem in result.troubles:
        yield from _wrap_item(problem.text, width, 4)


def _wrap_item(text: str, width: int, indent: int) -> list[str]:
    return textwrap.wrap(
        text, width, initial_indent="  ", subsequent_indent=" " * indent
    )


def _wrap(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, width)


def format_code_comparison(result: CodeComparison, *, style: Style = plain) -> str:
    """Format each member's first step that another version of the code decides
    differently.
    """
    if result.verdict == "same":
        return style(
            f"{result.steps:,} steps compared: the other code decides the same", "good"
        )
    totals = (
        f"{result.steps:,} steps compared: {result.count:,} differ in the other code"
    )
    lines = [style(totals, "bad")]
    for one in result.differences:
        lines += [
            "",
            style(
                f"{one.member}: first at record {one.record}, "
                f"{format_clock(one.moment)}, {one.actor} on {one.heard}",
                "heading",
            ),
        ]
        for change in diff_json(one.here, one.there):
            name = change.path or "step"
            if change.recorded not in (ABSENT, None):
                lines.append(
                    style(f"  - {name}: {_abbreviate(change.recorded)}", "bad")
                )
            if change.replayed not in (ABSENT, None):
                lines.append(
                    style(f"  + {name}: {_abbreviate(change.replayed)}", "good")
                )
    return "\n".join(lines)
