"""The headline: the sharding by its usual name, against the best of the usual ones."""

import math
from functools import partial

from planner.models.base.readable import counted
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import Sharding, ShardingPlan, UniformPlan
from planner.solvers.headline import Baseline, Headline, Outcome, joined
from planner.solvers.hierarchical_sharding.named import fitting_plan, plan_of, sharding_of

_NAMES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "ZeRO-3 (FSDP)",
    "shard_grad_op": "FSDP without resharding after forward (SHARD_GRAD_OP)",
    "hpz": "ZeRO-3 with a secondary parameter shard (ZeRO++ hpZ)",
    "mics": "hybrid sharding (HSDP, MiCS)",
}
_BASELINES = {
    "ddp": "DDP",
    "zero1": "ZeRO-1",
    "zero2": "ZeRO-2",
    "zero3": "plain ZeRO-3",
    "mics": "HSDP",
}


def headline(instance: HierarchicalSharding, plan: ShardingPlan, outcome: Outcome) -> Headline:
    """Return the sharding and its predicted time."""
    view = instance.view
    has_gpus = any("gpu" in level.lower() for level in outcome.metrics["levels"])
    gpus = counted(outcome.metrics["devices"], "GPU" if has_gpus else "device")
    if isinstance(plan, UniformPlan):
        shardings = {plan.sharding}
    else:
        shardings = {share.sharding for share in plan.shares}
    if len(shardings) > 1:
        decision = f"Mix {len(shardings)} shardings across the layers on {gpus}"
    else:
        (sharding,) = shardings
        name = _name(sharding, view.layers[0].fanout)
        decision = f"Use {_NAMES[name]} on {gpus}" if name else f"On {gpus}, {_ways(sharding)}"
        if (bits := min(sharding.bits.model_dump().values())) < 16:
            decision += f", with collectives quantised down to {bits} bits"
    return Headline(
        decision=decision,
        outcome="predicted {} per step"
        if view.is_step
        else "predicted {} of communication per step",
        baselines=[
            Baseline(name=words, method=method, plan=partial(fitting_plan, instance, method))
            for method, words in _BASELINES.items()
            if shardings != {plan_of(view, method).sharding}
        ],
        failures={"memory-over-limit": "does not fit in memory"},
    )


def _name(sharding: Sharding, fanout: tuple[int, ...]) -> str | None:
    """Return the baseline that shards alike, whatever the precision of its collectives."""
    for name in _NAMES:
        if sharding_of(name, fanout).model_copy(update={"bits": sharding.bits}) == sharding:
            return name
    return None


def _ways(sharding: Sharding) -> str:
    """Return into how many shards each state is split."""
    states = {
        "parameters": sharding.parameters,
        "gradients": sharding.gradients,
        "optimizer states": sharding.optimizer,
    }
    by_ways: dict[int, list[str]] = {}
    for state, shards in states.items():
        by_ways.setdefault(math.prod(shards), []).append(state)
    split = [f"{joined(names)} {ways:,}-way" for ways, names in by_ways.items() if ways > 1]
    words = f"shard {', '.join(split)}" if split else "replicate all state"
    if sharding.secondary != sharding.parameters:
        words += f", with a {math.prod(sharding.secondary):,}-way secondary parameter shard (hpZ)"
    return words + ", keeping gathered parameters" * sharding.keep
