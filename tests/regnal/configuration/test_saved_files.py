"""Encodings, line endings and spellings in configuration files are accepted or clearly
reported.
"""

import codecs
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from regnal.configuration.problems import ConfigurationError
from regnal.configuration.source import ConfigurationSource, EffectiveConfiguration

EXAMPLE = Path(__file__).parents[3] / "examples" / "regnal0.yml"
TEXT = EXAMPLE.read_text(encoding="utf-8").replace("change-me-too", "schön 🐘")
NAME = "name: regnal0"


def read(tmp_path: Path, content: str | bytes) -> EffectiveConfiguration:
    file = tmp_path / "regnal.yml"
    file.write_bytes(content if isinstance(content, bytes) else content.encode())
    return ConfigurationSource(file, {}).load()


@pytest.mark.parametrize(
    "saved",
    [
        pytest.param(
            lambda text: codecs.BOM_UTF8 + text.encode(), id="byte-order mark"
        ),
        pytest.param(
            lambda text: text.replace("\n", "\r\n").encode("utf-16"),
            id="UTF-16 from Windows",
        ),
        pytest.param(
            lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
            id="UTF-16 big-endian",
        ),
        pytest.param(lambda text: text.replace("\n", "\r\n").encode(), id="CR LF"),
        pytest.param(lambda text: text.replace("\n", "\r").encode(), id="CR"),
        pytest.param(lambda text: text.rstrip().encode(), id="no final newline"),
        pytest.param(
            lambda text: text.replace(NAME, "name:\tregnal0\t# ours").encode(),
            id="tabs between words",
        ),
        pytest.param(lambda text: f"---\n{text}...\n".encode(), id="document markers"),
    ],
)
def test_a_file_means_the_same_however_it_is_saved(
    saved: Callable[[str], bytes], tmp_path: Path
) -> None:
    original = read(tmp_path, TEXT)
    again = read(tmp_path, saved(TEXT))

    assert again.document == original.document
    assert again.warnings == original.warnings


@pytest.mark.parametrize(
    ("option", "written", "value"),
    [
        ("ttl: 30", "0x1E", 30),
        ("ttl: 30", "0o36", 30),
        ("ttl: 30", "3_0", 30),
        ("ttl: 30", "+30", 30),
        ("ttl: 30", "'30'", 30),
        ("use_pg_rewind: true", "YES", True),
        ("use_pg_rewind: true", "on", True),
        ("use_pg_rewind: true", "Off", False),
        ("use_pg_rewind: true", "no", False),
        ("use_pg_rewind: true", "0", False),
    ],
)
def test_numbers_and_booleans_have_many_spellings(
    option: str, written: str, value: Any, tmp_path: Path
) -> None:
    name = option.partition(":")[0]
    effective = read(tmp_path, TEXT.replace(option, f"{name}: {written}"))

    dynamic = effective.document["bootstrap"]["dcs"]
    assert (dynamic | dynamic["postgresql"])[name] == value
    assert effective.warnings == ()


@pytest.mark.parametrize("written", ["0o17", "017", "1:30", "yes", "1_0", "0x1F"])
def test_a_password_stays_as_it_was_written(written: str, tmp_path: Path) -> None:
    effective = read(
        tmp_path, TEXT.replace("password: change-me\n", f"password: {written}\n")
    )

    account = effective.document["postgresql"]["authentication"]["superuser"]
    assert account["password"] == written
    assert effective.warnings == ()


@pytest.mark.parametrize(
    ("before", "after", "warning"),
    [
        ("ttl: 30", "ttl: 050", "bootstrap.dcs.ttl: YAML reads 050 as 40; write 40 if"),
        (
            "ttl: 30",
            "ttl: 1:30",
            "bootstrap.dcs.ttl: YAML reads 1:30 as 90; write 90 if",
        ),
        (
            NAME,
            f"{NAME}\u00a0",
            "name has an invisible character (no-break space, U+00A0)",
        ),
        (
            NAME,
            "name: reg\u200bnal0",
            "name has an invisible character (zero width space",
        ),
        (NAME, "name: “regnal0”", "name has typographic quotes, which become part"),
    ],
)
def test_invisible_or_misleading_text_causes_a_warning(
    before: str, after: str, warning: str, tmp_path: Path
) -> None:
    (message,) = (
        one
        for one in read(tmp_path, TEXT.replace(before, after)).warnings
        if "ttl 4" not in one
    )
    assert message.startswith(warning)
    assert re.search(r"regnal\.yml, line \d+\)$", message)


def test_file_mode_is_parsed_as_octal(tmp_path: Path) -> None:
    for written in ("0640", "0o640", "'0640'"):
        effective = read(tmp_path, f"{TEXT}\nlog:\n  mode: {written}\n")
        assert (effective.document["log"]["mode"], effective.warnings) == (0o640, ())
    socket = "unix_socket_directories: /tmp"
    text = TEXT.replace(socket, f"{socket}\n    unix_socket_permissions: 0770")
    effective = read(tmp_path, text)
    parameters = effective.document["postgresql"]["parameters"]
    assert int(str(parameters["unix_socket_permissions"]), 0) == 0o770
    assert effective.warnings == ()


@pytest.mark.parametrize(
    ("content", "error_text"),
    [
        pytest.param(
            TEXT.replace("  listen", "\tlisten").encode(),
            r"has a tab; replace it with spaces \(line 13\)",
            id="indented with tabs",
        ),
        pytest.param(
            TEXT.replace("  listen", "\u00a0\u00a0listen").encode(),
            r"has an invisible character \(no-break space, U\+00A0\); .* \(line 13\)",
            id="indented with no-break spaces",
        ),
        pytest.param(
            TEXT.replace(NAME, f"\ufeff{NAME}").encode(),
            r"has an invisible character \(zero width no-break space, .* \(line 10\)",
            id="concatenated files",
        ),
        pytest.param(
            f"# Büro\n{EXAMPLE.read_text()}".encode("cp1252"),
            r"is not YAML: .*; save it as UTF-8 text \(line 1\)",
            id="legacy encoding",
        ),
        pytest.param(
            EXAMPLE.read_text().encode("utf-16-le"),
            "is not YAML: .*; save it as UTF-8 text$",
            id="UTF-16 without byte-order mark",
        ),
    ],
)
def test_unparsable_file_is_reported_with_its_line(
    content: bytes, error_text: str, tmp_path: Path
) -> None:
    with pytest.raises(ConfigurationError, match=error_text):
        read(tmp_path, content)
