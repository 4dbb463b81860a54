"""The tables that users can ask of a study.

They show a pivot, the best cases, a Pareto front, the differences from a reference, or the cases
without an answer. Each function selects the rows, and `with_answers` adds the usual columns:

    case    spines    bus bandwidth (GB/s)    tuned ECMP (GB/s)    gain
    0       4         167                     138                  +21 %
"""

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from planner.studies.definition.figures import FIGURE
from planner.studies.presentation import ranking
from planner.studies.presentation.case_answers import with_answers
from planner.studies.presentation.columns import keys_and_status, stored_column
from planner.studies.presentation.differences import difference_columns, reference_cases
from planner.studies.presentation.entries import Entry, grouped
from planner.studies.presentation.pivots import pivot_sheet
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable


def failed(table: CaseTable) -> Sheet:
    """Return the cases without an answer, and why."""
    messages = stored_column(table, "message")
    errors = replace(messages, words=lambda case: error_line(str(messages.values[case])))
    keys, status = keys_and_status(table)
    rows = [entry.number for entry in table if entry.row and entry.row.has_failed]
    return Sheet("cases without an answer", columns=[*keys, *status, errors], rows=rows)


def error_line(message: str) -> str:
    """Return the line of a case's message that names its error."""
    lines = message.strip().splitlines() or [""]
    # A worker that fails as it starts has its traceback after the line with its exit code.
    has_traceback = any(line.startswith("Traceback") for line in lines)
    return lines[-1] if has_traceback else lines[0].rstrip(":")


def pivot(table: CaseTable, rows: str | None, columns: str | None, value: str | None) -> Sheet:
    """Return one metric by two axes; further axes become rows, and seeds are averaged."""
    series = ranking.comparable(table, value or "objective", is_numeric=False)
    return pivot_sheet(table, series, row_axis=rows, column_axis=columns)


def best(table: CaseTable, by: str | None, value: str | None) -> Sheet:
    """Return the best cases with their ties, of all cases or for each value of an axis."""
    series = ranking.comparable(table, value or FIGURE)
    eligible_costs = ranking.eligible_costs(table, series)  # Infinite if a requirement is missed.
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
    sheet = Sheet(title, columns=[], rows=rows, groups=_labels(table, by))
    return with_answers(table, sheet, asked=[series])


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
    sheet = Sheet(title, columns=[], rows=rows, groups=_labels(table, by))
    return with_answers(table, sheet, asked=[x_series, y_series])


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


def against(
    table: CaseTable,
    case: int | Mapping[str, Any] | None,
    value: str | None,
    further: Sequence[Column] = (),
) -> Sheet:
    """Return how far each case is from a reference `case`, by method and with the worst first."""
    series = ranking.comparable(table, value or "objective")
    reference_name, references = reference_cases(table, case)
    absolute, relative = difference_columns(table, series, references)

    def loss(entry: Entry) -> tuple[float, float]:
        """Rank by the relative loss, but let any change from a reference of zero outweigh that."""
        share = relative.values[entry.number]
        if share is not None:
            return 0.0, ranking.rounded(series.sign * share)
        change_from_zero = absolute.values[entry.number] or 0.0
        return ranking.rounded(series.sign * change_from_zero), 0.0

    rows: list[int] = []
    for entries in table.ordered_groups(["method"]).values():
        unfinished = [entry for entry in entries if not entry.is_finished]
        without_plan = [entry for entry in entries if entry.is_finished and not entry.is_feasible]
        feasible = [entry for entry in entries if entry.is_feasible]
        feasible.sort(key=loss, reverse=True)
        rows += [entry.number for entry in (*without_plan, *feasible, *unfinished)]

    title = f"{series.label} against {reference_name}, the worst first"
    sheet = Sheet(title, columns=[absolute, relative], rows=rows, groups=_labels(table, "method"))
    return with_answers(table, sheet, asked=[series], further=further)


def _groups(table: CaseTable, by: str | None) -> Collection[list[Entry]]:
    """Return the cases for each value of an axis, or all of them as one group."""
    return grouped(table, [table.checked_axis(by)] if by else []).values()


def _labels(table: CaseTable, by: str | None) -> list[str] | None:
    """Return each case's label on an axis, so that a shortened table keeps rows of every label."""
    return [entry.labels[by] for entry in table] if by else None
