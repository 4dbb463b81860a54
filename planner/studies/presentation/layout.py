"""Lays out the answer of a study as text and as HTML, and builds the parts below its table.

The headline and the table are followed by three parts:

- `facts`: labelled lines on what the rows share, why cases have no plan, and what is proved;
- `findings`: the effect of each axis on the compared metrics;
- `question`: the system and the workload of one case, so that the answer can be read on its own.

A case is *intact* if nothing, such as a link, has failed in it. It is *refused* if its instance is
invalid or its method does not apply. A `Row` of the output is a pair (label, text).
"""

import math
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from planner.models.base.errors import CapabilityError, InputError
from planner.results import html
from planner.results.instance import known_instance, question_rows
from planner.results.outline import Row
from planner.studies.definition.labels import intact_cases
from planner.studies.presentation import ranking, views
from planner.studies.presentation.answer import Answer
from planner.studies.presentation.effects import effects
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.headline import headline
from planner.studies.presentation.levels import TIE_TOLERANCE
from planner.studies.presentation.naming import named
from planner.studies.presentation.proofs import proof_summary
from planner.studies.presentation.sheet import Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import job_rows

MOST_REASONS = 3
"""At most this many reasons follow the table for infeasible cases, and for refused ones."""


class Question(NamedTuple):
    """The system and the workload of one case."""

    heading: str
    """Which case that is, as in `With 8 spines`; empty if all have the same instance."""
    rows: list[Row]


def question(answer: Answer) -> Question:
    """Return the system and the workload of a case with a plan."""
    table = answer.table
    entry = _described_case(answer)
    try:  # The result is preferred, since its instance has what was filled in before solving.
        instance = known_instance(table.result_of(entry.number))
    except (CapabilityError, InputError):
        instance = table.study._instance_of(entry.variant)
    if instance is None:
        return Question("", [])

    # A training job has its own description; other problems get the general one.
    rows = job_rows(table, instance) or question_rows(instance)
    instance_axes = [axis for axis in table.axes if axis not in ("method", "seed")]
    if not rows or not instance_axes:
        return Question("", rows)

    # An axis of failures is not named if nothing has failed on it.
    named_axes = [
        axis for axis in instance_axes if entry.labels[axis] != table.intact_labels.get(axis)
    ]
    if not named_axes:
        return Question("Without a failure", rows)
    return Question(f"With {table.name_of(entry.number, named_axes)}", rows)


def _described_case(answer: Answer) -> Entry:
    """Return the case whose system and workload are shown, or case 0 if none is suitable."""
    # `answer.case` is the chosen case, or the example in the conclusion. Without one, take the
    # first case with a plan.
    table = answer.table
    if answer.case is None:
        return next((entry for entry in table if entry.is_feasible), table[0])

    # Describe the same case without its failures.
    intact = table[intact_cases(table.study).get(answer.case, answer.case)]
    return intact if intact.is_feasible else table[0]


def facts(table: CaseTable, sheet: Sheet) -> list[Row]:
    """Return the labelled lines below a table: what its rows share, and what is proved."""
    rows = list(sheet.for_people().facts)
    rows += _reasons(table, "infeasible")
    rows += _reasons(table, "refused")
    if _has_helpful_failure(table):
        rows.append(("note", "removing a part can help here; the intact plan does not try that"))
    if any(entry.is_feasible for entry in table):
        rows.append(("proof", proof_summary(table)))
    return rows


def _reasons(table: CaseTable, status: str) -> Iterator[Row]:
    """Yield the first few messages of the cases that have a status, each with its cases."""
    reasons: dict[str, list[int]] = {}
    for entry in table:
        if entry.status == status and entry.row and entry.row.message:
            reasons.setdefault(entry.row.message, []).append(entry.number)

    for reason, cases in list(reasons.items())[:MOST_REASONS]:
        first = table[cases[0]]
        text = _why_refused(table, first, reason) if status == "refused" else reason
        yield first.status_words, f"{named(table, cases, table.axes or ['method'])}: {text}"


def _why_refused(table: CaseTable, entry: Entry, message: str) -> str:
    """Return the first error of an invalid combination, or else the message of its method."""
    try:
        table.study._load(entry.variant)
    except InputError as error:
        finding = error.findings[0]
        where = f"`{finding.path}`: " if finding.path else ""
        return f"{where}{finding.message}. {finding.fix} `skip` leaves a case out."
    return views.error_line(message)


def _has_helpful_failure(table: CaseTable) -> bool:
    """Return whether a case with a failure beats the optimal plan of the same intact design.

    That looks impossible to a reader, and so gets a note.
    """
    # The costs rank the cases by the problem's main metric: lower is better.
    main_metric = table.performances.main_figure
    costs = ranking.eligible_costs(table, main_metric)
    design_axes = [axis for axis in table.axes if not table.lists_failures(axis)]
    for same_design in grouped(table, design_axes).values():
        lowest_cost = min(costs[entry.number] for entry in same_design)
        for entry in same_design:
            is_intact_optimum = table.is_intact(entry.number) and entry.status == "optimal"
            is_best = math.isclose(lowest_cost, costs[entry.number], rel_tol=TIE_TOLERANCE)
            if is_intact_optimum and not is_best:
                return True
    return False


def findings(answer: Answer) -> dict[str, list[str]]:
    """Return the lines on the effect of each axis, under a heading for each compared metric."""
    # An answer is a `decision` if the study asks to choose a case, and otherwise a `conclusion`,
    # which puts the table into words. With up to two axes, a conclusion already describes their
    # effects, unless it gives only the best and the worst case.
    table = answer.table
    gives_only_extremes = answer.conclusion is not None and answer.conclusion.gives_only_extremes
    axis_count = len(set(table.axes) - {"seed"})
    if not answer.decision and not gives_only_extremes and axis_count <= 2:
        return {}

    by_topic = {
        f"Effect on {series.label}": list(effects(table, series)) for series in answer.compared
    }
    return {topic: lines for topic, lines in by_topic.items() if lines}


def notes(answer: Answer) -> list[str]:
    """Return the `findings` as sentences."""
    return [f"{topic}: {'; '.join(lines)}." for topic, lines in findings(answer).items()]


def as_text(answer: Answer) -> str:
    """Return the answer as `print` shows it."""
    sheet = answer.sheet().for_people()
    head, lines, left_out = sheet.text()
    asked = question(answer)
    paragraphs = [
        [headline(answer)],
        [sheet.title, *_aligned([head, *lines]), left_out],
        _aligned(facts(answer.table, sheet)),
        [f"warning: {warning}" for warning in answer.warnings],
        notes(answer),
        [f"{asked.heading}:" if asked.heading else "", *_aligned(asked.rows)],
    ]

    # Empty lines and paragraphs are dropped.
    texts = ["\n".join(filter(None, paragraph)) for paragraph in paragraphs]
    return "\n\n".join(filter(None, texts))


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return rows as lines, with each cell padded to the width of its column."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map(str.ljust, row, widths)).rstrip() for row in rows]


def as_html(answer: Answer) -> str:
    """Return the answer as a notebook shows it."""
    sheet = answer.sheet().for_people()
    head, lines, left_out = sheet.text()
    title = ": ".join(filter(None, [answer.table.study.name, sheet.title]))
    caption = " ".join([f"{title}.", left_out, *notes(answer)]).strip()
    asked = question(answer)
    parts = [
        html.lead(headline(answer), answer.warnings),
        html.table(head, lines, caption),
        html.facts(facts(answer.table, sheet)),
        html.lead(asked.heading, ()) if asked.heading else "",
        html.facts(asked.rows),
    ]
    return "".join(parts)
