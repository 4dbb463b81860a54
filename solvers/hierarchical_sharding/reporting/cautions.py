"""Pre-launch checks of a plan: misaligned quantised shards, and useless secondary copies (hpZ).

The cluster is a hierarchy of levels, such as GPUs in a node and nodes in a rack. A layer's `fanout`
lists the children of each level. A sharding has one such vector each for `parameters`, `secondary`,
`gradients` and `optimizer`: the shards at each level, whose product is their total number.

A secondary copy is a second, more local sharding of the parameters for the backward pass. A plan
has none if `secondary` equals `parameters`. A `Share` is some layers of one class with their
sharding. `CAUTIONS` documents the codes, each with its meaning and an example.
"""

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from planner.models.hierarchical_sharding.evaluate import evaluate, shares_of
from planner.models.hierarchical_sharding.frameworks.rules import sent_bits
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan, Share, UniformPlan
from planner.models.hierarchical_sharding.view import TIE_RTOL, Layers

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
    """Yield a caution for each quantised collective whose shard length is not aligned."""
    sharding = share.sharding
    # For each collective, this is the vector of its shorter shards, which must be aligned. They are
    # the input of an all-gather, or the output of a reduction.
    degrees = {
        "forward": sharding.parameters,
        "backward": sharding.secondary,
        "gradients": sharding.gradients,
        "sync": sharding.optimizer,
        "update": sharding.optimizer,
    }

    # `sent_bits` gives the bits per value of each collective that runs; 16 means unquantised.
    for name, bits in sent_bits(layer.fanout, sharding).items():
        shards = int(np.prod(degrees[name]))
        is_aligned = (layer.parameters / shards) % ALIGNMENT == 0
        if bits == 16 or is_aligned:
            continue
        yield Caution(
            "quantised-length",
            f"{name} sends {bits} bits, but the {layer.parameters:.15g} parameters of a "
            f"`{layer.name}` layer do not split into {shards} shards with a multiple of "
            f"{ALIGNMENT} values each",
        )


def _copy_on_one_level(layer: Layers, share: Share) -> Iterator[Caution]:
    """Yield a caution if there is a secondary copy although all devices are on one level."""
    has_copy = share.sharding.secondary != share.sharding.parameters
    levels_in_use = [children for children in layer.fanout if children > 1]
    if has_copy and len(levels_in_use) == 1:
        yield Caution(
            "copy-one-level",
            f"`{layer.name}` has a secondary parameter copy, but all devices are on one level",
        )


def _dominated_copy(instance: HierarchicalSharding, plan: ShardingPlan) -> Iterator[Caution]:
    """Compare with the plan that has only one parameter copy, sharded like the secondary."""
    # This applies only to a plan with one sharding for the whole model, and with a secondary copy.
    if not isinstance(plan, UniformPlan) or plan.sharding.secondary == plan.sharding.parameters:
        return

    single_copy = plan.sharding.model_copy(update={"parameters": plan.sharding.secondary})
    alternative = evaluate(instance, plan.model_copy(update={"sharding": single_copy}))

    # The two objectives are the step time and the memory.
    time, memory = (objective.value for objective in evaluate(instance, plan).objectives)
    new_time, new_memory = (objective.value for objective in alternative.objectives)
    if time is None or memory is None or new_time is None or new_memory is None:
        return

    if new_time <= time * (1 + TIE_RTOL) and new_memory <= memory * (1 + TIE_RTOL):
        vector = ", ".join(str(entry) for entry in plan.sharding.secondary)
        yield Caution(
            "copy-dominated",
            f"with a single parameter copy sharded by ({vector}), the step takes {new_time:.6g} s "
            f"instead of {time:.6g} s and {new_memory / 2**30:.6g} GiB instead of "
            f"{memory / 2**30:.6g} GiB",
        )
