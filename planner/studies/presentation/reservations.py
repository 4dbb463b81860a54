"""The sentences that keep a reader from trusting the conclusion of a study too much.

A conclusion states how one metric, `conclusion.series`, varies along the axes of a study. There are
three reservations: a baseline may beat the plan, an axis may change nothing at all, and a stated
difference may be smaller than the error of the model or the optimality gap.
"""

import math
from collections.abc import Iterator, Sequence
from itertools import pairwise

from planner.api.request import AUTO
from planner.studies.presentation import ranking
from planner.studies.presentation.conclusion import NOTABLE, Conclusion
from planner.studies.presentation.entries import Entry, sweeps
from planner.studies.presentation.levels import TIE_TOLERANCE
from planner.studies.presentation.naming import named
from planner.studies.presentation.table import CaseTable

WIDE_GAP = 0.25
"""Optimality gap above which the headline always states it."""


def reservations(table: CaseTable, conclusion: Conclusion) -> Iterator[str]:
    """Yield the sentences that apply to a conclusion."""
    if beaten := _beaten(table, conclusion):
        yield beaten
    yield from _without_effect(table, conclusion)
    yield from _precision(table, conclusion)


def _beaten(table: CaseTable, conclusion: Conclusion) -> str:
    """Return a sentence on the cases in which a baseline is clearly better than the plan."""
    performances = table.performances
    if not performances.has_baseline(conclusion.series):
        return ""

    # Baselines take time, so a large study runs only those of the conclusion's example.
    cases = list(range(len(table)))
    if not performances.run_baselines_if_few():
        cases = [] if conclusion.case is None else [conclusion.case]
        performances.run_baselines(cases)

    winner_by_case = {}
    for case in cases:
        baseline = performances.best_baseline(case)
        if baseline is None or baseline.is_tie or baseline.gain is None:
            continue
        if baseline.gain < 1 - TIE_TOLERANCE:  # The plan's gain over the baseline is a ratio.
            winner_by_case[case] = baseline.name
    if not winner_by_case:
        return ""

    winners = " or ".join(dict.fromkeys(winner_by_case.values()))
    if not conclusion.axes:
        return f"The plan loses to {winners}."
    beaten_cases = named(table, list(winner_by_case), conclusion.axes)
    return f"With {beaten_cases}, the plan loses to {winners}."


def _without_effect(table: CaseTable, conclusion: Conclusion) -> Iterator[str]:
    """Yield a sentence for each axis along which no metric changes, lest it read as a finding."""

    def outcome(entry: Entry) -> object:
        metrics = entry.row.metrics if entry.row else {}
        rounded_metrics = {name: ranking.rounded(value) for name, value in metrics.items()}
        return (
            entry.is_feasible,
            ranking.rounded(conclusion.series.values[entry.number]),
            rounded_metrics,
        )

    def is_constant(sweep: Sequence[Entry]) -> bool:
        return all(outcome(entry) == outcome(following) for entry, following in pairwise(sweep))

    for axis in conclusion.axes:
        if axis in ("method", "seed", "instance", *table.intact_labels):
            continue  # Along these, equal results are a real finding.
        with_plans = [
            sweep for sweep in sweeps(table, axis) if any(entry.is_feasible for entry in sweep)
        ]
        if with_plans and all(map(is_constant, with_plans)):
            yield f"`{axis}` changes no metric here: it is unused, overridden or not binding."


def _precision(table: CaseTable, conclusion: Conclusion) -> Iterator[str]:
    """Yield why a stated difference may not be real: the model's error, or the optimality gap."""
    smallest_difference = _smallest_stated_difference(conclusion)
    error = max(filter(None, conclusion.series.errors), default=0.0)
    if error > smallest_difference:
        yield f"Differences under {100 * error:.0f} % are uncertain."

    # A gap that cannot explain any stated difference is left to the line `proof` below the table.
    gap_threshold = NOTABLE
    if math.isfinite(smallest_difference):
        gap_threshold = min(WIDE_GAP, smallest_difference)
    searched = [entry for entry in table if entry.is_feasible and entry.labels["method"] == AUTO]
    largest_gap = max((entry.row.gap or 0.0 for entry in searched if entry.row), default=0.0)
    if largest_gap > gap_threshold:
        yield f"Optimality gaps reach {100 * largest_gap:.0f} %."


def _smallest_stated_difference(conclusion: Conclusion) -> float:
    """Return the smallest relative step between two clauses that is no near tie, or infinity."""
    steps = []
    for sentence in conclusion.levels:
        first_points = [level[0] for level in sentence if level]
        values = [point.value for point in first_points if point.value]
        steps += [abs(new / old - 1) for old, new in pairwise(values)]
    return min((step for step in steps if step > TIE_TOLERANCE), default=math.inf)
