"""MkDocs hooks that let the same Markdown serve the repository's viewer and the site."""

import html
import re
from pathlib import Path
from typing import Any

from latex2mathml.converter import convert
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parents[1]
PAGES = ("*.md", "docs/**/*.md", "benchmarks/**/*.md", "*/README.md")
LINK = re.compile(r'(?:\]\(|src=")([^)"#\s]+)')
FORMULA = re.compile(r'<(span|div) class="arithmatex">\\[(\[](.*?)\\[)\]]</\1>', re.DOTALL)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Lay the site out like the repository, so that links that leave `docs/` need no rewriting.

    The site holds the pages, the files that they link to, and the theme.
    """
    pages = {page for pattern in PAGES for page in ROOT.glob(pattern)}
    linked = {
        (page.parent / target).resolve()
        for page in pages
        for target in LINK.findall(page.read_text(encoding="utf-8"))
    }
    linked |= {ROOT / name for name in config.extra_css}
    names = sorted(path.relative_to(ROOT).as_posix() for path in pages | linked if path.is_file())
    own = [File(name, str(ROOT), config.site_dir, config.use_directory_urls) for name in names]
    theme = [file for file in files if file.src_dir != config.docs_dir]
    return Files([*own, *theme])


def on_page_content(content: str, **_: Any) -> str:
    """Turn formulas into MathML, which browsers show without a script from another host."""

    def mathml(match: re.Match[str]) -> str:
        display = "block" if match[1] == "div" else "inline"
        formula = convert(html.unescape(match[2]), display=display)
        return f'<{match[1]} class="formula">{formula}</{match[1]}>'

    return FORMULA.sub(mathml, content)
