"""Pre-launch checks of a plan: misaligned quantised shards, and useless secondary copies (hpZ)."""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.hierarchical_sharding.evaluate import evaluate, shares_of
from planner.models.hierarchical_sharding.frameworks.rules import active_collectives
from planner.models.hierarchical_sharding.hierarchy.divisors import as_batch, vectors_of
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan, Share, UniformPlan
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE, Layers

CAUTIONS = {
    "quantised-length": (
        "The shard length of a quantised collective is not a multiple of 8, which the kernels "
        "need.",
        "2^20 parameters on 24 devices",
    ),
    "copy-one-level": (
        "The plan has a secondary parameter copy although the cluster has only one level.",
        "hpZ on one node",
    ),
    "copy-dominated": (
        "A plan without the secondary copy is as fast and needs less memory.",
        "hpZ compared with weights sharded in the node",
    ),
}

ALIGNMENT = 8
"""The length of a quantised shard must be a multiple of this (DeepSpeed issue 4386)."""


@dataclass(frozen=True, slots=True)
class Caution:
    """A finding, with a code of `CAUTIONS`."""

    code: str
    message: str


def cautions(instance: HierarchicalSharding, plan: ShardingPlan) -> tuple[Caution, ...]:
    """Return the findings for a well-formed plan."""
    layers = {layer.name: layer for layer in instance.view.layers}
    per_share: list[Caution] = []
    for share in shares_of(instance.view, plan):
        per_share += _misaligned_shards(layers[share.layer], share)
        per_share += _copy_on_one_level(layers[share.layer], share)
    return (*per_share, *_dominated_copy(instance, plan))


def _misaligned_shards(layer: Layers, share: Share) -> Iterator[Caution]:
    s = share.sharding
    active = active_collectives(
        vectors_of(layer.fanout), as_batch(vectors_of(layer.fanout), s), s.keep
    )
    degrees = {
        "forward": s.parameters,
        "backward": s.secondary,
        "gradients": s.gradients,
        "sync": s.optimizer,
        "update": s.optimizer,
    }
    for name in COLLECTIVES:
        bits, shards = int(getattr(s.bits, name)), int(np.prod(degrees[name]))
        if bits == 16 or not active[name][0] or (layer.parameters / shards) % ALIGNMENT == 0:
            continue
        yield Caution(
            "quantised-length",
            f"{name} sends {bits} bits, but the {layer.parameters:.15g} parameters of a "
            f"`{layer.name}` layer do not split into {shards} shards with a multiple of "
            f"{ALIGNMENT} values each; pad the layer, or send 16 bits",
        )


def _copy_on_one_level(layer: Layers, share: Share) -> Iterator[Caution]:
    s = share.sharding
    if s.secondary != s.parameters and sum(children > 1 for children in layer.fanout) == 1:
        yield Caution(
            "copy-one-level",
            f"`{layer.name}` has a secondary parameter copy, but all devices are on one level: "
            "shard the primary copy like the secondary one instead",
        )


def _dominated_copy(instance: HierarchicalSharding, plan: ShardingPlan) -> Iterator[Caution]:
    """Compare with the plan that has only one parameter copy, sharded like the secondary."""
    if not isinstance(plan, UniformPlan) or plan.sharding.secondary == plan.sharding.parameters:
        return
    narrow = plan.sharding.model_copy(update={"parameters": plan.sharding.secondary})
    other = evaluate(instance, plan.model_copy(update={"sharding": narrow}))
    (time, memory), (new_time, new_memory) = (
        [objective.value for objective in evaluation.objectives]
        for evaluation in (evaluate(instance, plan), other)
    )
    if time is None or memory is None or new_time is None or new_memory is None:
        return
    if new_time <= time * (1 + TIE) and new_memory <= memory * (1 + TIE):
        vector = ", ".join(str(entry) for entry in plan.sharding.secondary)
        yield Caution(
            "copy-dominated",
            f"with a single parameter copy sharded by ({vector}), the step takes {new_time:.6g} s "
            f"instead of {time:.6g} s and {new_memory / 2**30:.6g} GiB instead of "
            f"{memory / 2**30:.6g} GiB",
        )
