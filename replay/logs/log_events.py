"""Condense a log file into the occurrences of recognized messages.

A log can be gigabytes long. A message that the daemon repeats in every HA cycle becomes
one occurrence with a duration, so memory use grows with the number of events and not
with the file.
"""

import re
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import chain, islice

from regnal.journal.printable import replace_unprintable
from regnal.messages.base import Seconds
from regnal.messages.masking import masked_text
from regnal.replay.logs.error_lines import classify_error_line
from regnal.replay.logs.kinds import LogKind
from regnal.replay.logs.line_parser import (
    LinePrefix,
    ParsedLine,
    may_be_forged,
    parse_line,
    parse_prefix,
)
from regnal.replay.logs.pasted_text import repair_pasted_rows
from regnal.replay.logs.patterns import NO_SPACE, PANIC, MessagePattern, match_message
from regnal.replay.logs.timestamps import (
    PLAIN_TIMESTAMP_LENGTH,
    QUARTER_HOUR,
    LogTimestamp,
    parse_plain_timestamp,
)
from regnal.replay.logs.wrapped_lines import unwrap_lines

MAX_OCCURRENCES = 50_000
"""Maximum number of occurrences kept per log. The oldest are dropped."""

REPEATING_KINDS: frozenset[LogKind] = frozenset({
    "leads", "follows", "turns", "paused", "raced_in_vain",
    "unhealthy", "lags", "store_silent", "store_away", "key_lost",
    "unreached", "reached", "rewinds", "postmaster_gone", "no_primary",
    "no_room", "store_slow", "no_store_leader", "failsafe", "slow_cycle",
    "promoting", "demoting", "ineligible", "awaits_leader", "crash_notice",
    "cannot_follow", "host_stalled", "shutting_down", "still_starting", "was_demoted",
    "not_promoted", "bootstrapping", "store_rejects", "status_failed", "service_denied",
    "copying", "error_logged", "in_transition", "stays_primary", "lacks_standby",
    "failsafe_failed", "regnal_runs", "read_only",
})  # fmt: skip
"""Message kinds that repeat. Identical repetitions are merged into one occurrence with
a duration.
"""

EXCLUSIVE_KINDS: dict[LogKind, str] = {
    "turns": "lock owner",
    "leads": "result",
    "follows": "result",
    "unhealthy": "result",
    "awaits_leader": "result",
    "raced_in_vain": "result",
}
"""The repeating kinds by group. An HA cycle logs one line of each group, so a different line
ends the repetition of the previous one.
"""

RESETTING_KINDS: frozenset[LogKind] = frozenset({
    "stopped_postgres", "postgres_silent", "demotes", "promotes", "restarts",
    "starts", "starts_primary", "starting", "stop_asked", "child_died",
    "demotes_for_store", "demotes_for_lock", "query_hung",
})  # fmt: skip
"""Message kinds that end all ongoing repetitions."""

MAX_REPEAT_GAP: Seconds = 15.0
"""Repetitions at least this far apart are not merged. The HA loop normally runs every
10 s.
"""

MAX_BACKWARD_STEP: Seconds = 10.0
"""If timestamps go back by more than this, another log was appended to the file."""

MAX_CACHED_LINES = 1000

PREVIEW_LINES = 50
"""Number of leading lines that are searched for the year of timestamps without one."""

EXCEPTION = re.compile(r"\w+(?:\.\w+)+: |\w+Error: ")
"""Pattern for the name of an exception, with which a traceback ends."""

MAX_TRACEBACK_LINES = 40

NEW_YEAR_JUMP: Seconds = 330 * 86400.0
"""A timestamp without a year that is this far from the previous one is in another year."""

LATEST_TIME: Seconds = 1e11
"""Unix time beyond which a timestamp is invalid."""

UNTIMED: Seconds = -1e7
"""Base of the times that keep lines without a timestamp in order. A negative time is
never printed.
"""

MAX_TEXT_LENGTH = 300
"""Maximum number of characters kept from a message."""


@dataclass(slots=True)
class Occurrence:
    """One occurrence of a recognized log message, or a run of identical ones."""

    kind: LogKind
    at: Seconds
    """Time of the first occurrence, read as UTC if it has no zone. `clocks` corrects it
    later.
    """

    until: Seconds
    """Time of the last occurrence."""

    facts: dict[str, str]
    text: str
    """The message, truncated and with control characters replaced."""

    line: int
    """Line number in the log file."""

    pid: int | None = None
    has_fraction: bool = True
    """False if the timestamp has only whole seconds."""


@dataclass
class Log:
    """The recognized messages of one program on one host within one file."""

    name: str
    """The file name as the user gave it."""

    host: str
    """The host named in the log lines, or an empty string."""

    program: str
    part: int = 0
    """Index of this log among several concatenated in one file, detected by time going
    back.
    """

    occurrences: deque[Occurrence] = field(
        default_factory=lambda: deque(maxlen=MAX_OCCURRENCES)
    )
    has_zone: bool = False
    zone: Seconds = 0.0
    """The UTC offset that the latest line states."""

    has_year: bool = True
    own_name: str = ""
    """The name that the daemon gives for itself, or an empty string."""

    last_logged_at: Seconds = 0.0
    dropped: int = 0
    """Number of occurrences dropped because of the `MAX_OCCURRENCES` limit."""

    is_supplementary: bool = False
    """True if this holds the lines that report trouble but match no pattern."""

    is_merged: bool = False
    """True if its file mixes several members, so that only some lines could be attributed."""

    _latest: dict[tuple[str, ...], Occurrence] = field(default_factory=dict, init=False)
    _current_of: dict[str, tuple[str, ...]] = field(default_factory=dict, init=False)
    """The key in `_latest` of the last line of each group in `EXCLUSIVE_KINDS`."""

    @property
    def is_irrelevant(self) -> bool:
        """True if this holds only a line that is neither recognized nor an error."""
        return all(one.kind == "line_logged" for one in self.occurrences)

    def add(self, new: Occurrence) -> Occurrence:
        """Store an occurrence or merge it into an ongoing identical one, and return the
        stored one.
        """
        self.last_logged_at = new.at
        last = self.occurrences[-1] if self.occurrences else None
        is_same = last is not None and (last.kind, last.text) == (new.kind, new.text)
        if last is not None and is_same and abs(new.at - last.until) < 1:
            # The line was logged twice, perhaps once with whole seconds only.
            last.until = max(last.until, new.until)
            if last.at == int(new.at):
                last.at = new.at
                last.has_fraction |= new.has_fraction
            return last
        if last is not None and _is_timeline_switch(last, new):
            self.occurrences.pop()
        if new.kind == "slow_cycle" and self._ends_with_stalled_cycle(new.at):
            self.occurrences.pop()
            self._latest.clear()
        if new.kind in REPEATING_KINDS:
            key = (
                new.kind,
                new.text if self.is_supplementary else "",
                *new.facts.values(),
            )
            before = self._latest.get(key)
            if before is not None and 0 <= new.at - before.until < MAX_REPEAT_GAP:
                before.until = new.until
                return before
            if len(self._latest) > MAX_OCCURRENCES:
                self._latest.clear()
            if group := EXCLUSIVE_KINDS.get(new.kind):
                self._latest.pop(self._current_of.get(group, ()), None)
                self._current_of[group] = key
            self._latest[key] = new
        elif new.kind in RESETTING_KINDS:
            self._latest.clear()
        self.dropped += len(self.occurrences) == MAX_OCCURRENCES
        self.occurrences.append(new)
        return new

    def _ends_with_stalled_cycle(self, at: float) -> bool:
        """Return True if the last line is the result of a leader's HA cycle that began before a
        long silence. It shows no renewal of the key at the time of the line.
        """
        if len(self.occurrences) < 2:
            return False
        before, last = self.occurrences[-2], self.occurrences[-1]
        is_late = last.at - before.until >= MAX_REPEAT_GAP
        return last.kind == "leads" and at - last.at < 1 and is_late

    def is_ongoing(self, occurrence: Occurrence) -> bool:
        """Return True if a repetition of the message would still be merged into
        `occurrence`.
        """
        key = (occurrence.kind, "", *occurrence.facts.values())
        return self._latest.get(key) is occurrence


def _is_timeline_switch(ended: Occurrence, following: Occurrence) -> bool:
    """Return True if a stream ended only because the standby reached the end of a
    timeline. PostgreSQL logs the same line as for a shutdown of the primary.
    """
    return (
        ended.kind == "stream_ended"
        and following.kind in ("fetches_history", "new_timeline")
        and following.at - ended.at <= 1
    )


class LogFileReader:
    """Reader for one log file, which may contain lines from several hosts and programs."""

    def __init__(self, name: str, year: int) -> None:
        """Create a reader that assumes `year` for timestamps without a year."""
        self._name, self._year = name, year
        self._is_year_known = False
        self._last_without_year: float | None = None
        self._in_quotes = False
        self._repeated: dict[str, tuple[Log, Occurrence, Seconds]] = {}
        """Ongoing occurrences with their log and zone offset, keyed by the line without
        its timestamp.
        """

        self._part = 0
        self._current: dict[tuple[str, str], Log] = {}
        """The logs of the current part, keyed by host and program."""

        self._untimed: deque[tuple[int, ParsedLine, MessagePattern, dict[str, str]]] = (
            deque(maxlen=MAX_CACHED_LINES)
        )
        """The lines without a timestamp, which are used if the file has no others."""

        self._previous: ParsedLine | None = None
        """The latest line with a severity, whose time a traceback after it shares."""

        self._previous_number = 0
        self._untimed_errors: deque[tuple[int, ParsedLine, MessagePattern]] = deque(
            maxlen=MAX_CACHED_LINES
        )
        self.logs: dict[tuple[str, str, int], Log] = {}
        self.supplements: dict[tuple[str, str, int], Log] = {}
        """The supplementary logs, with the same keys as `logs`."""

        self.lines = 0
        self.parsed = 0
        """Number of lines parsed as log messages, whether or not they were relevant."""

    def read(self, lines: Iterable[str]) -> None:
        rest = repair_pasted_rows(unwrap_lines(lines))
        preview = list(islice(rest, PREVIEW_LINES))
        for line in filter(None, (parse_line(text) for _, text in preview)):
            self._parse_prefix(line)
            if self._is_year_known:
                break
        for self.lines, text in chain(preview, rest):
            if self._is_continuation(text) or self._merge_repetition(text):
                continue
            parsed = parse_line(text)
            if parsed is not None:
                self._process(parsed)
        for number, line, pattern, facts in () if self.logs else self._untimed:
            self._is_year_known = True
            self._record(_place_untimed(line, number), line, pattern, facts, number)
        while self._untimed_errors:
            number, line, pattern = self._untimed_errors.popleft()
            self._record_error(_place_untimed(line, number), line, pattern, number)
        if not self.logs and not self.supplements and self._previous is not None:
            self._record_last_line(self._previous)

    def _record_last_line(self, line: ParsedLine) -> None:
        """Record the last line of a log that has no relevant one, for a report to quote."""
        prefix = self._parse_prefix(line) or _place_untimed(line, self._previous_number)
        pattern = MessagePattern("daemon", "line_logged", "")
        self._record_error(prefix, line, pattern, self._previous_number)

    def _process(self, line: ParsedLine) -> None:
        message = line.message
        found = match_message(message)
        if not (found or line.severity) and message.endswith("No space left on device"):
            found = NO_SPACE, {}
        if found and found[0].kind == "stream_broke" and line.severity == "ERROR":
            found = (
                None  # A WAL receiver's error is FATAL; this is a logical subscriber's.
            )
        if found and found[0].kind == "no_room" and line.severity in ("PANIC", "FATAL"):
            found = found[0], {**found[1], "is_fatal": "true"}
        if line.severity == "PANIC":
            found_too = [(PANIC, dict[str, str]())]
        elif found is not None and found[0].kind == "paused":
            found_too = list(filter(None, [match_message(message.partition(" ")[2])]))
        else:
            found_too = []
        self.parsed += bool(line.severity or found)
        for pattern, facts in (*filter(None, [found]), *found_too):
            if may_be_forged(pattern, message):
                continue
            prefix = self._parse_prefix(line)
            if prefix is None and pattern.program == "system":
                facts = {**facts, "untimed": "true"}
            if not line.severity and pattern.program != "postgres" and self._previous:
                prefix = _attach(prefix, self._parse_prefix(self._previous), pattern)
            if prefix is not None:
                if not self.logs and pattern.program == "daemon":
                    self._record_leading_traceback(prefix)
                self._record(prefix, line, pattern, facts, self.lines)
                self._record_pending_errors(prefix)
            elif line.severity or pattern.program != "postgres":
                self._untimed.append((self.lines, line, pattern, facts))
        if not found and not found_too and (error := classify_error_line(line)):
            self._process_error(line, error)
        if line.severity:
            self._previous, self._previous_number = line, self.lines

    def _process_error(self, line: ParsedLine, pattern: MessagePattern) -> None:
        """Record a line that matches no pattern. If it has no timestamp, it gets that of
        the line before it, or else of the next recorded line.
        """
        self.parsed += not line.severity
        prefix = self._parse_prefix(line)
        if self._previous and not (prefix and line.severity):
            prefix = _attach(prefix, self._parse_prefix(self._previous), pattern)
        self._untimed_errors.append((self.lines, line, pattern))
        if prefix is not None:
            self._record_pending_errors(prefix)

    def _record_pending_errors(self, prefix: LinePrefix) -> None:
        while self._untimed_errors:
            number, line, pattern = self._untimed_errors.popleft()
            self._record_error(prefix, line, pattern, number)

    def _record_error(
        self, prefix: LinePrefix, line: ParsedLine, pattern: MessagePattern, number: int
    ) -> None:
        key, time = (prefix.host, pattern.program, self._part), prefix.timestamp
        log = self.supplements.get(key)
        if log is None:
            log = self.supplements[key] = Log(self._name, *key, is_supplementary=True)
        log.has_zone |= time.has_zone
        log.zone = time.zone
        log.has_year &= self._is_year_known or time.at < 0
        message = line.message.strip()
        if f",{line.severity}," in line.text:  # The other fields of csvlog follow.
            message = message.partition('",')[0].replace('""', '"')
        text = sanitize_text(message or line.severity or line.text)
        log.add(
            Occurrence(
                pattern.kind,
                time.at,
                time.at,
                {},
                text,
                number,
                None,
                time.has_fraction,
            )
        )

    def _record_leading_traceback(self, prefix: LinePrefix) -> None:
        """Record the exception or the tool's error with which an excerpt begins. It belongs
        to the same HA cycle as the daemon's next line, whose `prefix` it therefore gets.
        """
        for number, line, pattern, facts in self._untimed:
            is_near = self.lines - number <= MAX_TRACEBACK_LINES
            is_error = pattern is NO_SPACE or EXCEPTION.match(line.message)
            if is_near and pattern.program == "daemon" and is_error:
                self._record(prefix, line, pattern, facts, number)

    def _parse_prefix(self, line: ParsedLine) -> LinePrefix | None:
        """Parse the prefix, and remember its year for the timestamps that lack one."""
        prefix = parse_prefix(line, self._year)
        if prefix and not (prefix.timestamp.has_year or self._is_year_known):
            jump = prefix.timestamp.at - (
                self._last_without_year or prefix.timestamp.at
            )
            if abs(jump) > NEW_YEAR_JUMP:
                self._year += 1 if jump < 0 else -1
                prefix = parse_prefix(line, self._year) or prefix
            self._last_without_year = prefix.timestamp.at
        if prefix is not None and prefix.timestamp.has_year:
            if not 0 < prefix.timestamp.at < LATEST_TIME:
                return None
            self._year = datetime.fromtimestamp(prefix.timestamp.at, UTC).year
            self._is_year_known = True
        return prefix

    def _merge_repetition(self, text: str) -> bool:
        """Merge the line if it repeats an ongoing occurrence, and return True if it
        did.

        This fast path handles most of a daemon's lines.
        """
        timestamp, rest = _split_timestamp(text)
        known = self._repeated.get(rest)
        if known is None:
            return False
        log, occurrence, zone = known
        at = parse_plain_timestamp(timestamp)
        if at is None or not 0 <= at - zone - occurrence.until < MAX_REPEAT_GAP:
            return False
        if not log.is_ongoing(occurrence) or log.part != self._part:
            return False
        occurrence.until = log.last_logged_at = at - zone
        self._previous = ParsedLine(
            text, text[: text.find(timestamp) + PLAIN_TIMESTAMP_LENGTH + 7], ""
        )
        return True

    def _is_continuation(self, text: str) -> bool:
        """Return True if the line continues a quoted multi-line csvlog field.

        Such a line is part of a statement, even if it looks like a server message.
        """
        was = self._in_quotes
        if was or ",LOG," in text or ",ERROR," in text:
            self._in_quotes ^= text.count('"') % 2 == 1
        return was

    def _is_new_part(self, source: tuple[str, str], at: Seconds, name: str) -> bool:
        """Return True if time goes back or the daemon's name changes here, which marks
        the start of an appended log.
        """
        log = self._current.get(source)
        if log is not None:
            is_renamed = bool(name and log.own_name) and name != log.own_name
            return is_renamed or at < log.last_logged_at - MAX_BACKWARD_STEP
        # Two programs in the same output may differ by a time zone offset, but not
        # otherwise.
        others = [log.last_logged_at for log in self._current.values()]
        back = max(others, default=at) - at
        return (
            back > MAX_BACKWARD_STEP
            and abs(back - round(back / QUARTER_HOUR) * QUARTER_HOUR)
            > MAX_BACKWARD_STEP / 2
        )

    def _record(
        self,
        prefix: LinePrefix,
        line: ParsedLine,
        pattern: MessagePattern,
        facts: dict[str, str],
        number: int,
    ) -> None:
        source, name = (
            (prefix.host, pattern.program),
            sanitize_text(facts.get("me", "")),
        )
        if self._is_new_part(source, prefix.timestamp.at, name):
            self._part += 1
            self._current.clear()
        log = self._current.get(source)
        if log is None:
            key = (*source, self._part)
            log = self._current[source] = self.logs[key] = Log(self._name, *key)
        log.own_name = name or log.own_name
        log.has_zone |= prefix.timestamp.has_zone
        log.zone = prefix.timestamp.zone
        log.has_year &= self._is_year_known
        seen = log.add(
            Occurrence(
                kind=pattern.kind,
                at=prefix.timestamp.at,
                until=prefix.timestamp.at,
                facts={name: sanitize_text(value) for name, value in facts.items()},
                text=sanitize_text(line.message),
                line=number,
                pid=prefix.pid,
                has_fraction=prefix.timestamp.has_fraction,
            )
        )
        timestamp, rest = _split_timestamp(line.text)
        at = parse_plain_timestamp(timestamp)
        if (
            at is not None
            and pattern.kind in REPEATING_KINDS
            and "PAUSE: " not in line.text
        ):
            if len(self._repeated) > MAX_CACHED_LINES:
                self._repeated.clear()
            self._repeated[rest] = (
                log,
                seen,
                at - prefix.timestamp.at,
            )


def _place_untimed(line: ParsedLine, number: int) -> LinePrefix:
    at = LogTimestamp(UNTIMED + number / 100, has_zone=False, has_year=True, end=0)
    return LinePrefix(at, line.host, None)


SYSLOG_TIMESTAMP_LENGTH = len("Dec 24 10:46:39")


def _split_timestamp(text: str) -> tuple[str, str]:
    """Return the daemon's timestamp, and the line without that and syslog's."""
    start = 0 if text[:1] == "2" else text.find("]: 2", 0, MAX_TEXT_LENGTH) + 3
    end = start + PLAIN_TIMESTAMP_LENGTH
    if start < SYSLOG_TIMESTAMP_LENGTH:
        return text[:PLAIN_TIMESTAMP_LENGTH], text[PLAIN_TIMESTAMP_LENGTH:]
    return text[start:end], text[SYSLOG_TIMESTAMP_LENGTH:start] + text[end:]


def _attach(
    own: LinePrefix | None, previous: LinePrefix | None, pattern: MessagePattern
) -> LinePrefix | None:
    """Return the prefix for a line without a severity.

    A line of a traceback belongs to the message before it. Syslog gives it a timestamp,
    but only in whole seconds, and perhaps in another zone than the daemon's.
    """
    if own is None or previous is None:
        return own or previous
    is_traceback = pattern.program == "daemon" and own.host == previous.host != ""
    difference = own.timestamp.at - previous.timestamp.at
    is_simultaneous = (
        abs(difference - round(difference / QUARTER_HOUR) * QUARTER_HOUR) < 1
    )
    return previous if is_traceback and is_simultaneous else own


def sanitize_text(text: str) -> str:
    """Truncate text, mask its secrets and replace its unprintable characters, so that it is
    safe for a terminal and for a report that is passed on.
    """
    shown = masked_text(text[: 2 * MAX_TEXT_LENGTH])[:MAX_TEXT_LENGTH].rstrip("\r\n")
    return replace_unprintable(shown, "�")
