"""Enumeration of the uniform plans that meet an instance's `constraints`.

A rule on `shards` removes chains before they are priced, and one on `memory` lowers the limit.
"""

from collections.abc import Iterator, Sequence
from functools import partial

import numpy as np

from planner.models.base.errors import StoppedError
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import Rule
from planner.models.hierarchical_sharding.costs.families import candidate_batches
from planner.models.hierarchical_sharding.costs.uniform import PlanSpace
from planner.models.hierarchical_sharding.evaluation.quantities import (
    QUANTITIES,
    SHARDS,
    within_memory_rules,
)
from planner.models.hierarchical_sharding.hierarchy.divisors import PlanBatch, vectors_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import UniformPlan
from planner.models.hierarchical_sharding.view import View
from planner.solvers.conflict import Conflict, conflict_reason
from planner.solvers.contract import Answer, Run

_SOLVER = "the enumeration"
"""The source of the bound, which has no certificate."""


def solve(instance: HierarchicalSharding, run: Run) -> Answer:
    """Return the fastest plan within the rules, or the rules in conflict; ties go to memory."""
    rules = rules_of(instance, QUANTITIES)
    try:
        best = _fastest(instance.view, rules, run)
    except StoppedError:
        return Answer(stopped_by=run.stopping())

    if best is None:
        reason = conflict_reason(_conflict(instance.view, rules, run), field="constraints")
        return Answer(infeasible=True, solver=_SOLVER, reasons=(reason,))
    plan, time = best
    return Answer(plan=plan, objective=time, solver_bound=time, solver=_SOLVER)


def _fastest(view: View, rules: Sequence[Rule], run: Run) -> tuple[UniformPlan, float] | None:
    """Return the best plan with its time, if there is one; raises `StoppedError`."""
    view = within_memory_rules(view, rules)
    space = PlanSpace(view, batches=partial(_chains_within, view, rules))
    front = space.front(stop=lambda: run.stopping() is not None)
    if front is None:
        raise StoppedError

    fitting = front.fitting(view.memory)
    if not len(fitting):
        return None
    return space.plans(fitting)[-1], float(fitting.time[-1])


def _chains_within(view: View, rules: Sequence[Rule]) -> Iterator[PlanBatch]:
    """Yield the candidate chains whose shard counts meet the rules."""
    shards_of_vector = vectors_of(view.layers[0].fanout).product
    for chains in candidate_batches(view):
        shards = shards_of_vector[np.column_stack(chains.states)].astype(float)
        is_met = np.ones(len(chains), dtype=bool)
        for rule in rules:
            if rule.quantity is SHARDS:
                is_met &= rule.is_met(shards)
        if is_met.any():
            yield chains.take(np.flatnonzero(is_met))


def _conflict(view: View, rules: Sequence[Rule], run: Run) -> Conflict:
    """Return a minimal set of rules that no plan meets, by a deletion filter."""
    needed = list(rules)
    stopped_by = None
    try:
        for rule in rules:
            others = [other for other in needed if other is not rule]
            if others and _fastest(view, others, run) is None:
                needed = others
    except StoppedError:
        stopped_by = run.stopping()
    return Conflict(tuple(rule.name for rule in needed), stopped_by is None, stopped_by)
