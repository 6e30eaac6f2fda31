"""Replace secrets with masks.

`masked` prepares a configuration for display. `SecretMask` prepares journal records: it
gives each secret a distinct mask, so that replay can still detect when a secret
changed.
"""

import hashlib
import json
import re
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Any

from regnal.messages.secret_patterns import (
    SECRET_NAME,
    is_secret_name,
    may_have_secret,
    secret_spans,
)
from regnal.messages.shell_commands import (
    COMMAND_SECTION,
    is_command_option,
    safe_parts,
)

MASK = "***"

_WHOLE_MASK = re.compile(r"(?<![\w*])\*\*\*(?:[0-9a-f]{8})?(?![\w*])")

_PROBE = "Probe0Probe0Probe0Probe0"
"""A value that every rule for secrets accepts, including that for tokens in URLs."""

_EXTENSION_PARAMETER = re.compile(r"(?!(?:patroni|regnal)\.)\w+(?:\.\w+)+")
"""Pattern for the name of an extension's parameter, but not of a logger."""

_HARMLESS_VALUE = re.compile(
    r"(?:-?[\d.]{1,10} ?(?:[kMGT]?B|[um]?s|min|h|d)?|on|off|true|false|all|top|none)?"
)

_JSON_START = re.compile(r"\s*[{\[]")

_IN_JSON = re.compile(
    r'(?P<string>"(?:[^"\\]|\\.)*"?)'
    r'(?:(?P<colon>\s*:\s*)(?P<value>"(?:[^"\\]|\\.)*"?|-?[0-9][0-9.eE+-]*|true|false))?'
)
"""Pattern for a JSON string and, if the string is a key, its scalar value."""

_STRING = r'"(?:[^"\\]|\\.)*"'
_COMMAND_SECTION = re.compile(COMMAND_SECTION, re.IGNORECASE)
_COMMANDS_IN_JSON = re.compile(
    rf'(?P<start>"(?:{COMMAND_SECTION})"\s*:\s*\{{)(?P<members>(?:{_STRING}|[^"{{}}])*)',
    re.IGNORECASE,
)
"""Pattern for the start of a JSON object of commands, and its members."""

_PATH = re.compile(r"(?P<before>://[^/?#]*)[/?#].*")
"""Pattern for the part of a URL that follows the host."""

_EXISTING_MASK = re.compile(r"'?\*\*\*(?:[0-9a-f]{8})?'?")
"""Pattern for an existing mask, which must not be masked again."""

_MAXIMUM_PASSES = 8

CACHED_TEXTS = 256
LONGEST_CACHED_TEXT = 2048
"""Limits of the cache of masked texts, which therefore holds at most about 1 MB."""

CACHED_LONG_TEXTS = 16
"""Number of longer texts to cache. A large configuration recurs in several forms, in every
snapshot of the DCS and in every actor's state.
"""

Masking = Callable[[str], str]
"""A function that returns the replacement text for a secret."""


def masked(value: Any) -> Any:
    """Return a copy with every secret masked, including those in URLs, conninfo strings
    and commands.
    """
    if isinstance(value, dict):
        return {
            name: MASK
            if (SECRET_NAME.search(name) and inner is not None)
            or (type(inner) in (str, int, float) and is_secret_name(name))
            or _is_text_of_an_extension(name, inner)
            else masked(
                _without_arguments(name, _SECTION_MASKS.get(name, _unchanged)(inner))
            )
            for name, inner in value.items()
        }
    if isinstance(value, list):
        return [masked(inner) for inner in value]
    if isinstance(value, str):
        return masked_text(value)
    return value


def _is_text_of_an_extension(name: str, value: Any) -> bool:
    """Return True for a parameter such as `anon.salt`, whose name need not suggest its secret."""
    if not isinstance(value, str) or not _EXTENSION_PARAMETER.fullmatch(name):
        return False
    return not _HARMLESS_VALUE.fullmatch(value)


def find_masks(document: Any) -> Iterator[tuple[str, ...]]:
    """Yield the paths of the options that have a mask in the place of a secret. Asterisks
    anywhere else are ordinary text.
    """
    for name, value in document.items() if isinstance(document, dict) else ():
        probed, count = _WHOLE_MASK.subn(_PROBE, json.dumps({name: value}))
        if count and json.dumps(masked(json.loads(probed))).count(_PROBE) < count:
            inner = [(name, *path) for path in find_masks(value)]
            yield from inner or [(name,)]


def masked_command(command: str, mask: Masking = lambda secret: MASK) -> str:
    """Return the program and the placeholders of a shell command, with one mask for the rest."""
    parts = safe_parts(command)
    if parts is None:
        return command
    program, placeholders = parts
    return " ".join([*program, mask(command), *placeholders])


def _without_arguments(name: str, value: Any) -> Any:
    """Mask the value of an option if it is a command or a section of commands."""
    if isinstance(value, str) and is_command_option(name):
        return masked_command(value)
    if isinstance(value, dict) and _COMMAND_SECTION.fullmatch(name):
        return {
            key: masked_command(inner) if isinstance(inner, str) else inner
            for key, inner in value.items()
        }
    return value


def _without_path(webhooks: Any) -> Any:
    """Mask the path of each webhook URL, which many receivers use as a secret token."""
    if not isinstance(webhooks, list):
        return webhooks
    return [
        {**one, "url": _PATH.sub(rf"\g<before>/{MASK}", str(one["url"]))}
        if isinstance(one, dict) and "url" in one
        else one
        for one in webhooks
    ]


def _without_headers(otel: Any) -> Any:
    """Mask the values of all OpenTelemetry headers, because any of them can be a
    credential.
    """
    headers = otel.get("headers") if isinstance(otel, dict) else None
    if not isinstance(headers, dict):
        return otel
    return {**otel, "headers": dict.fromkeys(headers, MASK)}


def _unchanged(section: Any) -> Any:
    return section


_SECTION_MASKS = {"webhooks": _without_path, "otel": _without_headers}
"""Masking functions for sections whose secrets cannot be recognized by the option name."""


def masked_text(text: str, mask: Masking = lambda secret: MASK) -> str:
    """Return the text with a mask for each secret that `secret_patterns` finds."""
    parts, position = [], 0
    for start, end in secret_spans(text):
        secret = text[start:end]
        parts += [
            text[position:start],
            secret if _EXISTING_MASK.fullmatch(secret) else mask(secret),
        ]
        position = end
    return "".join([*parts, text[position:]])


class SecretMask:
    """A masker for JSON that gives equal secrets equal masks and preserves all other
    text.

    A mask is a keyed hash, and readers of the output do not have `key`. A mask
    therefore reveals nothing about its secret, and masks in different journals cannot
    be correlated.
    """

    def __init__(self, key: bytes) -> None:
        self._key = key
        # Most texts recur in every snapshot of the DCS, and masking is slow.
        self._mask_cached = lru_cache(CACHED_TEXTS)(self._mask_uncached)
        self._mask_long = lru_cache(CACHED_LONG_TEXTS)(self._mask_uncached)

    def may_be_needed(self, content: bytes) -> bool:
        """Return False if a quick check proves that `content` contains no secret."""
        return may_have_secret(content)

    def mask_values(self, value: Any) -> Any:
        """Return a copy in which the secrets in all strings and embedded documents are
        masked. Field names only identify commands, because no message has a field for a
        secret.
        """
        if isinstance(value, dict):
            return {
                name: self._mask_command(inner)
                if isinstance(inner, str) and name.endswith("_command")
                else self.mask_values(inner)
                for name, inner in value.items()
            }
        if isinstance(value, list):
            return [self.mask_values(inner) for inner in value]
        return self.mask_text(value) if isinstance(value, str) else value

    def mask_text(self, text: str) -> str:
        """Return the text with its secrets masked. A JSON document remains valid JSON."""
        if len(text) > LONGEST_CACHED_TEXT:
            return self._mask_long(text)
        return self._mask_cached(text)

    def _mask_uncached(self, text: str) -> str:
        if not may_have_secret(text.encode(errors="replace")):
            return text
        if not _JSON_START.match(text):
            return self._mask_plain(text)
        if not _is_json(text):
            text = self._mask_plain(text)
        text = _COMMANDS_IN_JSON.sub(self._mask_section, text)
        result = _IN_JSON.sub(self._mask_member, text)
        return result if _is_plain(result) else self._mask_nested(result)

    def _mask_plain(self, text: str) -> str:
        """Mask until nothing changes. Records are masked again when they are read or exported,
        and a mask can change how the quotes after it are paired."""
        for _ in range(_MAXIMUM_PASSES):
            result = masked_text(text, self._mask_for)
            if result == text:
                return text
            text = result
        return self._mask_for(text)

    def _mask_member(self, found: re.Match[str]) -> str:
        name, value = found["string"], found["value"]
        if value is None:
            return _mask_literal(name, self.mask_text)
        is_string = value.startswith('"')
        is_boolean = value in ("true", "false")
        if SECRET_NAME.search(name) if is_boolean else is_secret_name(name.strip('"')):
            if not _EXISTING_MASK.fullmatch(value.strip('"')):
                value = f'"{self._mask_for(value)}"'
        elif is_string:
            is_command = is_command_option(name.strip('"'))
            value = _mask_literal(
                value, self._mask_command if is_command else self.mask_text
            )
        return f"{name}{found['colon']}{value}"

    def _mask_section(self, section: re.Match[str]) -> str:
        def mask_member(found: re.Match[str]) -> str:
            value = found["value"]
            if value is None or not value.startswith('"'):
                return found[0]
            value = _mask_literal(value, self._mask_command)
            return f"{found['string']}{found['colon']}{value}"

        return section["start"] + _IN_JSON.sub(mask_member, section["members"])

    def _mask_command(self, command: str) -> str:
        return masked_command(command, self._mask_for)

    def _mask_nested(self, text: str) -> str:
        """Mask each list or object under a secret key as a whole."""
        try:
            return json.dumps(mask_containers(json.loads(text), self._mask_for))
        except ValueError, RecursionError:
            return self._mask_for(text)

    def _mask_for(self, secret: str) -> str:
        digest = hashlib.blake2s(
            secret.encode(errors="backslashreplace"), key=self._key, digest_size=4
        )
        return f"{MASK}{digest.hexdigest()}"


_NESTED = re.compile(
    rf'"[^"]*(?:{SECRET_NAME.pattern})[^"]*"\s*:\s*[\[{{]', re.IGNORECASE
)


def _mask_literal(literal: str, mask: Masking) -> str:
    """Mask a JSON string after decoding it. A command then gets the same masks inside a
    document as in a field of a message, which replay depends on."""
    try:
        text = json.loads(literal) if "\\" in literal else literal[1:-1]
    except ValueError:
        return literal
    result = mask(text)
    return literal if result == text else json.dumps(result)


def _is_json(text: str) -> bool:
    """Return True if the text is valid JSON. The first character is not sufficient,
    because a shell command can also start with a bracket: `[ -f x ] || ...`.
    """
    try:
        json.loads(text)
    except ValueError, RecursionError:
        return False
    return True


def _is_plain(text: str) -> bool:
    return _NESTED.search(text) is None


def mask_containers(value: Any, mask: Masking) -> Any:
    """Return a copy in which each list or object under a secret key is replaced with
    one mask.
    """
    if isinstance(value, dict):
        return {
            name: mask(json.dumps(inner))
            if SECRET_NAME.search(name) and isinstance(inner, dict | list)
            else mask_containers(inner, mask)
            for name, inner in value.items()
        }
    if isinstance(value, list):
        return [mask_containers(inner, mask) for inner in value]
    return value
