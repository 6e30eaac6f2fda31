"""The programs obey only the environment variables that the manual names."""

import re

from tests.pages import ROOT

FOLDERS = ("actors", "bridges", "events", "journal", "regnal", "replay", "deploy")
READ = re.compile(
    r"""(?:environ\.(?:get|pop)\(|environ\[|getenv\(|envvar=)\s*(\[.*?\]|"\w+")"""
)


def test_every_variable_that_is_read_by_name_is_documented():
    pages = (page for page in (ROOT / "docs").glob("*.md") if page.stem != "changelog")
    manual = "".join(page.read_text() for page in pages)
    source = "".join(
        file.read_text() for folder in FOLDERS for file in (ROOT / folder).rglob("*.py")
    )
    read = set(re.findall(r'"(\w+)"', "".join(READ.findall(source))))

    assert {"DCS_URL", "EDITOR"} <= read
    assert {name for name in read if not re.search(rf"`\$?{name}\b", manual)} == set()
    assert "auto_envvar_prefix" not in source
