"""Complete enumeration of a small instance with the evaluator's formulas, to test the solvers.

All plans form an array with one axis per decision. The cost of an operator or tensor depends on
only a few decisions, so it is evaluated for those and broadcast along the other axes.
"""

import itertools
import math
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding.graph import Node, Tensor
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.view import View

MAX_PLANS = 2_000_000
MAX_DECISIONS = 30
"""Each decision is an axis, and older versions of numpy allow only 32 axes."""


class _Decision(NamedTuple):
    """The sharding of an operator, of a parameter, or of a parameter's optimizer state."""

    owner: Node | Tensor
    is_state: bool


def optimum(instance: OperatorSharding) -> float | None:
    """Return the minimum step time; `None` if no plan fits or there are too many to try."""
    plans = None if instance.pipeline else every_plan(instance.view)
    if plans is None:
        return None
    seconds, memory = plans
    best = float(seconds[memory <= instance.view.capacity].min(initial=np.inf))
    return best if math.isfinite(best) else None


def every_plan(view: View) -> tuple[FloatArray, FloatArray] | None:
    """Return the seconds and peak bytes of all plans that can run; `None` if there are too many."""
    decisions = [_Decision(node, is_state=False) for node in view.nodes]
    for parameter in view.parameters:
        decisions.append(_Decision(parameter, is_state=False))
        if view.training:
            decisions.append(_Decision(parameter, is_state=True))

    domains = {
        decision: view.domain(decision.owner, is_state=decision.is_state) for decision in decisions
    }
    plan_shape = [len(domain) for domain in domains.values()]
    if math.prod(plan_shape) > MAX_PLANS or len(decisions) > MAX_DECISIONS:
        return None
    sharding = Sharding(view)

    def operator_cost(node: Node) -> tuple[float, float]:
        work = sharding.work(node)
        return work.compute + work.inside, work.working

    def tensor_cost(tensor: Tensor) -> tuple[float, float]:
        moves = sharding.moves([tensor])
        seconds = sum(math.inf if move.path is None else move.exposed for move in moves)
        return seconds, sum(sharding.resident(tensor))

    def tabulate(
        cost: Callable[[Any], tuple[float, float]], subject: Node | Tensor, neighbours: list[Node]
    ) -> FloatArray:
        """Return the subject's seconds and bytes over its own and its neighbours' decisions."""
        varied = [decision for decision in decisions if decision.owner in (subject, *neighbours)]
        costs = []
        for layouts in itertools.product(*(domains[decision] for decision in varied)):
            for decision, layout in zip(varied, layouts, strict=True):
                sharding.choose(decision.owner, layout, is_state=decision.is_state)
            costs.append(cost(subject))
        shape = [len(domains[decision]) if decision in varied else 1 for decision in decisions]
        return np.array(costs).T.reshape(2, *shape)

    # Memory is the largest working set of an operator, plus the resident bytes of all tensors.
    seconds = np.zeros(plan_shape)
    memory = np.zeros(plan_shape)
    for node in view.nodes:
        operator_seconds, working = tabulate(operator_cost, node, [])
        seconds += operator_seconds
        np.maximum(memory, working, out=memory)
    for tensor in view.tensors.values():
        adjacent = [node for node in view.nodes if tensor in (node.output, *node.operands)]
        resharding_seconds, resident = tabulate(tensor_cost, tensor, adjacent)
        seconds += resharding_seconds
        memory += resident

    can_run = np.isfinite(seconds)
    return seconds[can_run], memory[can_run]
