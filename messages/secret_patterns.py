"""Find secrets in text: shell commands, connection strings, URLs and SQL.

Tools keep adding names for their secrets, so the general rules fail safe: the value of an
environment variable or URL parameter is a secret unless it is known to be harmless. If the end
of a value is ambiguous, the longer reading is used.
"""

import re
from collections.abc import Iterator
from typing import TypeAlias

from regnal.messages.shell_commands import COMMAND_PARAMETER

TextRange: TypeAlias = tuple[int, int]

SECRET_NAME = re.compile(
    r"passw(or)?d|passphrase|secret|token(?!s)|auth_data|private_key|access_key",
    re.IGNORECASE,
)
"""Names of options, arguments and parameters whose value is not shown."""

_SECRET_SUFFIX = re.compile(
    r"(?:(?:[-_.\d]|api|account|auth|(?-i:[a-z](?=K)))key|pwd|credentials?|authorization"
    r"|signature|connection.?string|(?<![a-z])(?:auth|bearer|jwt|pass|pw|sas))\d*$",
    re.IGNORECASE,
)
_HARMLESS_VARIABLE = re.compile(
    r"PG(?:DATA|HOST|PORT|USER|DATABASE|PASSFILE|SSLMODE|APPNAME)|LANG|LC_[A-Z]+|TZ"
    r"|(?:\w*_)?(?:PATH|HOME|DIR|FILE|PREFIX|REGION|ENDPOINT|HOST|PORT|USER|PROFILE|BUCKET"
    r"|STANZA|LEVEL|METHOD|CONCURRENCY|TYPE)"
)

_QUOTED = r"""'(?:[^'\\]|\\.)*'|'[^']*'|"(?:[^"\\]|\\.)*"|`[^`]*`|\$\([^()]*\)"""
_NESTED_QUOTES = r"""'\\''.*?'\\''|''(?=[^\s']).*?''|\\+".*?\\+"|\\'.*?\\'"""
"""Quotes inside a quoted `sh -c` or `ssh` argument, or inside postgresql.conf."""

_UNQUOTED = r"""\\+.|[^\s'";&|]|['";&|](?=[^\s'";&|])"""
_UNTERMINATED = r"""'[^']*\Z|"(?:[^"\\]|\\.)*\Z"""
_WORD = re.compile(
    rf"(?:{_NESTED_QUOTES}|{_UNTERMINATED}|{_QUOTED}|{_UNQUOTED})(?:{_QUOTED}|{_UNQUOTED})*",
    re.DOTALL,
)
"""One shell word, or one value of a connection string."""

_REST_OF_QUOTE = {
    "'": re.compile(r"(?:'\\''|'\"'\"'|[^'])*"),
    '"': re.compile(r'(?:\\.|[^"\\])*', re.DOTALL),
}

_ASSIGNMENT = re.compile(r"(?<![\w.-])(?P<name>[\w.-]+)(?:=|[ \t]+=[ \t]*)")
_SEPARATE_VALUE = re.compile(
    r"(?:(?<![\w-])(?!--no-)-(?=[\w-]{3})|\bset[ \t]+(?=[\w.]+_))"
    r"(?P<name>[\w.-]+)\s+(?!--)|<<<\s*"
)
"""`--account-key VALUE`, `aws configure set aws_secret_access_key VALUE`, `<<< VALUE`."""

_OPTIONS_OF_PROGRAMS = (
    ("sshpass", r"-[a-zA-Z]*?p"),
    ("curl", r"-[a-zA-Z]*?[uUHbEd]|--(?:proxy-)?(?:user|header)|--cookie|--cert|--data[\w-]*|--json"),
    ("wget", r"--header|--post-data"),
    ("openssl", r"-[kK](?=\s)|-pass(?:in|out)"),
    ("7z[arz]?|rar|aescrypt|ncftp(?:put|get)|mysql|mysqldump|az|docker|mosquitto_pub", r"-p"),
    ("zip|unzip|mosquitto_pub|ipmitool", r"-P"),
    ("ccrypt|ccencrypt|ccdecrypt|swift", r"-K"),
    ("ossutil(?:64)?|obsutil|coscli|mcrypt", r"-k"),
    ("gcloud", r"--decryption-keys"),
    ("ldap(?:search|add|modify|delete|whoami)", r"-w"),
    ("snmp(?:trap|inform|get|set|walk)", r"-[cAX]"),
    ("redis-cli|http|https", r"-a"),
    ("lftp|smbclient|etcdctl", r"-[uU]|--user"),
    ("mc|mcli", r"(?:alias set|config host add)(?:\s+--(?:api|path)\s+\S+|\s+-\S+)*(?:\s+\S+){3}"),
)  # fmt: skip
"""Options that take a secret although their name does not say so."""

_PROGRAMS = tuple(
    (
        re.compile(rf"(?<![\w.-])(?:{program})(?=\s)"),
        re.compile(rf"""(?<=[\s'"])(?:{options})(?![-])(?:=|['"]?\s+)?"""),
    )
    for program, options in _OPTIONS_OF_PROGRAMS
)
_END_OF_COMMAND = re.compile(rf"{_QUOTED}|\\.|(?P<end>[;|\n]|&&)", re.DOTALL)

_HBA_WORD = r'(?:"[^"\n]*"|\S)+'

_STANDALONE_PATTERNS = tuple(
    re.compile(pattern, re.IGNORECASE | re.DOTALL)
    for pattern in (
        # A password in a URL can contain an unencoded slash or at sign.
        r"://[^/\s:\"]*:(?!\d+(?:/[\w/]*)?,)(?P<secret>(?:(?!://)[^\s\"])*)@",
        r"https?://(?P<secret>[^/\s:\"@]+)@",
        r"\bpassword\s+(?P<secret>E?'(?:[^']|'')*')",
        r"\bpassword\s+(?P<secret>(?P<tag>\$\w{0,60}\$).*?(?:(?P=tag)|\Z))",
        # PostgreSQL's messages and configuration lines that quote a whole command.
        r"\bfailed archive command was: (?P<secret>[^\n]+)",
        rf'\b(?:{COMMAND_PARAMETER}" changed to|executing \w+[ _]command) "(?P<secret>[^\n]+)"',
        r'\b(?:archive_cleanup|recovery_end)_command "(?P<secret>[^\n]+)"',
        r'\b(?:FATAL: +|ERROR: +|LOG: +|execute |read from )command "(?P<secret>[^\n]+)"',
        rf"\b{COMMAND_PARAMETER}[ \t]*=[ \t]*'(?P<secret>(?:[^'\\\n]|\\.|'')+)",
        r"<\((?:echo|printf)\s+(?P<secret>(?:'[^']*'|\"[^\"]*\"|[^)'\"]){1,500})",
        (
            r"\b(?:authorization|cookie|x-[\w-]{0,60}(?:key|token|secret|auth)):[ \t]*"
            r"(?P<secret>[^'\"\n]+)"
        ),
        r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(?P<secret>.+?)(?:-----END|\Z)",
        # Text that is piped into a program, such as `gpg --passphrase-fd 0`.
        r"\b(?:echo|printf)\s+(?P<secret>(?:'[^']*'|\"[^\"]*\"|[^|;&\n'\"]){1,500}?)\s*\|(?!\|)",
        # The passphrase command in a line of pg_hosts.conf, after the key and the CA file.
        r'\A(?:\S+,[ \t]+)*(?:\S+[ \t]+){2}\S*(?:\.key|\.pem)"?[ \t]+\S+[ \t]+"(?P<secret>[^\n]+)"',
        # In a malformed pg_hba.conf line, the equals sign or the quotes can be missing. The
        # secret therefore extends to the next option.
        (
            r'(?m)^[ \t]*(?:"?(?:local|host)\w*"?[ \t][^\n]*?[ \t"])?'
            r"(?:ldap|radius|bind)\w{0,9}(?:pass|pw|secret)\w{0,9}[ \t=:]+"
            rf"(?P<secret>{_HBA_WORD}(?:[ \t]+(?![a-z_]+=[^\s=]|[#\\]){_HBA_WORD})*)"
        ),
    )
)

_URL = re.compile(r"(?<![\w+])(?!postgres|nats)[\w+]+://[^/?\s'\"]*(?P<rest>[^\s'\"]*)")
_IN_URL = re.compile(
    r"[?&][\w.-]+=(?!(?:true|false|\d{1,10}[a-z]{0,2})(?:[&:,)]|$))(?P<value>[^&]+)"
    r"|/(?P<segment>[\w:-]{20,})"
)
_RANDOM = re.compile(r"(?=.*\d)(?=.*[a-z])(?:.*[A-Z].*|[0-9a-f-]+)")
"""A path segment that looks like the token in the URL of a webhook."""

_HINTS = (
    *(b"=", b" -", b'"-', b"|", b"<<<", b"pass", b"pw", b"secret", b"token"),
    # Other separators before an option, and JSON escapes, which can hide any hint.
    *(b"'-", b"\t-", b"\n-", b"\r-", rb"\t-", rb"\n-", rb"\r-", rb"\/", rb"\u00"),
    *(
        b"auth",
        b"credential",
        b"signature",
        b"string",
        b"bearer",
        b"jwt",
        b"sas",
        b"cookie",
    ),
    *(b"alias set", b"host add", b"<(", b".pem"),
    *(b"_command", b" command", b'"command', b"callbacks"),
    *(b"pre_promote", b"before_stop", b"post_init", b"post_bootstrap"),
)
_KEY_HINT = re.compile(rb"key(?!(?<=cluster_key)_fingerprint)")
"""Any `key`, except in `cluster_key_fingerprint`, which every DCS snapshot has."""

_URL_HINT = re.compile(rb'://(?:[^\s"@]{0,2000}@|[^\s"@]{2000}|[^\s"/]*/[^\s"]{20})')


def may_have_secret(content: bytes) -> bool:
    """Check JSON or text quickly, and return False if no rule can match it."""
    lowered = content.lower()
    if _KEY_HINT.search(lowered) or _URL_HINT.search(content):
        return True
    return any(map(lowered.__contains__, _HINTS))


def is_secret_name(name: str) -> bool:
    """Return True if a string or number under this name is a secret, such as `repo1-cipher-pass`."""
    return bool(SECRET_NAME.search(name) or _SECRET_SUFFIX.search(name))


def secret_spans(text: str) -> list[TextRange]:
    """Return the positions of the secrets, in order and without overlaps."""
    if not may_have_secret(text.encode(errors="replace")):
        return []
    found = [
        *_assigned(text),
        *_separate_values(text),
        *_arguments_of_programs(text),
        *_in_urls(text),
        *(
            one.span("secret")
            for rule in _STANDALONE_PATTERNS
            for one in rule.finditer(text)
        ),
    ]
    merged: list[TextRange] = []
    for start, end in sorted(span for span in found if span[0] < span[1]):
        if merged and start <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((start, end))
    return merged


def _word_at(text: str, start: int) -> TextRange:
    word = _WORD.match(text, start)
    return start, word.end() if word else start


def _assigned(text: str) -> Iterator[TextRange]:
    """Yield the secret values in `NAME=VALUE`, `--name=VALUE` and `password = VALUE`."""
    end = 0
    while found := _ASSIGNMENT.search(text, end):
        name, start = found["name"], found.end()
        end = start
        is_variable = name.isupper() and name.isidentifier() and found[0] == f"{name}="
        if not (
            is_secret_name(name)
            or name.lstrip("-") == "key"
            or (is_variable and not _HARMLESS_VARIABLE.fullmatch(name))
        ):
            continue
        if name.endswith("password"):  # libpq allows spaces after the equals sign.
            while text[start : start + 1] in (" ", "\t"):
                start += 1
        _, end = _word_at(text, start)
        # In `env 'NAME=two words'` the quote opens before the name.
        rest = _REST_OF_QUOTE.get(text[found.start() - 1]) if found.start() else None
        if rest is not None and (quoted := rest.match(text, start)):
            end = max(end, quoted.end())
            if text[
                quoted.end() + 1 : quoted.end() + 2
            ].isalnum():  # The word continues.
                end = max(end, _word_at(text, quoted.end())[1])
        yield start, end


def _separate_values(text: str) -> Iterator[TextRange]:
    end = 0
    while found := _SEPARATE_VALUE.search(text, end):
        name, end = found["name"], found.end()
        if name is None or name == "-key" or is_secret_name(name):
            start, end = _word_at(text, end)
            yield start, end


def _arguments_of_programs(text: str) -> Iterator[TextRange]:
    for program, option in _PROGRAMS:
        position = 0
        while called := program.search(text, position):
            position = called.end()
            ends = _END_OF_COMMAND.finditer(text, position)
            end = next((one.start() for one in ends if one["end"]), len(text))
            while position < end and (found := option.search(text, position, end)):
                start, position = _word_at(text, found.end())
                yield start, position
                if called[0] == "sshpass":
                    break  # A later `-p` is the port of ssh.
            else:
                position = max(position, end)


def _in_urls(text: str) -> Iterator[TextRange]:
    for url in _URL.finditer(text):
        for found in _IN_URL.finditer(text, *url.span("rest")):
            if found["value"]:
                yield found.span("value")
            elif _RANDOM.fullmatch(found["segment"][:200]):
                yield found.span("segment")
