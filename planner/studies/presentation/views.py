"""The tables that users can ask of a study.

They show all cases, a pivot, the best cases, a Pareto front, the differences from a reference case,
or the cases without an answer. Only cases with a feasible plan (`Entry.holds`) are compared, but
the others keep their rows.

`value` is the name of the metric to show, and `by` is an axis whose values are treated separately.
The *figure* is the metric by which practitioners compare plans, such as bus bandwidth. The *cost*
of a case is its value, signed so that less is better, and infinite if the case cannot be ranked.

A `Sheet` lists case numbers as its rows. If it is cut short, it keeps rows of each of its `groups`.
`with_answers` adds the usual columns: the axes, the given metrics, the baseline and the plan.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from planner.studies.presentation import ranking
from planner.studies.presentation.case_answers import with_answers
from planner.studies.presentation.columns import keys_and_status, stored_column
from planner.studies.presentation.differences import difference_columns, reference_cases
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.pivots import pivot_sheet
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Sheet
from planner.studies.presentation.table import CaseTable


def cases(
    table: CaseTable, value: str | None, stated: Sequence[Series], named_cases: Collection[int]
) -> Sheet:
    """Return every case with its figure, its baseline and its plan.

    `stated` and `named_cases` are the metrics and cases that the sentence above the table mentions.
    They are shown even if the table is cut short.
    """
    series = table.series(value) if value else table.performances.figures[0]
    rows = range(len(table))

    # Every group keeps its first row, so each named case forms a group of its own.
    groups = [str(case) if case in named_cases else "" for case in rows]
    return with_answers(table, Sheet("", columns=[], rows=rows, groups=groups), [series], stated)


def failed(table: CaseTable) -> Sheet:
    """Return the cases without an answer, and why."""
    messages = stored_column(table, "message")
    # `words` gives the text of a cell, which is one line of the stored message.
    errors = replace(messages, words=lambda case: error_line(str(messages.values[case])))
    keys, status = keys_and_status(table)
    rows = [entry.number for entry in table if entry.row and entry.row.has_failed]
    return Sheet("cases without an answer", [*keys, *status, errors], rows)


def error_line(message: str) -> str:
    """Return the line of a case's message that names its error."""
    lines = message.strip().splitlines() or [""]
    # A worker that fails as it starts has its traceback after the line with its exit code.
    has_traceback = any(line.startswith("Traceback") for line in lines)
    return lines[-1] if has_traceback else lines[0].rstrip(":")


def pivot(table: CaseTable, rows: str | None, columns: str | None, value: str | None) -> Sheet:
    """Return one metric by two axes; further axes become rows, and seeds are averaged."""
    return pivot_sheet(table, rows, columns, ranking.comparable(table, value, is_numeric=False))


def best(table: CaseTable, by: str | None, value: str | None) -> Sheet:
    """Return the best cases with their ties, of all cases or for each value of an axis."""
    series = ranking.comparable(table, value or "figure")
    # An eligible cost is also infinite if the case must not win, as when its plan misses a
    # requirement of the instance by overloading a link.
    eligible_costs = ranking.eligible_costs(table, series)
    plain_costs = ranking.costs(table, series)

    rows = []
    for group in _groups(table, by):
        lowest_cost = min(eligible_costs[entry.number] for entry in group)
        ties = [entry.number for entry in group if eligible_costs[entry.number] == lowest_cost]
        if lowest_cost < math.inf:
            rows += ties
        else:  # No case is eligible, so show the best one, even if it misses a requirement.
            rows.append(min(ties, key=plain_costs.__getitem__))

    title = ranking.better(series)
    if by:
        title += f" for each {table.titles[by]}"
    return with_answers(table, Sheet(title, [], rows, _labels(table, by)), [series])


def pareto(table: CaseTable, x: str, y: str, by: str | None) -> Sheet:
    """Return the cases that no other beats in one metric without losing in the other."""
    x_series = ranking.comparable(table, x)
    y_series = ranking.comparable(table, y)
    x_costs = ranking.eligible_costs(table, x_series)
    y_costs = ranking.eligible_costs(table, y_series)

    rows = []
    for group in _groups(table, by):
        rows += _pareto_front([entry.number for entry in group], x_costs, y_costs)

    title = f"Pareto front of {ranking.better(x_series)} and {ranking.better(y_series)}"
    if by:
        title += f", by {table.titles[by]}"
    return with_answers(table, Sheet(title, [], rows, _labels(table, by)), [x_series, y_series])


def _pareto_front(
    cases: Sequence[int], x_costs: Sequence[float], y_costs: Sequence[float]
) -> list[int]:
    """Return the non-dominated cases in the order of x: each lowers y, or ties with the last."""
    front = []
    last_x = last_y = math.inf
    for x, y, case in sorted((x_costs[case], y_costs[case], case) for case in cases):
        if math.inf in (x, y):
            continue
        if y < last_y or (x, y) == (last_x, last_y):
            front.append(case)
            last_x, last_y = x, y
    return front


def against(table: CaseTable, case: int | Mapping[str, Any] | None, value: str | None) -> Sheet:
    """Return how far each case is from a reference `case`, by method and with the worst first."""
    series = ranking.comparable(table, value)
    reference_name, references = reference_cases(table, case)
    absolute, relative = difference_columns(table, series, references)
    methods = [entry.labels["method"] for entry in table]

    def position(case_number: int) -> tuple[int, bool, bool, float]:
        """Sort by method. Within one: cases without a plan, falling loss, and cases not run."""
        method_index = table.study.axes["method"].index(methods[case_number])
        is_not_run = table[case_number].row is None  # `row` is what the store has of a case.
        change = relative.values[case_number] or absolute.values[case_number] or 0.0
        loss = ranking.rounded(series.sign * change)
        return method_index, is_not_run, table[case_number].holds, -loss

    title = f"{series.label} against {reference_name}, the worst first"
    rows = sorted(range(len(table)), key=position)
    return with_answers(table, Sheet(title, [absolute, relative], rows, methods), [series])


def _groups(table: CaseTable, by: str | None) -> Collection[list[Entry]]:
    """Return the cases for each value of an axis, or all of them as one group."""
    return grouped(table, [table.checked_axis(by)] if by else []).values()


def _labels(table: CaseTable, by: str | None) -> list[str] | None:
    """Return each case's label on an axis, so that a shortened table keeps rows of every label."""
    return [entry.labels[by] for entry in table] if by else None
