"""Read the first paragraph of a rendered report, as a user would."""

import re
from math import inf
from typing import NamedTuple

from regnal.replay.rendering.text import render_text


class Bounds(NamedTuple):
    least: float
    most: float


class Paragraph(NamedTuple):
    """What the paragraph states. None means that it says nothing of that."""

    text: str
    blamed: str | None
    successor: str | None
    """The member that leads afterward, or "" if the paragraph says that none does."""

    seconds: Bounds | None
    """The duration of the outage, with the precision that its wording claims."""

    figure: float | None
    """The first number in that statement, if it is exact."""

    wait: float | None
    """The part of the outage in which commits waited for a standby."""

    wal_bytes: Bounds
    lost: Bounds
    """The number of lost transactions."""

    acknowledged: Bounds
    """The number of those that had been acknowledged."""


UNKNOWN = Bounds(0, inf)


def read_paragraph(report):
    text = " ".join(render_text(report, width=200).split("\n\n")[1].split())
    blamed = re.search(r"pg\d", re.split(r"[;(]", text)[0])
    successor = re.search(
        r"(pg\d) (?:took over|resumed as primary)|no member (?:took|was left)", text
    )
    wait = re.search(r"including a ([\d.]+) s commit wait", text)
    figure = re.search(r"unavailable for (?:at most |at least )?([\d.]+) s", text)
    return Paragraph(
        text,
        blamed and blamed[0],
        successor and (successor[1] or ""),
        read_duration(text),
        figure and float(figure[1]),
        wait and float(wait[1]),
        read_lost_wal(text),
        *read_loss(text),
    )


def read_duration(text):
    found = re.search(
        r"writes were unavailable for (?:an unknown time|(at most |at least |about )?"
        r"(?:([\d.]+) s|a second)( or less| or more)?)([^;]*)",
        text,
    )
    if found is None:
        return None
    longest = re.match(r", and at most ([\d.]+) s", found[4])
    if "an unknown time" in found[0]:
        return Bounds(0, float(longest[1])) if longest else UNKNOWN
    seconds, rounding = float(found[2] or 1), float(found[1] == "about ")
    least, most = seconds - rounding, seconds + rounding
    if (
        found[1] == "at most "
        or found[3] == " or less"
        or "except possibly" in found[4]
    ):
        least = 0
    if found[1] == "at least " or found[3] == " or more" or "not counting" in found[4]:
        most = inf
    if longest:
        most = float(longest[1])
    return Bounds(least, most)


def read_lost_wal(text):
    found = re.search(r"(at least )?([\d.]+) (bytes|KiB|MiB|GiB) of WAL lost", text)
    if found is None:
        return UNKNOWN
    unit = 1024 ** ("bytes", "KiB", "MiB", "GiB").index(found[3])
    size, rounding = float(found[2]) * unit, unit / 10
    return Bounds(size - rounding, inf if found[1] else size + rounding)


def read_loss(text):
    if re.search("nothing was lost|no transaction was lost", text):
        return Bounds(0, 0), Bounds(0, 0)
    if count := re.search(r"at least (\d+) committed transactions? lost", text):
        return Bounds(int(count[1]), inf), Bounds(int(count[1]), inf)
    lost = acknowledged = UNKNOWN
    if count := re.search(r"(\d+) transactions? in it", text):
        lost = Bounds(int(count[1]), int(count[1]))
    elif "came back with older data" in text:
        lost = Bounds(1, inf)
    elif "of WAL lost" in text:
        lost = Bounds(0, 1e9)
    if re.search("none acknowledged|no acknowledged transaction was lost", text):
        acknowledged = Bounds(0, 0)
    elif re.search("some of them had been|including transactions acknowledged", text):
        acknowledged = Bounds(1, inf)
    elif "in it had been acknowledged" in text:
        acknowledged = lost
    return lost, acknowledged
