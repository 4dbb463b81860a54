"""Tables of a study whose axis lists failures, such as every single lost link.

In a symmetric system, many failures have the same outcome. They share one row, which is named like
`leaf0 - spine0 and 31 more`. The intact system always has a row of its own.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from planner.results import shown
from planner.studies.presentation import ranking
from planner.studies.presentation.case_answers import with_answers
from planner.studies.presentation.differences import with_change
from planner.studies.presentation.naming import any_one_of
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable


def failures(table: CaseTable, series: Series, further: Sequence[Column]) -> Sheet:
    """Return the intact case, then the failures from the worst in `series`.

    Outcomes are equal if they read the same in `series`, with and without replanning, and in the
    `further` columns.
    """
    compared = list(filter(None, [series, table.running(series)]))
    by_outcome: dict[tuple[object, ...], list[int]] = {}
    for entry in table:
        case = entry.number
        cells = [metric.number(metric.values[case]) for metric in compared]
        cells += [column.text(case) for column in further]
        outcome = (table.is_intact(case), entry.status, table.caveat(case), *cells)
        by_outcome.setdefault(outcome, []).append(case)
    repeats = {rows[0]: rows for rows in by_outcome.values()}

    costs = ranking.costs(table, series)

    def severity(case: int) -> tuple[bool, bool, bool, float]:
        entry = table[case]
        return entry.is_finished, not entry.is_feasible, bool(entry.missed_requirement), costs[case]

    intact = [case for case in repeats if table.is_intact(case)]
    failed = [case for case in repeats if not table.is_intact(case)]
    rows = intact + sorted(failed, key=severity, reverse=True)
    sheet = Sheet(title="", columns=[], rows=rows)
    sheet = with_answers(table, sheet, [series], further, stands_for=range(len(table))).for_people()
    case_numbers, failure_names, *answers = with_change(table, sheet, series).columns
    answers = [_if_shared(column, repeats) for column in answers]
    return replace(sheet, columns=[case_numbers, _with_repeats(failure_names, repeats), *answers])


def without_repeats(sheet: Sheet) -> Sheet:
    """Return a pivot table with a row per failure, in which equal rows stand once."""
    failure_names, *value_columns = sheet.columns
    by_outcome: dict[tuple[object, ...], list[int]] = {}
    for row in sheet.rows:
        is_first = row == 0  # It is usually the intact system.
        cells = [column.text(row) for column in value_columns]
        by_outcome.setdefault((is_first, *cells), []).append(row)

    repeats = {rows[0]: rows for rows in by_outcome.values()}
    columns = [_with_repeats(failure_names, repeats), *value_columns]
    return replace(sheet, columns=columns, rows=list(repeats))


def _if_shared(column: Column, repeats: Mapping[int, list[int]]) -> Column:
    """Return a column that shows a value only if the failures of a row agree on it."""

    def words(row: int) -> str:
        # Only the rows shown may have been compared with a baseline.
        texts = set(map(column.text, repeats[row])) - {shown.NOTHING, ""}
        return "varies" if len(texts) > 1 else column.text(row)

    return replace(column, words=words)


def _with_repeats(names: Column, repeats: Mapping[int, list[int]]) -> Column:
    """Return a column that names all the equal failures for which each row stands."""
    return replace(names, words=lambda row: any_one_of(list(map(names.text, repeats[row]))))
