"""Adds the `constraints` of an instance to its PuLP, CVXPY or CP-SAT model, as linear rows."""

import math
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np

from planner.models.base.keyed import Keyed
from planner.models.constraints.rule import INTEGER_DECIMALS, Rule
from planner.solvers.formulation import Formulation

_LARGEST_INTEGER = 2**60
"""CP-SAT takes 64-bit integers. No sum comes near this, so a larger limit means the same."""


def add_rules(formulation: Formulation, rules: Sequence[Rule]) -> dict[str, list[Any]]:
    """Add the rows of each rule, and return them by the rule's name.

    They are also listed in `formulation.constraints[name]`. A key has the row's labels, and then
    `at_least`, `at_most` or `equals`. If the model uses that name itself, the rule's path serves.
    """
    rows_by_name = {}
    for rule in rules:
        is_taken = rule.name in formulation.constraints or rule.name in formulation.limits
        family = formulation.constraints[rule.path if is_taken else rule.name] = Keyed()
        rows = []
        for key, inequality in _inequalities(formulation, rule):
            row = formulation._library.as_row(inequality)
            family[key] = formulation._add_row(row, rule.name)
            rows.append(family[key])
        rows_by_name[rule.name] = rows
    return rows_by_name


def _inequalities(formulation: Formulation, rule: Rule) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the key and the library's constraint for each finite limit of each row."""
    if rule.quantity.is_in_view(rule):
        return

    entries = formulation.quantities[rule.quantity.name]
    matrix, lower, upper = rule.matrix, rule.lower, rule.upper
    library = formulation._library
    if library.has_integer_rows:
        matrix, lower, upper = _in_integers(rule)

    for row in range(matrix.shape[0]):
        terms = slice(*matrix.indptr[row : row + 2])
        chosen = matrix.indices[terms]
        total = library.weighted_sum(entries, chosen, matrix.data[terms]) if len(chosen) else 0
        labels = rule.labels(row)
        if lower == upper:
            yield (*labels, "equals"), total == lower
            continue

        if math.isfinite(lower):
            yield (*labels, "at_least"), total >= lower
        if math.isfinite(upper):
            yield (*labels, "at_most"), total <= upper


def _in_integers(rule: Rule) -> tuple[Any, float, float]:
    """Return the matrix and the limits of an integer quantity, scaled and rounded inwards."""
    is_whole = (rule.matrix.data == rule.matrix.data.round()).all()
    scale = 1 if is_whole else 10**INTEGER_DECIMALS
    matrix = rule.matrix * scale
    matrix.data = matrix.data.round()

    def rounded_down(limit: float) -> float:
        if math.isinf(limit):
            return limit
        # `round` removes the error of the product, which would turn 0.57 * 100 into 56.
        whole = math.floor(round(limit * scale, 6))
        return max(-_LARGEST_INTEGER, min(whole, _LARGEST_INTEGER))

    return matrix.astype(np.int64), -rounded_down(-rule.lower), rounded_down(rule.upper)
