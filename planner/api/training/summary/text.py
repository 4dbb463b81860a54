"""The view of a training summary or a diagnosis, for the command, `print` and notebooks."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import zip_longest

from planner.loading.words import printable
from planner.results.outline import KeyMetric, Outline, Row, Section, under, without_asides
from planner.results.writing.text import PRINT_WIDTH, TextWriter
from planner.results.writing.writer import Writer

_LABEL_WIDTH = 12


def write_outline(out: Writer, outline: Outline, *, is_short: bool = False) -> None:
    """Write an outline; a short one has no asides."""
    out.headline(outline.headline)
    out.section(outline.comparison)
    if outline.comparison.rows and outline.warnings:
        out.line()
    out.warnings(outline.warnings)

    if outline.question:
        out.line()
    for line in outline.question:
        out.wrapped(line, indent=2)

    metrics = Section("", rows=list(metric_rows(outline.metrics)))
    for section in (metrics, *outline.answer, *outline.basis):
        if section.listing:
            rows = under(section.title.lower(), section.listing.splitlines())
            out.section(Section("", rows=rows))
        elif is_short and not section.is_table:
            out.section(replace(section, rows=without_asides(section.rows)))
        else:
            out.section(section)


def text(outline: Outline, *, is_short: bool = False) -> str:
    """Return the text of an outline, which ends with a line break."""
    out = SummaryWriter()
    write_outline(out, outline, is_short=is_short)
    out.line()
    return "\n".join(out.lines)


def metric_rows(metrics: Iterable[KeyMetric]) -> Iterator[Row]:
    """Yield the lines of each metric, the first with its label."""
    for metric in metrics:
        first_detail, *other_details = metric.details
        text_class = type(first_detail)  # An `Aside` must stay one.
        first_line = text_class(f"{metric.value} {first_detail}")
        yield from under(metric.label, [first_line, *other_details])


class SummaryWriter(TextWriter):
    """Gives labels a fixed width, so that advice aligns with a plan that was printed earlier."""

    def facts(self, pairs: Iterable[Sequence[str]]) -> None:
        """Write rows with a hanging indent, which sets the entries of a list apart."""
        for label, line in pairs:
            self.wrapped(line, f"{label} ".ljust(_LABEL_WIDTH), indent=_LABEL_WIDTH + 2)

    def section(self, section: Section, *, drop: Sequence[int] | None = ()) -> None:
        """Write a section, with any details and commands below their rows."""
        if not section.details:
            super().section(section)
            return

        table = TextWriter()
        table.section(replace(section, note=""))
        first_row = -len(section.rows)  # Each row is one entry of `lines`, even if it wraps.
        self.lines += table.lines[:first_row]
        rows = zip_longest(table.lines[first_row:], section.details, section.commands)
        for row, details, command in rows:
            self._emit(row)
            if details:
                self.wrapped(details, " " * 4, indent=6)
            if command:
                self._emit(_command_lines(command, indent=4))
        if section.note:
            self.wrapped(section.note, indent=2)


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
        if len(f"{lines[-1]}{option} \\") > PRINT_WIDTH:
            lines.append(" " * (indent + 1))
        lines[-1] += option
    return " \\\n".join(lines)
