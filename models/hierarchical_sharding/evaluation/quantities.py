"""The quantities of a sharding that `constraints` can limit: its memory and its shard counts."""

import math
from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.base.quantities import MEMORY
from planner.models.constraints.compilation import rules_of
from planner.models.constraints.rule import Rule
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import STATES, MixedPlan, ShardingPlan
from planner.models.hierarchical_sharding.view import View


def _memory_cells(_: HierarchicalSharding) -> Cells:
    return Cells(columns={}, entry=np.arange(1), dimension=MEMORY)


def _memory(
    instance: HierarchicalSharding, plan: ShardingPlan, evaluation: Evaluation
) -> FloatArray | None:
    memory = evaluation.metrics.get("memory")
    return None if memory is None else np.array([memory])


def _state_cells(_: HierarchicalSharding) -> Cells:
    states = np.arange(len(STATES))
    return Cells(columns={"state": Column(STATES, states)}, entry=states)


def _shards(instance: HierarchicalSharding, plan: ShardingPlan, _: Evaluation) -> FloatArray | None:
    """Return the shards of each state, if all layers agree on them."""
    if isinstance(plan, MixedPlan):
        shardings = [share.sharding for share in plan.shares]
    else:
        shardings = [plan.sharding]

    counts = {tuple(math.prod(getattr(each, state)) for state in STATES) for each in shardings}
    return np.array(counts.pop(), dtype=float) if len(counts) == 1 else None


def _refuses(instance: HierarchicalSharding, _: bool) -> tuple[str, str] | None:
    if not instance.view.mixed:
        return None
    fix = "Set `policy.mixed: false`, or cap the memory with `limits.memory`."
    return "per-layer shardings take no constraints", fix


PEAK_MEMORY = PlanQuantity(
    name="memory",
    meaning="The peak memory of a device, as a size such as `48 GiB`.",
    columns={},
    cells=_memory_cells,
    values=_memory,
    only_upper_limits=True,
    refuses=_refuses,
)
SHARDS = PlanQuantity(
    name="shards",
    meaning="The number of shards of a state, over all levels.",
    columns={"state": "`parameters`, `secondary` (their hpZ copy), `gradients` or `optimizer`"},
    cells=_state_cells,
    values=_shards,
    is_integer=True,
    refuses=_refuses,
)
QUANTITIES = (PEAK_MEMORY, SHARDS)


def within_memory_rules(view: View, rules: Sequence[Rule]) -> View:
    """Return the view with the lowest of its own memory limit and those of the rules."""
    limits = [rule.upper for rule in rules if rule.quantity is PEAK_MEMORY]
    if not limits:
        return view
    return replace(view, memory=min(*limits, math.inf if view.memory is None else view.memory))


def ruled_view(instance: HierarchicalSharding) -> View:
    """Return the view in which a plan fits only if it meets all the instance's rules on memory."""
    return within_memory_rules(instance.view, rules_of(instance, QUANTITIES))
