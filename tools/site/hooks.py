"""MkDocs hooks that let the site use the Markdown as it is written for a repository browser."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.exceptions import PluginError
from mkdocs.structure.pages import Page

CHINESE = ".zh-CN.md"
END_MARK = "END-OF-PAGE"
LINK = re.compile(r"\[([^\]]+)\]\(([^)#]+\.md)\)")

Navigation = list[dict[str, "str | Navigation"]]


def sections_of(index: Path) -> Navigation:
    """Returns the pages that an index links to, grouped by its headings. A page appears only once."""
    chinese = index.name.endswith(CHINESE)
    seen = set()
    sections: Navigation = []
    for section in index.read_text(encoding="utf-8").split("\n## ")[1:]:
        heading, _, body = section.partition("\n")
        pages: Navigation = []
        for title, link in LINK.findall(body):
            path = posixpath.normpath(posixpath.join("docs", link))
            if path.endswith(CHINESE) == chinese and path not in seen:
                seen.add(path)
                pages.append({title.replace("`", ""): path})
        if pages:
            sections.append({heading: pages})
    return sections


def on_config(config: MkDocsConfig) -> None:
    """Derives the navigation from the manual's two index pages."""
    docs = Path(config.docs_dir, "docs")
    config.nav = [
        {"Home": ["README.md", {"Contents": "docs/README.md"}]},
        *sections_of(docs / "README.md"),
        {"简体中文": [f"docs/README{CHINESE}", f"README{CHINESE}", *sections_of(docs / f"README{CHINESE}")]},
    ]


def search_weight(path: str) -> float:
    """Ranks the runbook above the rest of the manual, and the pages for contributors below it."""
    if path.startswith("docs/runbook"):
        return 1.2
    if path.startswith(("docs/adr/", "docs/internals/")) or not path.startswith(("docs/", "deploy/", "CHANGELOG")):
        return 0.1
    return 1


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Weights the page for the search, and removes the marks that tests read from code fences, as in "sh on=1"."""
    page.meta["search"] = {"boost": search_weight(page.file.src_uri)}
    return re.sub(r"(?m)^( *```\w+) .*$", r"\1", markdown) + f"\n\n{END_MARK}\n"


def on_page_content(html: str, page: Page, **_: object) -> str:
    """Fails if the end of a page is missing. Python-Markdown silently drops all that follows an unclosed "</"."""
    content, found, _rest = html.rpartition(f"<p>{END_MARK}</p>")
    if not found:
        raise PluginError(f'{page.file.src_uri} was cut short: reword the inline code that contains "</"')
    return content


def on_page_context(_context: object, page: Page, config: MkDocsConfig, **_: object) -> None:
    """Shows the theme's own texts in the language of the page."""
    config.theme["language"] = "zh" if page.file.src_uri.endswith(CHINESE) else "en"
