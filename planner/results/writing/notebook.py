"""The writer of HTML, for Jupyter."""

import re
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from html import escape
from itertools import zip_longest
from typing import Concatenate

from planner.results.outline import Section
from planner.results.writing.table_layout import numeric_columns
from planner.results.writing.writer import Writer

# Notebooks right-align every cell, which suits only numbers.
_LEFT = ' style="text-align: left"'


def as_html[**P](
    view: Callable[Concatenate[Writer, P], None], *args: P.args, **named: P.kwargs
) -> str:
    """Return what a view writes, for `_repr_html_`."""
    out = HtmlWriter()
    view(out, *args, **named)
    return "".join(out.elements)


class HtmlWriter(Writer):
    """Collects HTML elements. A notebook scrolls, so no table is split and no column hidden."""

    def __init__(self) -> None:
        self.elements: list[str] = []

    def line(self, text: str = "") -> None:
        if text:
            self.elements.append(f"<pre>{escape(text)}</pre>")

    def headline(self, text: str, colour: str | None = None) -> None:
        self.elements.append(f"<p><b>{with_code(text)}</b></p>")

    def wrapped(self, text: str, start: str = "", indent: int | None = None) -> None:
        label = f"<b>{escape(start)}</b>" if start.strip() else ""
        self.elements.append(f"<p>{label}{with_code(text)}</p>")

    def facts(self, pairs: Iterable[Sequence[str]]) -> None:
        body = "".join(
            f"<tr><th{_LEFT}>{escape(label)}</th><td{_LEFT}>{with_code(text)}</td></tr>"
            for label, text in pairs
        )
        if body:
            self.elements.append(f"<table><tbody>{body}</tbody></table>")

    def table(
        self,
        headings: Sequence[str],
        rows: Iterable[Sequence[str]],
        right: Sequence[int] = (),
        *,
        drop: Sequence[int] | None = None,
        units: Sequence[str] = (),
        is_plain: bool = False,
    ) -> list[str]:
        titles = [
            f"{heading} [{unit}]" if unit else heading
            for heading, unit in zip_longest(headings, units, fillvalue="")
        ]
        head = _row(titles, "th", right)
        body = "".join(_row(row, "td", right) for row in rows)
        self.elements.append(f"<table><thead>{head}</thead><tbody>{body}</tbody></table>")
        return []

    def split_table(
        self,
        headings: Sequence[str],
        rows: Sequence[Sequence[str]],
        roles: Sequence[str],
        units: Sequence[str],
    ) -> list[str]:
        return self.table(headings, rows, right=numeric_columns(rows), units=units)

    def section(self, section: Section, *, drop: Sequence[int] | None = ()) -> None:
        if section.details:
            parts = zip_longest(section.rows, section.details, section.commands)
            rows = [(*row, details, command or "") for row, details, command in parts]
            section = replace(section, head=(*section.head, "layout", "command"), rows=rows)
        super().section(section)


def _row(texts: Sequence[str], tag: str, right: Sequence[int]) -> str:
    cells = []
    for index, text in enumerate(texts):
        style = "" if index in right else _LEFT
        cells.append(f"<{tag}{style}>{escape(text)}</{tag}>")
    return f"<tr>{''.join(cells)}</tr>"


def with_code(text: str) -> str:
    """Return a text escaped, with backticked spans as code: `x` becomes <code>x</code>."""
    return re.sub(r"`([^`]+)`", r"<code>\1</code>", escape(text))
