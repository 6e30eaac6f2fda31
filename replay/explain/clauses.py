"""The clauses of an incident's one-sentence summary that all sources share."""

import math
import re
from collections.abc import Iterable

from regnal.messages.base import MemberName, Timeline
from regnal.messages.frozen import replace
from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.findings import CauseFinding
from regnal.replay.explain.report import Outage

QUALIFIERS = {
    "measured": "",
    "at_most": "at most ",
    "at_least": "at least ",
    "unknown": "",
}
"""The words that precede a figure, by its certainty."""

APPROXIMATE_ENDINGS = {"measured": "", "at_most": " or less", "at_least": " or more"}
"""The words that follow an approximate figure, by its certainty."""

UNPROVEN_PARTS = (
    ", while other members could",
    ": the process was stopped, or the machine was suspended",
)
"""The endings of a cause's description that need evidence of their own."""


def describe_cause(
    finding: CauseFinding, member: MemberName, *, is_first: bool = True
) -> str:
    """Return the cause as a clause, which is capitalized if it begins the sentence."""
    text = finding.headline or CAUSES[finding.code].sentence
    if finding.certainty == "probable" and not finding.headline:
        for part in UNPROVEN_PARTS:
            text = text.removesuffix(part)
        text = f"probably {text}"
    if is_first:
        text = text[:1].upper() + text[1:]
    text = text.replace("{member}", member)
    return f"{text} ({finding.detail})" if finding.detail else text


def describe_blocker(finding: CauseFinding, default_member: MemberName) -> str:
    """Return a blocker as a clause without its details."""
    member = str(finding.facts.get("member", default_member))
    return describe_cause(replace(finding, detail=""), member, is_first=False)


def describe_successor(
    former: MemberName, successor: MemberName, timeline: Timeline | None
) -> str:
    if successor == former:
        return f"{former} resumed as primary"
    return f"{successor} took over" + (f" on timeline {timeline}" if timeline else "")


def describe_duration(outage: Outage, state: str = "writes were unavailable") -> str:
    if outage.longest is not None:
        most = math.ceil(10 * outage.longest) / 10
        least = describe_duration(outage.model_copy(update={"longest": None}), state)
        return f"{least}, and at most {most} s"
    if outage.certainty == "at_least" and not outage.seconds:
        return f"{state} for an unknown time"
    if not outage.is_approximate:
        return f"{state} for {QUALIFIERS[outage.certainty]}{outage.seconds:.2f} s"
    ending = APPROXIMATE_ENDINGS[outage.certainty]
    if outage.seconds < 1:
        return f"{state} for about a second{ending or ' or less'}"
    return f"{state} for about {outage.seconds:.0f} s{ending}"


def describe_caveats(outage: Outage, former: MemberName) -> str:
    """Return the clauses that must follow the outage's duration wherever it is stated."""
    text = ", not counting the promotion" if outage.excludes_promotion else ""
    if outage.excludes_shutdown:
        text += (
            f", not counting the time for which {former} may have been shutting down"
        )
    if outage.excludes_open_sessions:
        text += ", except possibly in sessions that were already open"
    if outage.stalled_since is not None:
        earlier = outage.since - outage.stalled_since
        text += f", and for {earlier:.0f} s before that if PostgreSQL was frozen too"
    if outage.is_unconfirmed:
        text += f", unless {former} kept running as a primary without the leader key"
    return text


def describe_standby_wait(outage: Outage) -> str:
    """Return the clause on the part of the outage in which commits waited, if there is one."""
    if outage.commits_still_wait:
        return (
            ", including a commit wait for a synchronous standby with no recorded end"
        )
    if outage.standby_wait is None:
        return ""
    return f", including a {outage.standby_wait:.1f} s commit wait for a synchronous standby"


def join_clauses(clauses: Iterable[str], *members: MemberName) -> str:
    """Return a sentence, which is capitalized unless it begins with a member's name."""
    text = "; ".join(clauses)
    is_name = re.split("[ ,:]", text, maxsplit=1)[0] in members
    return text if is_name else text[:1].upper() + text[1:]
