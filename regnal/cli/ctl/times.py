"""Parse and format the timestamps that regnalctl accepts and prints."""

from datetime import UTC, datetime, timedelta

import click

from regnal.cli.ctl.invocation import print_hint
from regnal.journal.time_args import AmbiguousTime, describe_interpretation, parse_time

NOW = "now"


def read_time(text: str) -> datetime:
    """Parse a time, assuming the local time zone if it has none, and print the result.

    Raises click.ClickException if it is ambiguous, and ValueError if it is not a time.
    """
    try:
        timestamp = parse_time(text, datetime.now(UTC), None)
    except AmbiguousTime as error:
        raise click.ClickException(str(error)) from error
    print_interpretation(text, timestamp)
    return timestamp


def print_interpretation(text: str, timestamp: datetime) -> None:
    """Print how `text` was understood, unless it needs no interpretation."""
    if sentence := describe_interpretation(text, timestamp):
        print_hint(sentence)


def parse_scheduled(text: str | None) -> datetime | None:
    """Parse a scheduled time. Return None, meaning immediately, if `text` is None or `now`."""
    if text is None or text.strip().lower() == NOW:
        return None
    try:
        return read_time(text)
    except ValueError as error:
        raise click.ClickException(
            f"Unable to parse scheduled timestamp ({text}). "
            "It should be in an unambiguous format (e.g. ISO 8601)"
        ) from error


def example_time() -> str:
    """Return the local time one hour from now, as an example for prompts."""
    soon = datetime.now().astimezone() + timedelta(hours=1)
    return soon.strftime("%Y-%m-%dT%H:%M")
