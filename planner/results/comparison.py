"""The table of an answer, which compares the plan with the bound and with baselines.

                    max/mean load
    this plan                1.01   optimal
    best possible            1.01   verified
    EPLB                     1.05

Each of the one or two columns of numbers is a *figure*: a metric that practitioners compare, which
may differ from the objective. The row `best possible` is the bound, converted to these figures. If
it cannot be converted, a sentence below the table gives it. A `Practice` is a baseline with its
values, and `headline_parts` gives the problem's own wording for notes and sentences.

`comparison_of` returns the numbers, and `comparison_table` formats them.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from planner.models.base.evaluation import Sense
from planner.models.base.performance import SKIPPED, Figure, Performance, Practice
from planner.models.base.rounding import CONTINUOUS
from planner.results import shown
from planner.results.gain import FACTOR_FROM
from planner.results.messages import text_as_written
from planner.results.outline import Section
from planner.results.performance import declared_figures, headline_parts, performance_of
from planner.results.records import ResultRecord
from planner.results.wording import NO_BOUND, reported_by, scope_words
from planner.solvers.headline import Figures, Headline

PLAN = "this plan"
BEST = "best possible"
MAX_BASELINES = 2
"""Baselines that the table lists; `explain` gives the others."""

Values = tuple[float | None, ...]
"""One value for each figure of a table; `None` where it is unknown."""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The numbers of an answer's table."""

    figures: tuple[Figure, ...]
    """One or two, with the values of the plan."""
    best: Values | None
    """The bound in these figures; `None` if there is none, or it does not bound the first."""
    baselines: tuple[tuple[Practice, Values], ...]
    """Each baseline with its values in these figures, the best first."""
    headings: Mapping[str, str]
    """Column headings by figure name, where the problem gives other words than the label."""
    is_figure_bound: bool
    """Whether `best` is the problem's separate bound on the figures, and not the result's bound."""


class _Line(NamedTuple):
    """A row of the table, before its values are formatted."""

    label: str
    values: Values
    note: str


class _Column(NamedTuple):
    """The formatted values of one figure, with one cell for each row."""

    heading: str
    cells: list[str]


def comparison_of(result: ResultRecord) -> Comparison | None:
    """Return the numbers of the table; `None` without a feasible plan."""
    performance = performance_of(result)
    if performance is None:
        return None

    declared = declared_figures(result)
    second_figures = [figure for figure in performance.others if figure.name == declared.second]
    figures = (performance.figure, *second_figures)

    baselines = []
    for practice in practices_of(performance, headline_parts(result))[:MAX_BASELINES]:
        second_values = [practice.others.get(figure.name) for figure in second_figures]
        baselines.append((practice, (practice.value, *second_values)))

    converted = _converted_bound(result, declared, figures)
    best = converted or _figure_bounds(result, declared, figures)
    is_figure_bound = converted is None and best is not None
    return Comparison(figures, best, tuple(baselines), declared.headings, is_figure_bound)


def practices_of(performance: Performance, parts: Headline | None = None) -> list[Practice]:
    """Return the feasible baselines: the best, the one that the headline names, and the rest."""
    if performance.baseline is None:
        return []

    # The sort is stable and puts `False` first, so only the named baseline moves to the front.
    named = parts.against if parts else None
    others = sorted(performance.other_baselines, key=lambda other: other.description != named)
    return [performance.baseline, *others]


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


def _converted_bound(
    result: ResultRecord, declared: Figures, figures: tuple[Figure, ...]
) -> Values | None:
    """Convert the bound on the objective to each figure; `None` if that fails for the first."""
    bound = result.bound
    objective = result.objective
    if bound is None or objective is None:
        return None

    values: list[float | None] = []
    for figure, convert in zip(figures, (declared.convert, declared.convert_second), strict=False):
        if figure.name == objective.name:
            values.append(bound)
        elif convert is not None and bound > 0:  # A conversion may divide by the bound.
            values.append(convert(bound))
        else:
            values.append(None)
    return None if values[0] is None else tuple(values)


def _figure_bounds(
    result: ResultRecord, declared: Figures, figures: tuple[Figure, ...]
) -> Values | None:
    """Return the problem's own bound on each figure, if it has one on the first."""
    # These bounds are seldom reached, so they would make an optimal plan seem to have a gap.
    if declared.figure_bound is None or result.is_optimal:
        return None

    values: list[float | None] = []
    for figure in figures:
        bound = declared.figure_bound(figure.name)
        if bound is not None and figure.value is not None:
            # The plan's figure may be a sampled estimate, which can beat a bound on its expected
            # value. The table must not show a bound that is worse than the plan.
            weaker = min if figure.sense == "min" else max
            bound = weaker(bound, figure.value)
        values.append(bound)
    return None if values[0] is None else tuple(values)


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

    if comparison.is_figure_bound:
        note = "perhaps no plan reaches it"
    else:
        is_beaten = any(
            _beats(practice.value, best, figure.sense) for practice, _ in comparison.baselines
        )
        note = _validity(result, is_beaten=is_beaten)

    if result.is_optimal:
        return note
    distance = _at_most(best, figure.value)
    return f"at most {distance} better; {note}" if distance else note


def _beats(value: float, bound: float, sense: Sense) -> bool:
    """Return whether a value is better than a bound by more than rounding explains."""
    advantage = value - bound if sense == "max" else bound - value
    return advantage > CONTINUOUS * abs(bound)


def _validity(result: ResultRecord, *, is_beaten: bool = False) -> str:
    """Return whether the bound is verified, and for which plans it holds.

    `is_beaten` says that a baseline in the table is better than the bound.
    """
    parts = headline_parts(result)
    source = "verified" if result.bound_verified else reported_by(result.provenance.solver)

    restrictions = []
    if result.bound_scope is not None:
        if parts and parts.scope_note:
            restrictions.append(parts.scope_note)
        else:
            restrictions.append(f"for {scope_words(result.bound_scope)}")
    if parts and parts.bound_note:
        restrictions.append(parts.bound_note)

    # A baseline need not keep the instance's restrictions, and so can beat its bound. The note must
    # then name some restriction, or the table would seem to contradict itself.
    if is_beaten and not restrictions:
        restrictions.append("for the plans that the instance allows")
    return ", ".join([source, *restrictions])


def _sentences(result: ResultRecord, comparison: Comparison) -> Iterator[str]:
    """Yield the sentences below the table: first on the bound, then on the baselines."""
    if comparison.best is None:
        yield _bound_sentence(result)
    if result.solver_bound is not None and not result.is_optimal:
        yield _solver_sentence(result)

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

    if performance.skipped:
        yield _as_sentence(SKIPPED[performance.skipped])
    if parts.remark:
        yield parts.remark


def _bound_sentence(result: ResultRecord) -> str:
    """Return how much any plan can improve the objective, which is not a figure of the table."""
    objective = result.objective
    assert objective is not None
    assert objective.value is not None
    if result.bound is None:
        return NO_BOUND

    parts = headline_parts(result)
    verb = "lower" if objective.sense == "min" else "raise"
    improvement = f"{verb} the {shown.label_in(result.problem, objective.name)}"
    if parts and parts.improvement:
        improvement = parts.improvement
    if result.is_optimal:
        return f"No plan can {improvement} ({_validity(result)})."

    if min(result.bound, objective.value) <= 0:
        return "The bound is too weak to tell how much better a plan could be."

    # The problem's phrase may name a function of the objective, rather than the objective itself.
    to_named_quantity = parts.improvement_scale if parts else float
    ratio = to_named_quantity(result.bound) / to_named_quantity(objective.value)
    percent = _rounded_up(100 * abs(ratio - 1))
    return f"No plan can {improvement} by more than {percent} % ({_validity(result)})."


def _solver_sentence(result: ResultRecord) -> str:
    """Return what a solver claims beyond the verified bound."""
    assert result.solver_bound is not None
    assert result.value is not None

    if math.isclose(result.solver_bound, result.value, rel_tol=CONTINUOUS):
        claim = "that the plan is optimal"
    elif distance := _at_most(result.solver_bound, result.value):
        claim = f"that a plan can be at most {distance} better"
    else:
        claim = "a tighter bound"
    return f"{result.solver_bound_by or 'The solver'} reports {claim}, which is not verified."


def _at_most(bound: float, value: float) -> str:
    """Return how far a bound is from a value, as `12 %` or `2.4x`; nothing if either is zero."""
    low, high = sorted((bound, value))
    if low <= 0:
        return ""
    if high / low >= FACTOR_FROM:
        return f"{_rounded_up(high / low)}x"
    return f"{_rounded_up(100 * (high / low - 1))} %"


def _rounded_up(number: float) -> str:
    """Round a number up to two significant digits and at least 0.1, so that 12.3 gives `13`.

    Rounding down would claim more than the bound proves.
    """
    number = max(number, 0.1)
    last_digit_value = 10.0 ** (math.floor(math.log10(number)) - 1)

    # A bound has a tiny safety margin for rounding errors, which must not turn 25 into 26.
    digits = math.ceil(number / last_digit_value * (1 - CONTINUOUS))
    return shown.number(last_digit_value * digits, digits=2)


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."
