"""The columns of tables that have a row for each case: its answer, or all that is known of it."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from planner.results import shown
from planner.studies.definition.figures import BASELINE, GAIN, RUNNING
from planner.studies.definition.values import is_integer
from planner.studies.presentation.entries import Entry
from planner.studies.presentation.levels import named
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import WARNED, Column, Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.training import run_totals

SMALL_GAP = 0.01
"""An optimality gap up to this is stated only below the table."""
METRICS = 4
"""Metrics beside the objective that a table for people has."""


def with_answers(
    table: CaseTable, sheet: Sheet, first: Sequence[Series], stated: Sequence[Series] = ()
) -> Sheet:
    """Return the rows of a sheet as answers: the `first` metrics, current practice and the plan.

    The sheet's own columns follow those metrics. What the headline has `stated` is never hidden.
    Baselines are requested for the rows that are shown.
    """
    performances = table.performances
    performances.compare(sheet.kept())
    figure, *others = performances.figures
    objectives = [table.series(each.name) for each in table.objectives]
    leading = _distinct(table, [*first, figure, *(objectives if len(objectives) > 1 else [])])
    totals = _distinct(table, [table.series(name) for name in run_totals(table)], leading)
    metrics = varying(table)
    # The figures of a problem say what its further metrics would.
    further = [*others, table.series()] if others else [table.series(), *metrics]
    details = _distinct(table, further, [*leading, *totals])
    basis = next(filter(performances.has_baseline, leading), figure)
    *practice, baseline_name = performances.columns(basis)
    keys, ending = keys_and_status(table)
    answers = [
        *keys,
        *(each.column() for each in leading),
        *sheet.columns,
        *(running_columns(table, first[0]) if RUNNING not in {x.name for x in first} else ()),
        *(x for x in practice if x.name not in {y.name for y in first}),
    ]
    display = _display(table, replace(sheet, columns=answers), first, [*stated, *totals], details)
    columns = [
        *answers,
        *(each.column() for each in totals),
        performances.plans(),
        *ending,
        baseline_name,
        *(each.column() for each in details),
        of_rows(table, "gap"),
        Column("proof", [proof(entry) for entry in table]),
    ]
    # Programs find the objective and the metrics under their own names.
    names = {each.name for each in columns}
    named = [x.name for x in performances.declared if x.name in table.metrics]
    named += [each.name for each in metrics]
    columns += [table.series(name).column() for name in dict.fromkeys(named) if name not in names]
    return replace(sheet, title=sheet.title or "all cases", columns=columns, display=display)


def running_columns(table: CaseTable, series: Series) -> list[Column]:
    """Return the column of a series without replanning, if failures have such values."""
    running = table.running(series)
    if running is None:
        return []
    column = replace(
        running.column(),
        label="running routes",
        words=lambda case: series.number(running.values[case]),
        shown_unit=series.shown_unit,
    )
    return [column]


def _display(
    table: CaseTable,
    answers: Sheet,
    first: Sequence[Series],
    essential: Sequence[Series],
    details: Sequence[Series],
) -> Sheet:
    """Return the table for people: without the solver's details, and the least useful last."""
    figure = table.performances.figures[0]
    essential = _distinct(table, [x for x in essential if x.name != BASELINE], [*first, figure])
    details = _distinct(table, details, essential)
    # A rate per GPU is read beside the total rate.
    rates = [each for each in details if each.unit == figure.unit and each.sense == "max"]
    optional = [
        *(each.column() for each in rates),
        table.performances.plans(),
        *(each.column() for each in _distinct(table, details, rates)),
    ]
    notes = _notes(table)
    columns = [
        *answers.columns,
        *(each.column() for each in essential),
        notes,
        *(replace(each, role="detail") for each in optional),
    ]
    asked = {each.name for each in first}
    hidden = partial_metrics(table)
    if hidden & asked:
        hidden = {figure.name, GAIN} - asked
    sheet = replace(
        answers,
        columns=[x for x in columns if x.role == "key" or x.name not in hidden],
        facts=qualifications(table, first, answers.kept()),
    )
    fixed = {each.name for each in (*answers.columns, notes)}
    return sheet.folded(fixed, [row for row in sheet.rows if table[row].holds])


def partial_metrics(table: CaseTable) -> set[str]:
    """Return the metrics that omit a part of what the figure counts, as a time without start-up.

    They would seem to contradict the figure, so people are never shown both.
    """
    extended = {each.extends for each in table.measures.values() if each.extends}
    return extended - {table.performances.figures[0].name}


def qualifications(
    table: CaseTable, series: Sequence[Series], compared: Sequence[int]
) -> list[tuple[str, str]]:
    """Return labelled lines on the error of predictions, and on mixed or missing baselines."""
    clauses = table.performances.without_baseline(compared)
    names = table.performances.baseline_names(compared)
    if len(names) > 1:
        clauses.insert(0, f"depending on the case, {' or '.join(names)}")
    lines = {
        "accuracy": error_words(*series),
        "baseline": "; ".join(clauses),
        "running": _running_words(table),
    }
    return [(label, text) for label, text in lines.items() if text]


def _running_words(table: CaseTable) -> str:
    """Return how the intact system's plan is assumed to react to failures."""
    if table.failovers:
        cases: dict[str, list[int]] = {}
        for case, failover in table.failovers.items():
            cases.setdefault(failover.assumption, []).append(case)
        designs = [axis for axis in table.axes if axis not in table.intact]
        if len(cases) == 1 or not designs:
            return "; or ".join(cases)
        return "; ".join(f"with {named(table, cases[x], designs)}, {x}" for x in cases)
    if table.intact and table.study.problem.solver.failover:
        return "not evaluated; all values assume that traffic is routed anew after a failure"
    return ""


def error_words(*compared: Series) -> str:
    """Return the range or the error of predictions; nothing for other values."""
    if ranges := {shown.time_range(x) for each in compared for x in each.metrics} - {None}:
        widest = max(filter(None, ranges), key=lambda likely: likely.high)
        words = f"likely range of the {shown.error_words(widest.metrics()).strip(' ()')}"
        return f"widest {words}" if len(ranges) > 1 else words
    errors = {round(100 * error) for each in compared for error in each.errors if error}
    if len(errors) > 1:
        return f"expected error up to ± {max(errors)} %"
    return f"expected error ± {max(errors)} %" if errors else ""


def _notes(table: CaseTable) -> Column:
    """Return what sets each case apart: no plan, a caveat, an open gap or a warning."""
    some_are_optimal = "optimal" in table.statuses
    all_are_warned = all(entry.warnings for entry in table if entry.holds)

    def words(case: int) -> str:
        entry = table[case]
        row = entry.row
        if row is None or not entry.holds:
            return entry.status_words
        notes = [table.caveat(case)]
        if entry.status == "feasible" and row.stopped_by:
            notes.append(f"stopped by {row.stopped_by}")
        elif (row.gap or 0.0) > SMALL_GAP and some_are_optimal and entry.labels["method"] == "auto":
            notes.append(f"gap {shown.percent(row.gap)}")
        text = ", ".join(filter(None, notes))
        if entry.warnings and not all_are_warned:
            text += f" {WARNED}"
        return text.strip()

    return Column("note", range(len(table)), words=words)


def _distinct(
    table: CaseTable, series: Sequence[Series], taken: Sequence[Series] = ()
) -> list[Series]:
    """Return each quantity once, without those that have a column for another reason."""
    by_label: dict[str, Series] = {}
    for each in series:
        is_key = each.name in table.axes and each.name not in table.metrics
        if not is_key and each.name not in ("objective", "gap"):
            by_label.setdefault(each.label, each)
    for each in taken:
        by_label.pop(each.label, None)
    return list(by_label.values())


def varying(table: CaseTable) -> list[Series]:
    """Return the first main metrics that differ between cases and are none of the figures."""
    measures = table.measures
    known = {each.name for each in table.performances.declared}
    main = (x for x in table.metrics if x in measures and measures[x].is_main and x not in known)
    series = map(table.series, main)
    return [each for each in series if len(set(map(rounded, each.values)) - {None}) > 1][:METRICS]


def keys_and_status(table: CaseTable) -> tuple[list[Column], list[Column]]:
    """Return the columns that say which case a row is, and those that say how it ended."""
    keys = [Column("case", range(len(table)), words=str, role="key")]
    keys += [axis_column(table, name) for name in table.axes if name != "method"]

    # `auto` may pick another method next door, and a jump in a curve would look like physics.
    methods = [entry.row.method if entry.row else entry.labels["method"] for entry in table]

    def method(number: int) -> str:
        asked = table[number].labels["method"]
        if asked == methods[number] or asked in table.study.problem.schemes():
            return asked
        return f"{asked} ({methods[number]})"

    statuses = Column("status", [entry.status for entry in table])
    if "method" in table.axes:
        return [*keys, Column("method", methods, words=method, role="key")], [statuses]
    return keys, [statuses, Column("method", methods)]


def everything(table: CaseTable) -> Sheet:
    """Return every case with every figure. An axis of quantities has its numbers beside it."""
    columns = [Column("case", range(len(table)))]
    for name in table.study.axes:
        if name != "seed":
            numbers = table.axis_series(name)
            is_numeric = None not in numbers.values
            columns += [] if is_numeric and numbers.unit == "1" else [axis_column(table, name)]
            if is_numeric and all(map(is_integer, table.study.axes[name])):
                numbers = replace(numbers, values=list(map(int, numbers.values)))
            columns += [numbers.column()] if is_numeric else []
    columns += [of_rows(table, "seed"), replace(of_rows(table, "method"), name="solved_by")]
    columns += [Column("status", [entry.status for entry in table]), of_rows(table, "stopped_by")]
    columns += [table.series(name).column() for name in ("objective", "bound", "gap")]
    columns += [of_rows(table, name) for name in ("bound_source", "bound_scope", "verified")]
    first = table.series().name
    columns += [table.series(name).column() for name in table.metrics if name != first]
    columns += [of_rows(table, name) for name in ("origin", "seconds", "version", "message")]
    columns += [Column("warnings", [_warning_codes(entry) for entry in table])]
    return Sheet("all cases", [*columns, *_performance_columns(table)], range(len(table)))


def _performance_columns(table: CaseTable) -> list[Column]:
    performances = table.performances
    performances.compare_if_few()
    figure = performances.figures[0]
    names = [performances.figure_name if entry.holds else None for entry in table]
    return [
        replace(figure.column(), name="figure"),
        Column("figure_name", names),
        *running_columns(table, figure),
        *performances.columns(figure),
        performances.plans(),
    ]


def _warning_codes(entry: Entry) -> str | None:
    codes = ["figures-changed"] * entry.is_outdated + [each.code for each in entry.warnings]
    return " ".join(dict.fromkeys(codes)) or None


def proof(entry: Entry) -> str | None:
    """Return the source of the bound of a case, or that it has no plan."""
    row = entry.row
    if row is None or (row.bound is None and row.status != "infeasible"):
        return None
    if row.bound_source == "solver" or (row.status == "infeasible" and not row.verified):
        return "solver's word"
    return "re-checked"


def rounded(value: Any) -> Any:
    """Return a figure without the digits in which equal plans differ by rounding."""
    return float(f"{value:.9g}") if isinstance(value, float) else value


def axis_column(table: CaseTable, name: str) -> Column:
    """Return the labels of an axis."""
    labels = [entry.labels[name] for entry in table]
    return Column(
        name, labels, "1", lambda case: table.label(name, case), table.titles[name], "key"
    )


def of_rows(table: CaseTable, name: str) -> Column:
    """Return a field of the stored rows."""
    return Column(name, [entry.row and getattr(entry.row, name) for entry in table])
