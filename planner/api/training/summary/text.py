"""The outline of a training summary as text of 80 columns."""

import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest

from planner.loading.words import printable
from planner.results.outline import KeyMetric, Outline, Row, Section, under, without_asides

WIDTH = 80

_LABEL = 12
_GLUE = "\N{NO-BREAK SPACE}"
_NAMES_OF_NUMBERS = (
    "TP|PP|CP|DP|EP|±|batch|accumulation|weights|gradients|optimizer|activations|logits|buffers"
)


def text(outline: Outline, *last_rows: Row, is_short: bool = False) -> str:
    """Return an outline, and further rows directly below it; a short one has no asides."""

    def rows(found: Iterable[Sequence[str]]) -> str:
        return aligned(without_asides(found) if is_short else found)

    headline = wrapped(outline.headline, "", 0)
    warnings = [wrapped(each, "warning: ", 2) for each in outline.warnings]
    if outline.comparison.rows:
        table = "\n".join(_table(replace(outline.comparison, note="")))
        blocks = [headline, table, wrapped(outline.comparison.note, "", 0), "\n".join(warnings)]
    else:
        blocks = ["\n".join([headline, *warnings])]

    blocks.append("\n".join(wrapped(line, "", 2) for line in outline.question))
    blocks.append(rows(metric_rows(outline.metrics)))
    for section in (*outline.answer, *outline.basis):
        blocks.append("\n".join(_table(section)) if section.head else rows(section.rows))
    return "\n\n".join(filter(None, blocks)) + "\n" + rows(last_rows)


def metric_rows(metrics: Iterable[KeyMetric]) -> Iterator[Row]:
    """Yield the lines of each metric, the first with its label."""
    for each in metrics:
        first, *others = each.details
        yield from under(each.label, [type(first)(f"{each.value} {first}"), *others])


def _table(section: Section) -> Iterator[str]:
    """Yield rows of a label and numbers, followed by details or by a last cell that wraps."""
    rows = [section.head, *section.rows]
    columns = len(section.head) if section.details else len(section.head) - 1
    widths = [max(len(row[at]) for row in rows) for at in range(columns)]

    def line(row: Sequence[str]) -> str:
        start = "  ".join([row[0].ljust(widths[0]), *map(str.rjust, row[1:], widths[1:])])
        if section.details or not row[-1]:
            return start.rstrip()
        return wrapped(row[-1], f"{start}  ", len(start) + 4)

    yield line(section.head)
    for row, details, command in zip_longest(section.rows, section.details, section.commands):
        yield line(row)
        if details:
            yield wrapped(details, " " * 4, 6)
        if command:
            yield _command_lines(command, 4)
    if section.note:
        yield wrapped(section.note, "", 2)


def aligned(rows: Iterable[Sequence[str]]) -> str:
    """Return rows as text, with their labels in one column."""
    return "\n".join(wrapped(line, f"{label:<{_LABEL - 1}} ", _LABEL + 2) for label, line in rows)


def wrapped(line: str, start: str, indent: int) -> str:
    """Return a line wrapped to `WIDTH`, with a hanging indent."""
    # A figure stays with its unit, and a degree or an option with its value.
    line = printable(line).replace(" %", f"{_GLUE}%").replace(" x ", f"{_GLUE}x{_GLUE}")
    line = re.sub(r"(?<=\d) (?=[GT]bit/s|[GT]i?B|m?s\b|\(x\d)", _GLUE, line)
    line = re.sub(rf"({_NAMES_OF_NUMBERS}) (?=[\d<])", rf"\1{_GLUE}", line)
    for word in ("--set", "--gpus", "--save-instance"):
        line = line.replace(f"{word} ", f"{word}{_GLUE}")
    filled = textwrap.fill(
        line, WIDTH, initial_indent=start, subsequent_indent=" " * indent, break_on_hyphens=False
    )
    return filled.replace(_GLUE, " ")


def _command_lines(command: str, indent: int) -> str:
    """Return a command that can still be pasted, with continuation lines between its options."""
    options = [""]
    for word in shlex.split(command):
        if word.startswith("--"):
            options.append("")
        options[-1] += f" {shlex.quote(printable(word))}"
    lines = [" " * (indent - 1) + options[0]]
    for option in options[1:]:
        if len(f"{lines[-1]}{option} \\") > WIDTH:
            lines.append(" " * (indent + 1))
        lines[-1] += option
    return " \\\n".join(lines)
