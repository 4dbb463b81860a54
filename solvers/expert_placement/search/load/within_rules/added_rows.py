"""Fits a large placement to the rows of `Formulation.add`, if `constraints` could state them."""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
from scipy.sparse import csr_array

from planner.models.constraints.fields import Constraint
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.evaluation.quantities import COPIES
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.solvers.contract import Run
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.expert_placement.formulation.copies import LazyCopies
from planner.solvers.expert_placement.formulation.fewest_moves import FewestMoves
from planner.solvers.expert_placement.search.load.within_rules.fitting import Fitter
from planner.solvers.expert_placement.search.load.within_rules.repair import UnrepairedLayerError
from planner.solvers.libraries.interface import Solve

_MAX_RULES = 16
"""Each rule may cost the descent a table of all entries."""


class _Row(NamedTuple):
    """lower <= the weighted sum of some entries of `copies` <= upper."""

    factors: Mapping[int, float]
    lower: float
    upper: float


def solve_partial(
    instance: ExpertPlacement, moves: FewestMoves, engine: Solve, model: Any, run: Run
) -> Outcome:
    """Solve a model without loads: by the search for `constraints`, or else by `moves`."""
    rules = _as_rules(instance, model, moves.copies) if run.backend is None else None
    if not rules:
        return moves.solve(engine, model, run)

    fitter = Fitter(instance, rules, is_unfinished=False)
    try:
        start = fitter.repaired(instance.view, moves.plan, run)
    except UnrepairedLayerError as error:
        return replace(error.outcome, bound=None)

    # The swaps that follow gain more than restarts of the descent would.
    brief_run = run.part()
    brief_run.budget = replace(brief_run.budget, is_default_effort=True)
    plan = fitter.improved(instance.view, moves.plan, start, brief_run).plan
    if not isinstance(plan, Placement):  # It has exceeded a limit on moves.
        return moves.solve(engine, model, run)

    found = Outcome(
        status=Status.FEASIBLE, backend="highs", version="", stopped_by=brief_run.ended_by
    )
    return moves.balanced(model, plan.by_gpu(instance.view), found, run)


def _as_rules(instance: ExpertPlacement, model: Any, copies: LazyCopies) -> list[Rule] | None:
    """Return the rows of a PuLP model as rules; `None` if the search cannot take them."""
    ids = {variable.id for variable in copies.created.values()}
    has_own_variables = any(each.id not in ids for row in model.constraints() for each in row)
    if model.objective is not None or has_own_variables or COPIES.refuses(instance, False):
        return None

    groups = _disjoint_groups(_binding_rows(instance, model, copies))
    if len(groups) > _MAX_RULES:
        return None

    cells = COPIES.cells(instance)
    rules = []
    for rows in groups:
        entries = [entry for row in rows for entry in row.factors]
        factors = [factor for row in rows for factor in row.factors.values()]
        starts = np.cumsum([0, *(len(row.factors) for row in rows)])
        rule = Rule(
            constraint=Constraint(name="added", sum=COPIES.name, at_most=0),
            quantity=COPIES,
            cells=cells,
            matrix=csr_array((factors, entries, starts), shape=(len(rows), len(cells.entry))),
            groups=np.zeros((len(rows), 0), dtype=np.int64),
            lower=rows[0].lower,
            upper=rows[0].upper,
            has_empty_term=False,
        )
        rules.append(rule)
    return None if any(map(COPIES.refuses_rule, rules)) else rules


def _binding_rows(instance: ExpertPlacement, model: Any, copies: LazyCopies) -> Iterator[_Row]:
    """Yield the rows and the variables' bounds, unless every placement meets them."""
    view = instance.view
    entry_of = {}
    for (layer, gpu, expert), variable in copies.created.items():
        entry = entry_of[variable.id] = (layer * view.gpus + gpu) * view.experts + expert
        lower = variable.lowBound or 0
        upper = copies.most if variable.upBound is None else variable.upBound
        if lower > 0 or upper < copies.most:
            yield _Row({entry: 1.0}, lower, upper)

    for row in model.constraints():
        factors = {entry_of[variable.id]: factor for variable, factor in row.items() if factor}
        # PuLP's sense is -1 for `<=`, 1 for `>=`, and 0 for an equation.
        lower = -row.constant if row.sense >= 0 else -math.inf
        upper = -row.constant if row.sense <= 0 else math.inf

        least = copies.most * sum(min(factor, 0) for factor in factors.values())
        most = copies.most * sum(max(factor, 0) for factor in factors.values())
        if least < lower or most > upper:
            yield _Row(factors, lower, upper)


def _disjoint_groups(rows: Iterator[_Row]) -> list[list[_Row]]:
    """Group rows by first fit, such that those of a group have equal limits and no common entry."""
    by_limits: dict[tuple[float, float], list[tuple[list[_Row], set[int]]]] = defaultdict(list)
    for row in rows:
        groups = by_limits[row.lower, row.upper]
        group = next((each for each in groups if each[1].isdisjoint(row.factors)), None)
        if group is None:
            group = [], set()
            groups.append(group)

        members, entries = group
        members.append(row)
        entries.update(row.factors)
    return [members for groups in by_limits.values() for members, _ in groups]
