"""The outline of a training summary as text of 80 columns.

An `Outline` has a headline, a comparison table, warnings, the restated question, key metrics, and
sections on the plan (`answer`) and on its assumptions and proof (`basis`). A text of the class
`Aside`, a subclass of `str`, is a detail that short answers leave out.
"""

import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest

from planner.loading.words import printable
from planner.results.outline import KeyMetric, Outline, Row, Section, under, without_asides

WIDTH = 80

_LABEL_WIDTH = 12
_GLUE = "\N{NO-BREAK SPACE}"
"""Stands in for a space at which a line must not be wrapped."""
_NAMES_OF_NUMBERS = (
    "TP|PP|CP|DP|EP|±|batch|accumulation|weights|gradients|optimizer|activations|logits|buffers"
)
"""What stays with the number after it, as in `TP 8` or `batch 512`."""
_UNITS = r"[GT]bit/s|[GT]i?B|m?s\b|\(x\d"
"""What stays with the number before it: a unit, or a repeat count such as `(x30)`."""


def text(outline: Outline, *last_rows: Row, is_short: bool = False) -> str:
    """Return an outline, and further rows directly below it; a short one has no asides."""

    def labelled(rows: Iterable[Sequence[str]]) -> str:
        return aligned(without_asides(rows) if is_short else rows)

    headline = wrapped(outline.headline, "", indent=0)
    warnings = [wrapped(warning, "warning: ", indent=2) for warning in outline.warnings]
    if outline.comparison.rows:
        # The note of this table is a paragraph of its own.
        table = "\n".join(_table(replace(outline.comparison, note="")))
        blocks = [
            headline,
            table,
            wrapped(outline.comparison.note, "", indent=0),
            "\n".join(warnings),
        ]
    else:
        blocks = ["\n".join([headline, *warnings])]

    blocks.append("\n".join(wrapped(line, "", indent=2) for line in outline.question))
    blocks.append(labelled(metric_rows(outline.metrics)))
    for section in (*outline.answer, *outline.basis):
        blocks.append("\n".join(_table(section)) if section.is_table else labelled(section.rows))
    return "\n\n".join(filter(None, blocks)) + "\n" + labelled(last_rows)


def metric_rows(metrics: Iterable[KeyMetric]) -> Iterator[Row]:
    """Yield the lines of each metric, the first with its label."""
    for metric in metrics:
        first_detail, *other_details = metric.details
        text_class = type(first_detail)  # An `Aside` must stay one.
        first_line = text_class(f"{metric.value} {first_detail}")
        yield from under(metric.label, [first_line, *other_details])


def _table(section: Section) -> Iterator[str]:
    """Yield the lines of a table whose rows have a label and then numbers.

    A row's description is either its last cell, or stands below it with a command (`details`):

        ranking  tokens/s  layout           fits with  tokens/s
        fastest    20,300  PP 2, DP 2       LoRA          9,100
                                                micro-batch 2
                                                planner train ... --lora 16
    """
    ends_in_description = not section.details
    aligned_columns = len(section.head) - 1 if ends_in_description else len(section.head)
    all_rows = [section.head, *section.rows]
    widths = [max(len(row[column]) for row in all_rows) for column in range(aligned_columns)]

    def line(row: Sequence[str]) -> str:
        label = row[0].ljust(widths[0])
        numbers = [row[column].rjust(widths[column]) for column in range(1, aligned_columns)]
        start = "  ".join([label, *numbers])
        if ends_in_description and row[-1]:
            return wrapped(row[-1], f"{start}  ", indent=len(start) + 4)
        return start.rstrip()

    yield line(section.head)
    for row, details, command in zip_longest(section.rows, section.details, section.commands):
        yield line(row)
        if details:
            yield wrapped(details, " " * 4, indent=6)
        if command:
            yield _command_lines(command, indent=4)
    if section.note:
        yield wrapped(section.note, "", indent=2)


def aligned(rows: Iterable[Sequence[str]]) -> str:
    """Return rows as text, with their labels in one column."""
    return "\n".join(
        wrapped(line, f"{label} ".ljust(_LABEL_WIDTH), indent=_LABEL_WIDTH + 2)
        for label, line in rows
    )


def wrapped(line: str, start: str, indent: int) -> str:
    """Return a line after the prefix `start`, wrapped to `WIDTH` with a hanging `indent`."""
    # Keep phrases such as `5 %`, `8 x H100`, `80 GB`, `TP 8` and `--gpus H100:8` on one line.
    line = printable(line).replace(" %", f"{_GLUE}%").replace(" x ", f"{_GLUE}x{_GLUE}")
    line = re.sub(rf"(?<=\d) (?={_UNITS})", _GLUE, line)
    line = re.sub(rf"({_NAMES_OF_NUMBERS}) (?=[\d<])", rf"\1{_GLUE}", line)
    for option in ("--set", "--gpus", "--save-instance"):
        line = line.replace(f"{option} ", f"{option}{_GLUE}")

    filled = textwrap.fill(
        line, WIDTH, initial_indent=start, subsequent_indent=" " * indent, break_on_hyphens=False
    )
    return filled.replace(_GLUE, " ")


def _command_lines(command: str, indent: int) -> str:
    """Return a command that can still be pasted, with continuation lines between its options."""
    # Group the words into the program and its options. Each group starts with a space.
    groups = [""]
    for word in shlex.split(command):
        if word.startswith("--"):
            groups.append("")
        groups[-1] += f" {shlex.quote(printable(word))}"
    program, *options = groups

    # With that space, the first line is indented by `indent`, and the others by two more.
    lines = [" " * (indent - 1) + program]
    for option in options:
        if len(f"{lines[-1]}{option} \\") > WIDTH:
            lines.append(" " * (indent + 1))
        lines[-1] += option
    return " \\\n".join(lines)
