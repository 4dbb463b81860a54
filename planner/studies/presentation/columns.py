"""The columns that identify and describe the cases of a study, and the export of all of them.

`everything` collects all that is known of the cases, for CSV files and DataFrames.
"""

from contextlib import suppress
from dataclasses import replace

from planner.models.base.errors import InputError
from planner.studies.definition.figures import WEIGHTED_SUM
from planner.studies.definition.values import is_integer
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import Column, Sheet
from planner.studies.presentation.table import CaseTable


def case_column(table: CaseTable) -> Column:
    """Return the numbers of the cases."""
    return Column("case", range(len(table)), words=str, role="key")


def axis_column(table: CaseTable, axis: str) -> Column:
    """Return the labels of the cases on an axis."""
    return Column(
        axis,
        [entry.labels[axis] for entry in table],
        words=lambda case: table.label(axis, case),
        label=table.titles[axis],
        role="key",
    )


def stored_column(table: CaseTable, field: str) -> Column:
    """Return a field of the stored rows; `None` for a case that has not run."""
    return Column(field, [getattr(entry.row, field) if entry.row else None for entry in table])


def keys_and_status(table: CaseTable) -> tuple[list[Column], list[Column]]:
    """Return the columns that say which case a row is, and those that say how it ended."""
    keys = [case_column(table)]
    keys += [axis_column(table, axis) for axis in table.axes if axis != "method"]
    status = Column("status", [entry.status for entry in table])

    # The method `auto` may pick different methods for neighbouring cases, which can cause a jump in
    # their values. So the method that actually ran is always given.
    methods = [entry.row.method if entry.row else entry.labels["method"] for entry in table]
    if "method" not in table.axes:
        return keys, [status, Column("method", methods)]

    def method_words(case: int) -> str:
        requested = table[case].labels["method"]
        # A scheme is a named preset, which needs no mention of the method behind it.
        if requested == methods[case] or requested in table.study.problem.schemes():
            return requested
        return f"{requested} ({methods[case]})"

    return [*keys, Column("method", methods, words=method_words, role="key")], [status]


def running_columns(table: CaseTable, series: Series, *, is_titled: bool = False) -> list[Column]:
    """Return a column of the values after failures if nobody replans; none if they are unknown.

    With `is_titled`, the heading names the series, for a column that follows another metric.
    """
    running = table.running(series)
    if running is None:
        return []

    def words(case: int) -> str:
        number = series.number(running.values[case])
        caveat = table.running_caveat([case])
        return f"{number}, {caveat}" if caveat else number

    # It is shown in the unit of the replanned values.
    column = replace(
        running.column(),
        label=running.label if is_titled else "without replanning",
        words=words,
        shown_unit=series.shown_unit,
    )
    return [column]


def everything(table: CaseTable) -> Sheet:
    """Return every case with its axes, its solver's outcome, every metric and its provenance."""
    columns = [Column("case", range(len(table)))]
    for axis in table.study.axes:
        if axis != "seed":
            columns += _exported_axis(table, axis)

    columns += [
        stored_column(table, "seed"),
        replace(stored_column(table, "method"), name="solved_by"),
        Column("status", [entry.status for entry in table]),
        stored_column(table, "stopped_by"),
    ]
    columns += [table.series(name).column() for name in ("objective", "bound", "gap")]
    columns += [stored_column(table, name) for name in ("bound_source", "bound_scope", "verified")]

    objective_name = table.series().name  # Without a name, `series` gives the objective.
    columns += [table.series(name).column() for name in table.metrics if name != objective_name]
    with suppress(InputError):  # The goal is no sum, or names a job or demand that no case has.
        columns.append(table.series(WEIGHTED_SUM).column())

    columns += [stored_column(table, name) for name in ("origin", "seconds", "version", "message")]
    columns.append(Column("warnings", [_warning_codes(entry) for entry in table]))
    columns += _performance_columns(table)
    rows = range(len(table))
    return Sheet("all cases", columns, rows, pending_rows=table.performances.pending(rows))


def _exported_axis(table: CaseTable, axis: str) -> list[Column]:
    """Return an axis as labels, as numbers, or as both if its labels have a unit, like `16 GB`."""
    numbers = table.axis_series(axis)
    if None in numbers.values:  # Some label is not a number.
        return [axis_column(table, axis)]

    if all(map(is_integer, table.study.axes[axis])):
        numbers = replace(numbers, values=list(map(int, numbers.values)))
    if numbers.unit == "1":  # The labels have no unit.
        return [numbers.column()]
    return [axis_column(table, axis), numbers.column()]


def _performance_columns(table: CaseTable) -> list[Column]:
    """Return the figure by which practitioners compare plans, its baseline, and the plan."""
    performances = table.performances
    performances.run_baselines_if_few()
    figure = performances.main_figure

    figure_names = [performances.figure_name if entry.is_feasible else None for entry in table]
    return [
        replace(figure.column(), name="figure"),
        Column("figure_name", figure_names),
        *running_columns(table, figure),
        *performances.columns(figure),
        performances.plans(),
    ]


def _warning_codes(entry: Entry) -> str | None:
    return " ".join(dict.fromkeys(warning.code for warning in entry.warnings)) or None
