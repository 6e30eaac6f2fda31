"""Asynchronous logging through a bounded queue and one writer thread.

A thread that logs never waits for a disk or terminal. If the queue is full, records are
dropped, and their number is logged once there is space again.

    log = LogSystem()
    log.install()                          # start buffering records
    log.configure(log_options(document))   # at startup and after each reload
    ...
    is_written = log.close()               # at exit
"""

import contextlib
import logging
import logging.handlers
import os
import sys
import threading
from collections import deque
from collections.abc import Mapping
from dataclasses import field
from io import TextIOWrapper
from pathlib import Path
from typing import Any

from regnal.configuration.journald import with_priority
from regnal.configuration.log_format import (
    LogFormatOptions,
    internal_record,
    make_formatter,
)
from regnal.configuration.logger_names import resolve_logger_levels
from regnal.configuration.problems import ConfigurationError, ConfigurationProblem
from regnal.configuration.tree import Document
from regnal.messages.frozen import frozen

FILE_NAME = "patroni.log"
"""The same file name as Patroni's, so that existing log collectors keep working."""

EARLY_RECORDS = 1000
"""Number of records that are buffered until the configuration is loaded."""

FLUSH_SECONDS = 5.0
"""Time for which the process waits at exit for a blocked writer."""

STUCK_STATUS = 5
"""Exit status of a daemon that could not flush its log."""

_HEARTBEATS = ("no action. ", "PAUSE: no action")


@frozen
class LogOptions:
    """The `log` section."""

    level: int = logging.INFO
    formats: LogFormatOptions = field(default_factory=LogFormatOptions)
    max_queue_size: int = 1000
    directory: Path | None = None
    """The log directory, or None to log to stderr."""

    file_num: int = 4
    file_size: int = 25_000_000
    file_mode: int | None = None
    """Permissions of the log files, or None to use the umask."""

    loggers: Mapping[str, int] = field(default_factory=dict)
    deduplicate_heartbeats: bool = False


def log_options(document: Document) -> LogOptions:
    """Return the logging options from a document that includes its defaults."""
    log = document["log"]
    level = _level(log["level"])
    directory = log.get("dir")
    return LogOptions(
        level=level,
        formats=LogFormatOptions(
            type=log["type"],
            format=log.get("format"),
            dateformat=log.get("dateformat"),
            static_fields=log.get("static_fields"),
            show_tracebacks=level <= _level(log["traceback_level"]),
        ),
        max_queue_size=log["max_queue_size"],
        directory=Path(directory).absolute() if directory else None,
        file_num=log["file_num"],
        file_size=log["file_size"],
        file_mode=log.get("mode"),
        loggers=resolve_logger_levels(
            (name, _level(text)) for name, text in log.get("loggers", {}).items()
        ),
        deduplicate_heartbeats=log["deduplicate_heartbeat_logs"],
    )


def _level(name: str) -> int:
    return logging.getLevelNamesMapping()[name]


class LogSystem:
    """The logging system of one process."""

    def __init__(self) -> None:
        self._queue = RecordQueue(EARLY_RECORDS)
        self._handler = _QueueHandler(self._queue)
        self._writer = _LogWriter(self._queue)
        self._loggers: Mapping[str, int] = {}
        self.is_on_stderr = True

    def install(self) -> None:
        """Start buffering all log records. Nothing is written until `configure` is
        called.
        """
        root = logging.getLogger()
        root.addHandler(self._handler)
        root.setLevel(logging.DEBUG)

    def configure(self, options: LogOptions) -> None:
        """Apply the options and start writing, beginning with any buffered records.

        Raise ConfigurationError, and change nothing, if the log file cannot be opened.
        """
        target = _open_target(options)
        logging.getLogger().setLevel(options.level)
        for name in self._loggers.keys() - options.loggers.keys():
            logging.getLogger(name).setLevel(logging.NOTSET)
        for name, level in options.loggers.items():
            logging.getLogger(name).setLevel(level)
        self._loggers = options.loggers
        self._handler.deduplicates_heartbeats = options.deduplicate_heartbeats
        self._queue.resize(options.max_queue_size)
        self._writer.set_target(target)
        self.is_on_stderr = options.directory is None

    def close(self, timeout: float = FLUSH_SECONDS) -> bool:
        """Flush the remaining records and stop the thread. Return False if that times
        out.
        """
        logging.getLogger().removeHandler(self._handler)
        return self._writer.stop(timeout)


class RecordQueue:
    """The bounded queue between the logging threads and the writer."""

    def __init__(self, limit: int) -> None:
        # The lock is reentrant, because a signal handler may log while its thread holds
        # it.
        self._changed = threading.Condition(threading.RLock())
        self._records: deque[logging.LogRecord] = deque()
        self._limit = limit
        self._dropped = 0
        self._is_closed = False

    def put(self, record: logging.LogRecord) -> None:
        """Queue a record without blocking. If the queue is full, drop and count the
        record.
        """
        with self._changed:
            if len(self._records) >= self._limit:
                self._dropped += 1
                return
            self._records.append(record)
            self._changed.notify()

    def take(self) -> tuple[list[logging.LogRecord], int] | None:
        """Wait for records, and return all of them with the number dropped since the
        last call.

        Return None once the queue is closed and empty.
        """
        with self._changed:
            while not self._records and not self._dropped:
                if self._is_closed:
                    return None
                self._changed.wait()
            records = list(self._records)
            dropped = self._dropped
            self._records.clear()
            self._dropped = 0
            return records, dropped

    def resize(self, limit: int) -> None:
        with self._changed:
            self._limit = limit

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()


class _QueueHandler(logging.Handler):
    """The root logger's handler, which queues records and filters repetitions of the
    status line that is logged in every `loop_wait` cycle.
    """

    def __init__(self, queue: RecordQueue) -> None:
        super().__init__()
        self._queue = queue
        self._last_heartbeat = ""
        self.deduplicates_heartbeats = False

    def emit(self, record: logging.LogRecord) -> None:
        try:
            # Format the message now, because its arguments may change before the writer
            # runs.
            message = record.getMessage()
        except TypeError, ValueError, KeyError:
            message = f"{record.msg} {record.args!r}"
        record.msg, record.args = message, None
        if message.startswith(_HEARTBEATS):
            is_repeated = message == self._last_heartbeat
            self._last_heartbeat = message
            if is_repeated and self.deduplicates_heartbeats:
                return
        self._queue.put(record)


class _LogWriter:
    """The thread that writes queued records until it is stopped."""

    def __init__(self, queue: RecordQueue) -> None:
        self._queue = queue
        self._target: logging.Handler | None = None
        self._target_lock = threading.Lock()
        # Use a daemon thread, so that an exit without `close` does not hang.
        self._thread = threading.Thread(target=self._run, name="log", daemon=True)

    def set_target(self, target: logging.Handler) -> None:
        with self._target_lock:
            old, self._target = self._target, target
        if not self._thread.ident:
            self._thread.start()
        if old is not None:
            _close(old)

    def stop(self, timeout: float) -> bool:
        self._queue.close()
        if self._thread.ident:
            self._thread.join(timeout)
        if self._thread.is_alive():
            return False
        if self._target is None:
            # The configuration was never loaded, and the buffered records may explain
            # why.
            logging.getLogger().setLevel(logging.INFO)
            self._target = _stderr(LogOptions())
            self._run()
        _close(self._target)
        return True

    def _run(self) -> None:
        while (batch := self._queue.take()) is not None:
            records, dropped = batch
            for record in records:
                # Early records were queued before the log level was known.
                if logging.getLogger(record.name).isEnabledFor(record.levelno):
                    self._write(record)
            if dropped:
                text = (
                    f"{dropped} log records were dropped: log.max_queue_size is reached"
                )
                self._write(internal_record(logging.WARNING, text))

    def _write(self, record: logging.LogRecord) -> None:
        with self._target_lock:
            assert self._target is not None
            self._target.handle(record)


class _StderrHandler(logging.StreamHandler[Any]):
    def __init__(self) -> None:
        super().__init__(sys.stderr)

    def format(self, record: logging.LogRecord) -> str:
        return with_priority(super().format(record), record.levelno)

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - its name
        """Ignore the error, because there is nowhere else to report it."""


class _FileHandler(logging.handlers.RotatingFileHandler):
    def __init__(self, options: LogOptions) -> None:
        assert options.directory is not None
        self._file_mode = options.file_mode
        self._has_failed = False
        self._was_reported = False
        super().__init__(
            options.directory / FILE_NAME,
            maxBytes=options.file_size,
            backupCount=options.file_num,
            encoding="utf-8",
            errors="backslashreplace",
        )

    def _open(self) -> TextIOWrapper:
        file = super()._open()
        if self._file_mode is not None:
            os.fchmod(file.fileno(), self._file_mode)
        return file

    def emit(self, record: logging.LogRecord) -> None:
        self._has_failed = False
        super().emit(record)
        self._was_reported = self._was_reported and self._has_failed

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - its name
        """Report a write error, such as a full disk, once on stderr, and keep the
        writer running.
        """
        self._has_failed = True
        self._discard_buffer()
        if not self._was_reported:
            self._was_reported = True
            error = sys.exc_info()[1]
            text = f"{self.baseFilename} cannot be written: {error}"
            _stderr(LogOptions()).emit(internal_record(logging.ERROR, text))

    def _discard_buffer(self) -> None:
        """Close the stream, so that unwritten data does not accumulate in memory. The
        next record reopens the file.
        """
        stream, self.stream = self.stream, None
        if stream is not None:
            with contextlib.suppress(OSError):
                stream.close()


def _close(target: logging.Handler) -> None:
    with contextlib.suppress(OSError):  # a full disk was already reported
        target.close()


def _open_target(options: LogOptions) -> logging.Handler:
    if options.directory is None:
        return _stderr(options)
    try:
        target: logging.Handler = _FileHandler(options)
    except OSError as error:
        raise ConfigurationError(
            ConfigurationProblem(
                "log.dir",
                f"{options.directory / FILE_NAME} cannot be written: {error.strerror}",
                "create the directory and make it writable for this user",
            )
        ) from error
    target.setFormatter(make_formatter(options.formats))
    return target


def _stderr(options: LogOptions) -> logging.Handler:
    target = _StderrHandler()
    target.setFormatter(make_formatter(options.formats))
    return target
