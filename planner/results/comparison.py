"""The table of an answer, which compares the plan with the bound and with baselines.

                    max/mean load
    this plan                1.01   optimal
    best possible            1.01   verified
    EPLB                     1.05

Each of the one or two columns of numbers is a *figure*: a metric that practitioners compare, which
may differ from the objective. The row `best possible` is the bound, converted to these figures. If
it cannot be converted, a sentence below the table gives it. A `Practice` is a baseline with its
values, and `headline_parts` gives the problem's own wording for notes and sentences.

`comparison_of` supplies the numbers. Its `best` is the bound in each figure, or `None`.
"""

from collections.abc import Iterator
from typing import NamedTuple

from planner.models.base.evaluation import Sense
from planner.models.base.performance import SKIPPED, Performance
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.bound_words import bound_sentence, distance_words, solver_sentence, validity
from planner.results.comparison_values import Comparison, Values, comparison_of
from planner.results.messages import text_as_written
from planner.results.outline import Section
from planner.results.performance import headline_parts, performance_of
from planner.results.records import ResultRecord
from planner.solvers.headline import Headline

PLAN = "this plan"
BEST = "best possible"


class _Line(NamedTuple):
    """A row of the table, before its values are formatted."""

    label: str
    values: Values
    note: str


class _Column(NamedTuple):
    """The formatted values of one figure, with one cell for each row."""

    heading: str
    cells: list[str]


def comparison_table(result: ResultRecord) -> Section:
    """Return the table as every view shows it; it is empty without a feasible plan.

    The first column holds each row's label, and the last its note.
    """
    comparison = comparison_of(result)
    if comparison is None:
        return Section("")

    planned = tuple(figure.value for figure in comparison.figures)
    lines = [_Line(PLAN, planned, _plan_note(result, comparison))]
    if comparison.best is not None:
        best = comparison.best
        if result.is_optimal:
            # The bound is within the tolerance of the plan, but might be rounded to other digits.
            # Show the plan's value wherever there is a bound.
            pairs = zip(best, planned, strict=True)
            best = tuple(None if bound is None else value for bound, value in pairs)
        lines.append(_Line(BEST, best, _bound_note(result, comparison)))
    lines += _baseline_lines(comparison)

    columns = [
        _column(result.problem, comparison, index, lines)
        for index in range(len(comparison.figures))
    ]
    headings = [column.heading for column in columns]
    rows = []
    for row, line in enumerate(lines):
        cells = [column.cells[row] for column in columns]
        rows.append((line.label, *cells, line.note))

    note = " ".join(_sentences(result, comparison))
    return Section("", head=("", *headings, ""), rows=rows, note=note)


def _baseline_lines(comparison: Comparison) -> Iterator[_Line]:
    """Yield a row for each baseline, and before them one for the plan's replay if there is one."""
    figure, *other_figures = comparison.figures
    for position, (practice, values) in enumerate(comparison.baselines):
        # Some baselines have a value only in a simulation, or replay. The plan is then replayed
        # too, and `practice.planned` is its value there.
        if position == 0 and practice.planned != figure.value:
            blanks = [None] * len(other_figures)
            yield _Line(f"{PLAN}, replayed", (practice.planned, *blanks), note="")

        notes = [practice.note]
        if practice.is_advised:
            notes.append(f"advised (method {practice.method})" if practice.method else "advised")
        label = practice.description.removeprefix("the ")
        yield _Line(label, values, "; ".join(filter(None, notes)))


def _column(problem: str, comparison: Comparison, index: int, lines: list[_Line]) -> _Column:
    """Format the values of the figure with this index, and choose its heading."""
    figure = comparison.figures[index]
    values = (line.values[index] for line in lines)
    cells = ["" if value is None else shown.figure_text(problem, figure, value) for value in values]

    if heading := comparison.headings.get(figure.name):
        return _Column(heading, cells)

    # A unit such as tokens/s names its quantity, so it moves from the cells to the heading.
    units = [other.unit for other in comparison.figures]
    has_unique_unit = units.count(figure.unit) == 1
    is_named_rate = figure.unit.endswith("/s") and figure.unit not in ("1/s", "B/s")
    if has_unique_unit and is_named_rate:
        return _Column(figure.unit, [cell.removesuffix(f" {figure.unit}") for cell in cells])
    return _Column(figure.label, cells)


def _plan_note(result: ResultRecord, comparison: Comparison) -> str:
    """Return the note in the plan's row: its status, and the likely range of a prediction."""
    parts = headline_parts(result)
    notes = []

    # If the bound is not in the table's figures, a sentence says in what the plan is optimal.
    if result.is_optimal and comparison.best is not None:
        notes.append("optimal")
    if result.bound is None:
        notes.append("feasible")
    if not result.verified:
        notes.append("not verified")

    if parts:
        notes.append(parts.plan_note)
    notes.append(shown.likely_words(result.problem, comparison.figures[0], result.metrics))
    return "; ".join(filter(None, notes))


def _bound_note(result: ResultRecord, comparison: Comparison) -> str:
    """Return how much better the bound is, whether it is verified, and for which plans it holds."""
    assert comparison.best is not None
    figure, best = comparison.figures[0], comparison.best[0]
    assert figure.value is not None
    assert best is not None

    if comparison.is_figure_bound:  # The problem bounds this figure apart from the objective.
        note = "perhaps no plan reaches it"
    else:
        is_beaten = any(
            _beats(practice.value, best, figure.sense) for practice, _ in comparison.baselines
        )
        note = validity(result, is_beaten=is_beaten)

    if result.is_optimal:
        return note
    distance = distance_words(best, figure.value)
    return f"at most {distance} better; {note}" if distance else note


def _beats(value: float, bound: float, sense: Sense) -> bool:
    """Return whether a value is better than a bound by more than rounding explains."""
    advantage = value - bound if sense == "max" else bound - value
    return advantage > CONTINUOUS * abs(bound)


def _sentences(result: ResultRecord, comparison: Comparison) -> Iterator[str]:
    """Yield the sentences below the table: first on the bound, then on the baselines."""
    if comparison.best is None:
        yield bound_sentence(result)
    if result.solver_bound is not None and not result.is_optimal:
        yield solver_sentence(result)

    parts = headline_parts(result)
    performance = performance_of(result)
    if parts is None or performance is None:
        return
    # With an `outcome`, the headline has a long form that already covers the baselines.
    if not parts.outcome:
        yield from _baseline_sentences(result, performance, parts)


def _baseline_sentences(
    result: ResultRecord, performance: Performance, parts: Headline
) -> Iterator[str]:
    """Yield the remarks on the baselines that a short headline leaves out."""
    best = performance.baseline
    if best is not None:
        # A headline quotes the gain over the best baseline, unless it gives a `reason` instead,
        # compares `against` another baseline, or advises the baseline itself.
        is_gain_quoted = not (parts.reason or parts.against or best.is_advised)
        if best.is_tie and is_gain_quoted:
            yield f"If you use {best.description} today, there is no need to change."

        # The headline is about a feasible baseline, so an infeasible one is mentioned here.
        if performance.infeasible_baseline:
            yield _as_sentence(text_as_written(result, performance.infeasible_baseline))

    if performance.skipped:  # This is the reason why baselines were not run.
        yield _as_sentence(SKIPPED[performance.skipped])
    if parts.remark:
        yield parts.remark


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."
