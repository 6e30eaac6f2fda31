"""MkDocs hooks for links to files outside docs/, and for the search.

The manual links to source files, tests and deployment examples by relative path, which
works in a checkout. For the site, each such file is copied to `repository/` as plain
text, and the link is redirected to the copy. A link to a missing file is left unchanged,
so that MkDocs reports it.
"""

import json
import re
from pathlib import Path

import yaml
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parent.parent
INLINE_CODE = re.compile(r"`[^`\n]+`")
OUTSIDE_LINK = re.compile(r"\]\(\.\./([^)#\s]+)(?:#[^)\s]*)?\)")
WORKER_CHANGES = {
    "index.search(query)": "searchWords(query)",
    "this.field('title');": "this.field('title'); this.field('keywords');",
}
KEYWORDS = ROOT / "tools" / "manual_keywords.yml"
SEARCH_SCRIPT = ROOT / "tools" / "manual_search.js"


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add a copy of every linked file to the site."""
    linked = {
        path
        for page in files.documentation_pages()
        for path in OUTSIDE_LINK.findall(page.content_string)
        if (ROOT / path).is_file()
    }
    for path in sorted(linked):
        files.append(File.generated(config, _copy(path), abs_src_path=str(ROOT / path)))
    return files


def on_page_markdown(markdown: str, files: Files, **_: object) -> str:
    """Redirect the links of one page to the copies, and unescape pipes in inline code."""

    def redirect(link: re.Match[str]) -> str:
        copy = _copy(link[1])
        return f"]({copy})" if files.get_file_from_path(copy) else link[0]

    # In a table, GitHub needs a backslash before a pipe in code; MkDocs would display it.
    markdown = INLINE_CODE.sub(lambda code: code[0].replace(r"\|", "|"), markdown)
    return OUTSIDE_LINK.sub(redirect, markdown)


def on_post_build(config: MkDocsConfig) -> None:
    """Index the keywords, and replace Lunr's syntax and ranking with manual_search.js."""
    _add_keywords(Path(config.site_dir, "search", "search_index.json"))
    ranking = SEARCH_SCRIPT.read_text(encoding="utf-8")
    worker = Path(config.site_dir, "search", "worker.js")
    script = worker.read_text(encoding="utf-8")
    if ranking in script:  # A build with --dirty keeps the file.
        return
    for old, new in WORKER_CHANGES.items():
        if old not in script:
            raise PluginError(f"{worker} no longer calls {old}")
        script = script.replace(old, new)
    worker.write_text(script + ranking, encoding="utf-8")


def _add_keywords(index_file: Path) -> None:
    index = json.loads(index_file.read_text(encoding="utf-8"))
    sections = {section["location"]: section for section in index["docs"]}
    for page, keywords in yaml.safe_load(KEYWORDS.read_text(encoding="utf-8")).items():
        for anchor, words in keywords.items():
            location = f"{page.removesuffix('.md')}.html#{anchor}"
            if location not in sections:
                raise PluginError(f"{KEYWORDS}: {page} has no heading #{anchor}")
            sections[location]["keywords"] = words
    index_file.write_text(json.dumps(index), encoding="utf-8")


def _copy(path: str) -> str:
    return f"repository/{path}.txt"
