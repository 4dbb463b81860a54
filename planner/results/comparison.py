"""The table of an answer: the plan, the best possible and current practice, in the same figures."""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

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
    """The best first."""
    headings: Mapping[str, str]
    """As `Figures.headings`."""
    is_figure_bound: bool
    """Whether `best` comes from `Figures.figure_bound`, and not from the result's bound."""


class _Line(NamedTuple):
    """A row of the table, before its values are formatted."""

    label: str
    values: Values
    note: str


def comparison_of(result: ResultRecord) -> Comparison | None:
    """Return the numbers of the table; `None` without a feasible plan."""
    performance = performance_of(result)
    if performance is None:
        return None

    declared = declared_figures(result)
    second = [each for each in performance.others if each.name == declared.second]
    figures = (performance.figure, *second)

    baselines = []
    for practice in practices_of(performance, headline_parts(result))[:MAX_BASELINES]:
        values = (practice.value, *(practice.others.get(each.name) for each in second))
        baselines.append((practice, values))

    converted = _converted_bound(result, declared, figures)
    best = converted or _figure_bounds(result, declared, figures)
    is_figure_bound = converted is None and best is not None
    return Comparison(figures, best, tuple(baselines), declared.headings, is_figure_bound)


def practices_of(performance: Performance, parts: Headline | None = None) -> list[Practice]:
    """Return the feasible baselines: the best, the one that the sentence names, and the rest."""
    if performance.baseline is None:
        return []

    against = parts.against if parts else None
    others = sorted(performance.other_baselines, key=lambda each: each.description != against)
    return [performance.baseline, *others]


def comparison_table(result: ResultRecord) -> Section:
    """Return the table as every view shows it; it is empty without a feasible plan.

    The last column holds each row's note.
    """
    comparison = comparison_of(result)
    if comparison is None:
        return Section("")

    figures = comparison.figures
    planned = tuple(each.value for each in figures)
    lines = [_Line(PLAN, planned, _plan_note(result, comparison))]
    if comparison.best is not None:
        # The bound of an optimal plan is within the tolerance, but might be rounded differently.
        best = comparison.best
        if result.is_optimal:
            best = tuple(None if x is None else own for x, own in zip(best, planned, strict=True))
        lines.append(_Line(BEST, best, _bound_note(result, comparison)))
    lines += _baseline_lines(comparison)

    columns = [_column(result.problem, comparison, at, lines) for at in range(len(figures))]
    head, *cells = zip(*columns, strict=True)
    return Section(
        "",
        head=("", *head, ""),
        rows=[(line.label, *texts, line.note) for line, texts in zip(lines, cells, strict=True)],
        note=" ".join(_sentences(result, comparison)),
    )


def _converted_bound(
    result: ResultRecord, declared: Figures, figures: tuple[Figure, ...]
) -> Values | None:
    """Return the bound in each figure that follows from the objective, if the first one does."""
    bound, objective = result.bound, result.objective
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
            # A figure that is estimated by sampling can pass a bound on its expected value.
            weaker = min if figure.sense == "min" else max
            bound = weaker(bound, figure.value)
        values.append(bound)
    return None if values[0] is None else tuple(values)


def _baseline_lines(comparison: Comparison) -> Iterator[_Line]:
    figure, *others = comparison.figures
    for position, (practice, values) in enumerate(comparison.baselines):
        if position == 0 and practice.planned != figure.value:
            # Such a baseline is known only from a replay, so it is compared with the plan's.
            yield _Line(f"{PLAN}, replayed", (practice.planned, *(None for _ in others)), "")

        notes = [practice.note]
        if practice.is_advised:
            notes.append(f"advised (method {practice.method})" if practice.method else "advised")
        label = practice.description.removeprefix("the ")
        yield _Line(label, values, "; ".join(filter(None, notes)))


def _column(problem: str, comparison: Comparison, at: int, lines: list[_Line]) -> list[str]:
    """Return the heading and the cells of a figure."""
    figure = comparison.figures[at]
    values = (line.values[at] for line in lines)
    cells = ["" if x is None else shown.figure_text(problem, figure, x) for x in values]

    if heading := comparison.headings.get(figure.name):
        return [heading, *cells]

    # A unit such as tokens/s names its quantity, so it can be the heading.
    is_own_unit = sum(each.unit == figure.unit for each in comparison.figures) == 1
    is_named_rate = figure.unit.endswith("/s") and figure.unit not in ("1/s", "B/s")
    if is_own_unit and is_named_rate:
        return [figure.unit, *(cell.removesuffix(f" {figure.unit}") for cell in cells)]
    return [figure.label, *cells]


def _plan_note(result: ResultRecord, comparison: Comparison) -> str:
    parts = headline_parts(result)
    notes = []

    # If the bound is not in the table's figures, a sentence says in what the plan is optimal.
    if result.is_optimal and comparison.best is not None:
        notes.append("optimal")
    if result.bound is None:
        notes.append("feasible")
    if not result.verified:
        notes.append("not verified")
    notes.append(parts.plan_note if parts else "")
    notes.append(shown.likely_words(result.problem, comparison.figures[0], result.metrics))
    return "; ".join(filter(None, notes))


def _bound_note(result: ResultRecord, comparison: Comparison) -> str:
    """Return how much better the bound is, whether it is verified, and for which plans it holds."""
    assert comparison.best is not None
    figure, best = comparison.figures[0], comparison.best[0]
    assert figure.value is not None
    assert best is not None

    sign = 1 if figure.sense == "max" else -1
    is_beaten = any(
        sign * (practice.value - best) > CONTINUOUS * abs(best)
        for practice, _ in comparison.baselines
    )
    if comparison.is_figure_bound:
        note = "perhaps no plan reaches it"
    else:
        note = _validity(result, is_beaten=is_beaten)

    if not result.is_optimal and (most := _at_most(best, figure.value)):
        return f"at most {most} better; {note}"
    return note


def _validity(result: ResultRecord, *, is_beaten: bool = False) -> str:
    """Return whether the bound is verified, and for which plans it holds."""
    parts = headline_parts(result)
    notes = ["verified" if result.bound_verified else reported_by(result.provenance.solver)]
    if result.bound_scope is not None:
        own_words = parts.scope_note if parts else ""
        notes.append(own_words or f"for {scope_words(result.bound_scope)}")
    if parts and parts.bound_note:
        notes.append(parts.bound_note)
    if is_beaten and len(notes) == 1:
        # A baseline need not keep the instance's restrictions, and so can beat its bound.
        notes.append("for the plans that the instance allows")
    return ", ".join(notes)


def _sentences(result: ResultRecord, comparison: Comparison) -> Iterator[str]:
    """Yield what the table cannot hold, and the headline has not said."""
    if comparison.best is None:
        yield _bound_sentence(result)
    if result.solver_bound is not None and not result.is_optimal:
        yield _solver_sentence(result)

    parts, performance = headline_parts(result), performance_of(result)
    if parts is None or parts.outcome or performance is None:
        return
    baseline = performance.baseline
    is_quoted = not (parts.reason or parts.against)
    if baseline and baseline.is_tie and is_quoted and not baseline.is_advised:
        yield f"If you use {baseline.description} today, there is no need to change."
    if performance.infeasible_baseline and baseline:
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
    scale = parts.improvement_scale if parts else float
    share = _rounded_up(100 * abs(scale(result.bound) / scale(objective.value) - 1))
    return f"No plan can {improvement} by more than {share} % ({_validity(result)})."


def _solver_sentence(result: ResultRecord) -> str:
    """Return what a solver claims beyond the verified bound."""
    assert result.solver_bound is not None
    assert result.value is not None
    claim = "a tighter bound"
    if math.isclose(result.solver_bound, result.value, rel_tol=CONTINUOUS):
        claim = "that the plan is optimal"
    elif most := _at_most(result.solver_bound, result.value):
        claim = f"that a plan can be at most {most} better"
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
    """Return a number of at least 0.1 in two digits; rounding it down would overstate a proof."""
    number = max(number, 0.1)
    step = 10.0 ** (math.floor(math.log10(number)) - 1)
    # Bounds are rounded outwards already, which must not turn 25 into 26.
    return shown.number(step * math.ceil(number / step * (1 - CONTINUOUS)), 2)


def _as_sentence(clause: str) -> str:
    return f"{clause[0].upper()}{clause[1:]}."
