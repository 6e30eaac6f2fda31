"""Check the manual's links, configuration examples and requirement IDs."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from regnal.configuration.dcs_types import DCS_TYPES
from regnal.configuration.source import ConfigurationSource
from tests.pages import PAGES, REFERENCE_PAGES, ROOT, configurations

LINK = re.compile(r"\[[^\]]+\]\((?!https?://)([^)#]+)(?:#[^)]*)?\)")
ROW = re.compile(r"^\| ((?:P-)?[A-Z0-9]+(?:-[A-Z0-9]+)?)-(\d{2}) \|", re.M)


@pytest.mark.parametrize("page", [*PAGES, *REFERENCE_PAGES], ids=lambda page: page.name)
def test_every_link_leads_somewhere(page: Path) -> None:
    links = LINK.findall(page.read_text(encoding="utf-8"))
    assert [link for link in links if not (page.parent / link).exists()] == []


@pytest.mark.parametrize(
    "shown",
    [
        pytest.param(document, id=f"{page.name}-{number}")
        for page in PAGES
        for number, document in enumerate(configurations(page), 1)
    ],
)
def test_a_configuration_that_a_page_shows_is_valid(
    shown: dict[str, Any], tmp_path: Path
) -> None:
    """Each example loads without a warning, and no host is contacted.

    A partial example is merged into the tutorial's file; its DCS, if any, replaces the
    tutorial's. Blocks marked `yml` belong to other programs and are not checked.
    """
    whole = configurations(ROOT / "docs" / "start.md")[0]
    if DCS_TYPES.keys() & shown.keys():
        del whole["etcd3"]
    for section, options in shown.items():
        known = whole.get(section)
        whole[section] = known | options if isinstance(known, dict) else options
    file = tmp_path / "regnal.yml"
    text = yaml.safe_dump(whole).replace("#FIXME", "secret")
    file.write_text(text, encoding="utf-8")
    for credential in re.findall(r"password_file: (\w+)$", text, re.M):
        (tmp_path / credential).write_text("secret")
    environ = {"CREDENTIALS_DIRECTORY": str(tmp_path)}
    assert ConfigurationSource(file, environ).load().warnings == ()


def test_the_readme_and_the_index_link_to_every_page() -> None:
    readme = ROOT / "README.md"
    linked = {
        (page.parent / link).resolve()
        for page in (readme, ROOT / "docs" / "index.md")
        for link in LINK.findall(page.read_text(encoding="utf-8"))
    }
    assert {page.resolve() for page in PAGES if page != readme} <= linked


def test_the_readme_has_the_figures_of_the_page_that_it_names() -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (table,) = re.findall(r"\| Event \|.*?\[The full comparison", readme, re.S)
    pages = (ROOT / "docs" / name for name in ("compare.md", "applications.md"))
    page = "".join(one.read_text(encoding="utf-8") for one in pages)
    figure = re.compile(r"\d+\.\d+ s\b|\d+ to \d+ s\b")
    figures = figure.findall(table)
    assert len(figures) >= 5
    assert set(figures) - set(figure.findall(page)) == set()


def test_requirement_ids_are_unique() -> None:
    rows = behaviours()
    assert len(rows) > 600
    assert len(rows) == len(set(rows))


def test_every_behaviour_that_a_test_names_is_listed() -> None:
    rows = behaviours()
    areas = {row.rpartition("-")[0] for row in rows}
    alternatives = "|".join(sorted(map(re.escape, areas), key=len, reverse=True))
    named = re.compile(rf"(?<![A-Z-])(?:{alternatives})-\d{{2}}(?!\d)")
    unknown = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in sorted((ROOT / "tests").rglob("*.py"))
        for name in named.findall(path.read_text(encoding="utf-8"))
        if name not in rows
    ]
    assert unknown == []


def behaviours() -> tuple[str, ...]:
    text = (ROOT / "tests" / "requirements" / "requirements.md").read_text(
        encoding="utf-8"
    )
    return tuple(f"{area}-{number}" for area, number in ROW.findall(text))
