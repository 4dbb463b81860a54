"""Adds the user's `constraints` on some layers to their load ILP."""

import math
from collections.abc import Sequence

from planner.models.constraints.rule import Rule
from planner.models.expert_placement.proofs.rule_conflicts import BUILT_IN, layer_rows
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.formulation.load_ilp import Copies
from planner.solvers.expert_placement.formulation.scaled_program import ScaledProgram


def has_integer_factors(rules: Sequence[Rule]) -> bool:
    """Return whether CP-SAT can take the rows as they are."""
    numbers = [number for rule in rules for number in (rule.lower, rule.upper, *rule.matrix.data)]
    return all(math.isinf(number) or float(number).is_integer() for number in numbers)


def add_rule_rows(
    program: ScaledProgram,
    view: View,
    rules: Sequence[Rule],
    layers: Sequence[int],
    copies: Sequence[Copies],
) -> None:
    """Add the rows of `rules` to the program of `layers`, whose variables n are `copies`."""
    if not rules:
        return

    for layer, layer_copies in zip(layers, copies, strict=True):
        columns = [variable for gpu_copies in layer_copies for variable in gpu_copies]
        rows = layer_rows(view, rules, layer)
        for row in (rows.owner != BUILT_IN).nonzero()[0]:
            terms = slice(*rows.matrix.indptr[row : row + 2])
            variables = [columns[column] for column in rows.matrix.indices[terms]]
            if not variables:  # The repair of the layer has shown that such a row holds.
                continue

            total = program.dot(program.coefficients(rows.matrix.data[terms]), variables)
            if math.isfinite(rows.lower[row]):
                program.add("rule", total >= program.coefficients(rows.lower[[row]])[0])
            if math.isfinite(rows.upper[row]):
                program.add("rule", total <= program.coefficients(rows.upper[[row]])[0])
