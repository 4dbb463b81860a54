"""Results as HTML tables, for Jupyter.

A `Section` is a table of texts, with a `title`, column headings (`head`), `rows` and a `note`.
"""

import re
from collections.abc import Iterable, Sequence
from html import escape

from planner.results import shown
from planner.results.outline import Section


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], caption: str = "") -> str:
    """Return an HTML table; every cell is escaped, `None` is left empty."""
    texts = [[cell_text(cell) for cell in row] for row in rows]
    styles = [_column_style(column) for column in zip(*texts, strict=True)]
    if not styles:  # The table has no rows.
        styles = [""] * len(columns)

    def line(cells: Sequence[str], tag: str) -> str:
        styled_cells = zip(cells, styles, strict=True)
        return "".join(f"<{tag}{style}>{escape(cell)}</{tag}>" for cell, style in styled_cells)

    body = "".join(f"<tr>{line(row, 'td')}</tr>" for row in texts)
    head = f"<thead><tr>{line(columns, 'th')}</tr></thead>"
    if caption:
        head = f"<caption>{escape(caption)}</caption>{head}"
    return f"<table>{head}<tbody>{body}</tbody></table>"


def _column_style(cells: Sequence[str]) -> str:
    """Return an attribute that left-aligns a column whose first text starts with a letter."""
    # Notebooks right-align every cell, which suits only numbers.
    first_text = next((cell for cell in cells if cell), "")
    return ' style="text-align: left"' if first_text[:1].isalpha() else ""


def section_table(section: Section) -> str:
    """Return the table of a section with its note, escaped; nothing without rows."""
    if not section.rows:
        return ""

    html = table(section.head, section.rows)
    if section.note:
        html += f"<p>{_with_code(section.note)}</p>"
    return html


def lead(text: str, warnings: Sequence[object], comparison: Section | None = None) -> str:
    """Return a headline, its table of the plan against the baselines, and warnings, escaped."""
    html = f"<p><b>{_with_code(text)}</b></p>"
    if comparison:
        html += section_table(comparison)
    for warning in warnings:
        html += f"<p><b>Warning.</b> {_with_code(str(warning))}</p>"
    return html


def _with_code(text: str) -> str:
    """Return a text escaped, with backticked spans as code: `x` becomes <code>x</code>."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))


def cell_text(value: object) -> str:
    """Return the text of a table cell."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "yes" if value else "no"
    return shown.number(value) if isinstance(value, int | float) else str(value)


def facts(rows: Iterable[Sequence[str]]) -> str:
    """Return rows of a label and a text as a table, escaped; nothing without rows."""
    left = 'style="text-align: left"'
    body = "".join(
        f"<tr><th {left}>{escape(label)}</th><td {left}>{_with_code(text)}</td></tr>"
        for label, text in rows
    )
    return f"<table><tbody>{body}</tbody></table>" if body else ""
