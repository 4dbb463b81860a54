"""Results as HTML tables, for Jupyter."""

import re
from collections.abc import Iterable, Sequence
from html import escape

from planner.results import shown
from planner.results.messages import reasons_of, violations_of
from planner.results.outline import Outline, Section
from planner.results.records import ResultRecord

MAX_ROWS = 12
"""Rows of violations and of reasons that are shown."""


def table(columns: Sequence[str], rows: Iterable[Sequence[object]], caption: str = "") -> str:
    """Return an HTML table; every cell is escaped, `None` is left empty."""
    texts = [[cell_text(cell) for cell in row] for row in rows]
    # Notebooks right-align every cell, which suits only numbers.
    first = [next(filter(None, column), "") for column in zip(*texts, strict=True)]
    styles = [' style="text-align: left"' if text[:1].isalpha() else "" for text in first]
    styles = styles or [""] * len(columns)

    def line(cells: Sequence[str], tag: str) -> str:
        marked = zip(cells, styles, strict=True)
        return "".join(f"<{tag}{style}>{escape(cell)}</{tag}>" for cell, style in marked)

    body = "".join(f"<tr>{line(row, 'td')}</tr>" for row in texts)
    top = f"<caption>{escape(caption)}</caption>" if caption else ""
    head = f"<thead><tr>{line(columns, 'th')}</tr></thead>"
    return f"<table>{top}{head}<tbody>{body}</tbody></table>"


def section_table(section: Section) -> str:
    """Return the table of a section with its note, escaped; nothing without rows."""
    if not section.rows:
        return ""
    note = f"<p>{_with_code(section.note)}</p>" if section.note else ""
    return table(section.head, section.rows) + note


def lead(text: str, warnings: Sequence[object], comparison: Section | None = None) -> str:
    """Return a headline with its table and its warnings below it, escaped."""
    compared = section_table(comparison) if comparison else ""
    warned = "".join(f"<p><b>Warning.</b> {_with_code(str(each))}</p>" for each in warnings)
    return f"<p><b>{_with_code(text)}</b></p>{compared}{warned}"


def outline_html(outline: Outline) -> str:
    """Return an outline as paragraphs and tables."""
    metrics = [(each.label, each.value, "; ".join(each.details)) for each in outline.metrics]
    question = "<br>".join(map(escape, outline.question))
    parts = [
        lead(outline.headline, outline.warnings, outline.comparison),
        f"<p>{question}</p>",
        table(("",) * 3, metrics),
    ]
    for section in (*outline.answer, *outline.basis):
        head, rows = section.head or ("", ""), section.rows
        if section.details:
            head = (*head, "layout", "command")
            rows = [
                (*x, section.details[at], section.commands[at] or "") for at, x in enumerate(rows)
            ]
        parts += [table(head, rows, section.title), f"<p>{_with_code(section.note)}</p>"]
    return "".join(parts)


def _with_code(text: str) -> str:
    """Return a text escaped, with backticked spans as code."""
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
    return body and f"<table><tbody>{body}</tbody></table>"


def failure_tables(result: ResultRecord) -> str:
    """Return the first violations of a plan, or the first reasons why there is none."""
    parts = []
    if result.violations:
        violations = [
            (each.code, each.constraint, each.where, shown.excess(result.problem, each, "{}"))
            for each in violations_of(result)
        ]
        parts.append(table(("violation", "constraint", "where", "amount"), violations[:MAX_ROWS]))
    if result.why:
        why = [(reason.constraint, reason.where, reason.message) for reason in reasons_of(result)]
        parts.append(table(("why", "where", ""), why[:MAX_ROWS]))
    return "".join(parts)
