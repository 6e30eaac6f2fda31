"""Remove Python's notation from error messages that are shown to a user."""

import os
import re

_ERRNO = re.compile(r"\[Errno (-?\d{1,4})\] (Connect call failed)?")
_LEADING_OBJECT = re.compile(r"^(?:<.* at 0x[0-9a-f]+>|\w+\(host=.*?, port=\w+\)): ")
_TIMEOUT = re.compile(r"\.? \((?:read|connect) timeout=[^)]*\)")


def describe_exception(error: BaseException) -> str:
    """Return the message of a network error, without the objects that urllib3 adds to it.

    urllib3 passes the connection or the pool as the first argument, or formats it into the
    beginning of the message. It passes an underlying error as the last argument.
    """
    last = error.args[-1] if error.args else ""
    if isinstance(last, BaseException):
        return describe_exception(last)
    text = _LEADING_OBJECT.sub("", last if isinstance(last, str) else str(error))
    return without_errno(_TIMEOUT.sub("", text)) or type(error).__name__


def without_errno(text: str) -> str:
    """Remove every `[Errno N]`, which only repeats the description that follows it."""
    # asyncio replaces the description with a text that does not give the reason.
    return _ERRNO.sub(lambda one: os.strerror(int(one[1])) if one[2] else "", text)
