"""The first sentence of an answer: the strategy of each mesh dimension, and its baselines.

The devices form a *mesh*, and a `SignaturePlan` shards each operator along each of its dimensions.
A *strategy* is the common name of such a sharding, such as DP or TP. A `StagePlan` instead divides
the layers into pipeline stages. The plan is compared with *baselines*, which the caller computes
with the methods that they name.
"""

import math
from collections import Counter

from planner.models.base.readable import counted
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.frameworks import MEGATRON
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.step import Sharding
from planner.models.operator_sharding.strategy import (
    COLUMN_PARALLEL,
    DATA_PARALLEL,
    FSDP,
    ROW_PARALLEL,
    TENSOR_PARALLEL,
    ZERO,
    batch_letters,
    strategy,
)
from planner.solvers.headline import Baseline, Headline, Outcome, joined

# Baselines need the cost tables, which are built for a headline only up to these sizes.
MAX_OPERATORS = 1_500
MAX_DIMENSIONS = 2

NOTABLE_SHARE = 0.1
"""A strategy is named if it applies to at least this share of the parameters."""
UNIFORM_SHARE = 0.99
"""Below this share, a single named strategy is qualified by "mostly"."""

_NAMES = {
    DATA_PARALLEL: "DP",
    ZERO: "ZeRO DP",
    TENSOR_PARALLEL: "TP",
    COLUMN_PARALLEL: "TP",
    ROW_PARALLEL: "TP",
    "expert parallel": "expert parallelism",
    "sequence parallel": "sequence parallelism",
    "replicated": "replication",
}


def headline(
    instance: OperatorSharding, plan: SignaturePlan | StagePlan, outcome: Outcome
) -> Headline:
    """Return the strategy and its predicted time.

    The argument `outcome` holds the plan's metrics. The headline's field of that name is unrelated:
    it is a template, whose `{}` stands for the time.
    """
    if isinstance(plan, StagePlan):
        stages = counted(len(plan.layers), "pipeline stage")
        parts = counted(outcome.metrics["graph_parts"], "graph partition")
        return Headline(
            decision=f"Train with {stages} and {parts}", outcome="predicted {} per epoch"
        )

    view = instance.view
    sharding, _ = read_plan(view, plan)
    dimensions_by_strategy: dict[str, list[str]] = {}
    sizes = []
    for index, dimension in enumerate(view.mesh):
        if dimension.size > 1:
            words = _prevailing_strategy(sharding, index)
            dimensions_by_strategy.setdefault(words, []).append(f"`{dimension.name}`")
            sizes.append(dimension.size)

    baselines = _baselines(instance, set(dimensions_by_strategy))
    is_small = len(view.nodes) <= MAX_OPERATORS and len(view.mesh) <= MAX_DIMENSIONS
    return Headline(
        decision=_decision(dimensions_by_strategy, sizes),
        outcome="predicted {} per step",
        is_too_large=bool(baselines) and not is_small,
        baselines=baselines if is_small else [],
        # The words for an infeasible baseline, by the code of its violation.
        failures={"memory-over-limit": "does not fit in memory"},
    )


def _decision(dimensions_by_strategy: dict[str, list[str]], sizes: list[int]) -> str:
    if not dimensions_by_strategy:
        return "Run on one device"
    if len(dimensions_by_strategy) == 1:
        (words,) = dimensions_by_strategy
        return f"Use {words} on {math.prod(sizes):,} devices"
    uses = [f"{words} along {joined(names)}" for words, names in dimensions_by_strategy.items()]
    return f"On the {' x '.join(map(str, sizes))} mesh, use {joined(uses)}"


def _baselines(instance: OperatorSharding, strategies: set[str]) -> list[Baseline]:
    """Return data parallelism and FSDP, except for the one that the plan itself uses throughout."""
    if not strategies:
        return []  # There is only one device.

    # The baselines must keep the shardings that the user fixes (pins), and the layout of
    # Megatron-LM if the policy names that framework. They are then no longer pure.
    template = "pure {}"
    if instance.view.pins:
        template = "{} with the same pins"
    elif any(name in MEGATRON for name in instance.policy.frameworks):
        template = "{} under the same policy"

    baselines = []
    if not strategies <= {_NAMES[DATA_PARALLEL], _NAMES[ZERO]}:
        baselines.append(Baseline(name=template.format("data parallelism"), method="data_parallel"))
    if strategies != {FSDP}:
        baselines.append(Baseline(name=template.format("FSDP"), method="fully_sharded"))
    return baselines


def _prevailing_strategy(sharding: Sharding, dimension: int) -> str:
    """Name the strategies of most parameters along a mesh dimension, the most used first."""
    view = sharding.view
    bytes_by_strategy: Counter[str] = Counter()
    # A node is an operator. Its axes have letters, as in einsum, and one of them is the batch.
    for node, batch_letter in batch_letters(view).items():
        words = strategy(sharding, node, batch_letter, dimension)

        # In a graph without parameters, operators are weighted by their outputs instead.
        size = node.output.size
        if view.parameters:
            size = sum(parameter.size for parameter in node.parameters)
        bytes_by_strategy[_NAMES.get(words, words)] += round(size)

    total = bytes_by_strategy.total()
    ranked = bytes_by_strategy.most_common()
    notable = [name for name, name_bytes in ranked if name_bytes >= NOTABLE_SHARE * total]
    if len(notable) > 1:
        return " + ".join(notable)
    leader, leader_bytes = ranked[0]
    return leader if leader_bytes >= UNIFORM_SHARE * total else f"mostly {leader}"
