"""Formats the numbers, tables and sections of a benchmark page as Markdown."""

from collections.abc import Iterable, Sequence
from typing import NamedTuple


class Part(NamedTuple):
    """A section of a subject's report, and the sentences that say what it shows."""

    finding: str
    section: str


def number(value: float) -> str:
    """Return three significant digits; integers, and the units of values below 10,000, stay."""
    if isinstance(value, int) or value == 0 or 100 <= abs(value) < 10_000:
        return f"{value:,.0f}"

    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if abs(rounded) >= 100 else f"{rounded:#.3g}"


def percent(share: float, *, signed: bool = False) -> str:
    """Return a share in %, with at most one decimal."""
    sign = "+" if signed else ""
    decimals = 1 if abs(share) < 1 else 0
    return f"{100 * share:{sign}z,.{decimals}f} %"


def section(title: str, *paragraphs: str) -> str:
    """Return a part of a subject's report under a heading."""
    return "\n\n".join([f"### {title}", *paragraphs])


def findings_first(parts: Sequence[Part]) -> str:
    """Return a list of the findings, followed by the sections."""
    findings = "\n".join(f"- {part.finding}" for part in parts)
    return "\n\n".join([findings, *(part.section for part in parts)])


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table in Markdown, padded so that it can be read in a terminal."""
    lines = [
        [cell.replace("|", r"\|").replace("\n", "; ") for cell in row]
        for row in (columns, ["---"] * len(columns), *rows)
    ]
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    return "\n".join(f"| {' | '.join(map(str.ljust, line, widths)).rstrip()} |" for line in lines)
