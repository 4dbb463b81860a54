"""Plan schema: the sharding degree of each training state at each level, uniform or per layer.

The states are the parameters, their optional secondary copy for the backward pass (hpZ of ZeRO++),
the gradients and the optimizer state. The levels are those of the cluster, such as GPU, node and
rack.

`Precisions` names the collectives of a step. Each micro-batch all-gathers the parameters for its
`forward` and `backward` pass, and reduce-scatters its `gradients`. Once per step, `sync` reduces
the gradients between replicas, and `update` all-gathers the updated parameters.
"""

from collections import Counter
from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.artefacts import Plan
from planner.models.base.record import Count, Index, Name, Record

STATES = ("parameters", "secondary", "gradients", "optimizer")
"""The parts of the model state; `secondary` is a second copy of the parameters, as in ZeRO++."""

Shards = Annotated[tuple[Count, ...], Field(max_length=12)]
"""Per level, innermost first, into how many shards a state is split; 1 replicates it there."""


class Precisions(Record):
    """Bits per value that each collective sends."""

    forward: Literal[16, 8, 4] = 16
    backward: Literal[16, 8, 4] = 16
    gradients: Literal[16, 8, 4] = 16
    sync: Literal[16, 8, 4] = 16
    update: Literal[16, 8, 4] = 16


class Sharding(Record):
    """The sharding of some layers.

    Each state has one number of shards per level, innermost first. With the number s, every s
    consecutive children of the level (such as GPUs of a node) divide the state among them, and the
    other such groups hold replicas.
    """

    parameters: Shards
    secondary: Shards
    """Secondary copy for the backward pass (hpZ); equal to `parameters` if there is none."""
    gradients: Shards
    optimizer: Shards
    keep: bool = False
    """Whether gathered parameters are kept from the forward to the backward pass."""
    bits: Precisions = Precisions()


class UniformPlan(Plan):
    """One sharding for the whole model."""

    kind: Literal["uniform"] = "uniform"
    sharding: Sharding
    schedule: Index = 0
    """Index of the chosen schedule."""


class Share(Record):
    """Some layers of a class and their sharding."""

    layer: Name
    count: Count
    sharding: Sharding


class MixedPlan(Plan):
    """A sharding for each group of layers."""

    kind: Literal["mixed"] = "mixed"
    shares: tuple[Share, ...]
    schedule: Index = 0


ShardingPlan = UniformPlan | MixedPlan
PLANS = (UniformPlan, MixedPlan)


_COMPARED_FIELDS = ("parameters", "secondary", "gradients", "optimizer", "keep", "bits")


def changes(old: ShardingPlan, new: ShardingPlan) -> int | None:
    """Return the number of decisions that differ, or `None` for plans of different kinds.

    The decisions are the schedule and either each field of a uniform plan's sharding, or the
    sharding of each layer of a mixed plan.
    """
    if isinstance(old, MixedPlan) and isinstance(new, MixedPlan):
        # Subtracting counters keeps only positive counts, so a resharded layer counts once.
        resharded_layers = _layer_counts(new) - _layer_counts(old)
        count = sum(resharded_layers.values())
    elif isinstance(old, UniformPlan) and isinstance(new, UniformPlan):
        count = 0
        for name in _COMPARED_FIELDS:
            if getattr(old.sharding, name) != getattr(new.sharding, name):
                count += 1
    else:
        return None

    if old.schedule != new.schedule:
        count += 1
    return count


def _layer_counts(plan: MixedPlan) -> Counter[object]:
    """Return how many layers of each class have each sharding."""
    counts: Counter[object] = Counter()
    for share in plan.shares:
        counts[share.layer, share.sharding] += share.count
    return counts
