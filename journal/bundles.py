"""Serve `GET /journal?whole=true` for a daemon of release 38cfe64 after a package upgrade.

That release imports this path on the first request. A current process never loads this
file; see `UPGRADE_ADAPTERS` in `regnal.deprecated_imports`.
"""

from collections.abc import Sequence
from typing import Any

from regnal.isolated_imports import import_isolated

_writer = import_isolated("regnal.journal.bundle_output")
_reader = import_isolated("regnal.journal.reader")

Content = _writer.BundleInput


def Making(*, made_at: str, made_by: str, window: Any) -> Any:  # noqa: N802 - the released name
    current_window = _reader.JournalWindow(since=window.since, until=window.until)
    return _writer.BundleMetadata(made_at, made_by, current_window)


def Bundle(contents: Sequence[Any], making: Any, *, is_checked: bool) -> Any:  # noqa: N802 - the released name
    return _writer.Bundle(contents, making, verify_chains=is_checked)
