"""The headline: the strategy of each mesh dimension, against data parallelism and FSDP."""

import math
from collections import Counter

from planner.models.base.readable import counted
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.strategy import (
    DATA_PARALLEL,
    FSDP,
    TENSOR_PARALLEL,
    ZERO,
    batch_letters,
    strategy,
)
from planner.solvers.headline import Baseline, Headline, Outcome, joined

MOST_OPERATORS = 1_500
MOST_DIMENSIONS = 2
"""Sizes up to which the cost tables that the baselines need are made."""
NOTABLE_SHARE = 0.1
"""Share of the parameters from which a strategy is named."""

_NAMES = {
    DATA_PARALLEL: "DP",
    ZERO: "ZeRO DP",
    TENSOR_PARALLEL: "TP",
    "expert parallel": "expert parallelism",
    "sequence parallel": "sequence parallelism",
    "replicated": "replication",
}


def headline(
    instance: OperatorSharding, plan: SignaturePlan | StagePlan, outcome: Outcome
) -> Headline:
    """Return the strategy and its predicted time."""
    if isinstance(plan, StagePlan):
        stages = counted(len(plan.layers), "pipeline stage")
        parts = counted(outcome.metrics["graph_parts"], "graph partition")
        return Headline(
            decision=f"Train with {stages} and {parts}", outcome="predicted {} per epoch"
        )
    view = instance.view
    sharding, _ = read_plan(view, plan)
    mesh = {at: dimension for at, dimension in enumerate(view.mesh) if dimension.size > 1}
    dimensions: dict[str, list[str]] = {}
    for at, dimension in mesh.items():
        dimensions.setdefault(_prevailing(sharding, at), []).append(f"`{dimension.name}`")
    sizes = [dimension.size for dimension in mesh.values()]
    if len(dimensions) > 1:
        uses = [f"{words} along {joined(names)}" for words, names in dimensions.items()]
        decision = f"On the {' x '.join(map(str, sizes))} mesh, use {joined(uses)}"
    elif dimensions:
        decision = f"Use {next(iter(dimensions))} on {math.prod(sizes):,} devices"
    else:
        decision = "Run on one device"
    # The baselines keep pins, so with any they are not pure.
    kind = "{} with the same pins" if view.pins else "pure {}"
    baselines = []
    if set(dimensions) - {_NAMES[DATA_PARALLEL], _NAMES[ZERO]}:
        baselines.append(Baseline(name=kind.format("data parallelism"), method="data_parallel"))
    if set(dimensions) != {FSDP}:
        baselines.append(Baseline(name=kind.format("FSDP"), method="fully_sharded"))
    is_small = len(view.nodes) <= MOST_OPERATORS and len(view.sizes) <= MOST_DIMENSIONS
    return Headline(
        decision=decision,
        outcome="predicted {} per step",
        is_too_large=bool(dimensions and baselines) and not is_small,
        baselines=baselines if dimensions and is_small else [],
        failures={"memory-over-limit": "does not fit in memory"},
    )


def _prevailing(sharding: Sharding, dimension: int) -> str:
    """Return the strategies of most parameters along a mesh dimension, the most used first."""
    view = sharding.view
    sizes: Counter[str] = Counter()
    for node, batch in batch_letters(view).items():
        words = strategy(sharding, node, batch, dimension)
        words = words.removesuffix(" (column)").removesuffix(" (row)")
        weights = sum(each.size for each in node.operands if each.role == "parameter")
        sizes[_NAMES.get(words, words)] += round(weights if view.parameters else node.output.size)
    ranked = sizes.most_common()
    notable = [words for words, size in ranked if size >= NOTABLE_SHARE * sizes.total()]
    if len(notable) > 1:
        return " + ".join(notable)
    words, size = ranked[0]
    return words if size >= 0.99 * sizes.total() else f"mostly {words}"
