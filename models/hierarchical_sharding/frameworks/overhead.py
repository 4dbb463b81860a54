"""Memory that a framework allocates beyond a plan's state, counted under `policy.as_exported`.

This module applies the models of `peak_memory` to one evaluated plan, or to a batch of enumerated
plans. The reserve is memory that the user has set aside, which a framework's overhead uses first.
"""

import math
from collections.abc import Mapping, Sequence

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.hierarchical_sharding.frameworks.peak_memory import fits, overhead
from planner.models.hierarchical_sharding.frameworks.rules import leaves_zero3_to, refusal
from planner.models.hierarchical_sharding.input.training import EXPORTED, Schedule
from planner.models.hierarchical_sharding.plan import STATES, Precisions, Sharding, Share
from planner.models.hierarchical_sharding.view import COLLECTIVES, View


def has_no_framework(view: View, shares: Sequence[Share]) -> bool:
    """Return whether the policy allows any plan, and no framework with an export runs this one."""
    return "any" in view.frameworks and all(refusal(view, name, shares) for name in EXPORTED)


def overheads(
    view: View, shares: Sequence[Share], schedule: Schedule, terms: Mapping[str, float]
) -> dict[str, float]:
    """Return the overhead in bytes of each framework of the policy that can run a plan.

    A framework without a memory model has the overhead 0.
    """
    capable = [
        name for name in view.frameworks if name != "any" and refusal(view, name, shares) is None
    ]
    if "megatron_fsdp" in capable and is_taken_by_megatron(view, shares[0].sharding, schedule):
        capable = ["megatron_fsdp"]
    return {name: overhead(view, name, shares, schedule, terms) or 0.0 for name in capable}


def megatron_takes_zero3(view: View, schedule: Schedule) -> bool:
    """Return whether plain ZeRO-3 has the time and the memory of Megatron-FSDP.

    It does if FSDP2 leaves it the plan, and it holds the plan. DeepSpeed, which overlaps nothing,
    is left with the plans that need its smaller buffers, a secondary copy or quantisation.
    """
    if not leaves_zero3_to(view, "megatron_fsdp"):
        return False

    all_ranks = view.layers[0].fanout
    zero3 = Sharding.model_validate(dict.fromkeys(STATES, all_ranks))
    terms = _uniform_terms(view, zero3, schedule)
    extra = overhead(view, "megatron_fsdp", _uniform_shares(view, zero3), schedule, terms)
    return fits(view, sum(terms.values()), extra or 0.0)


def is_taken_by_megatron(view: View, sharding: Sharding, schedule: Schedule) -> bool:
    """Return whether a sharding is plain ZeRO-3, and `megatron_takes_zero3` holds."""
    all_ranks = view.layers[0].fanout
    is_plain_zero3 = sharding.secondary == all_ranks and not sharding.keep
    is_unquantised = sharding.bits.forward == sharding.bits.gradients == 16
    return is_plain_zero3 and is_unquantised and megatron_takes_zero3(view, schedule)


def beyond_reserve(view: View, extra: float) -> float:
    """Return the part of an overhead of `extra` bytes that the reserve does not cover."""
    if extra < 0:
        return extra  # The framework needs less than the plan counts, and that saving is kept.
    return max(0.0, extra - view.reserved_memory)


def uniform_overheads(
    view: View, framework: str, degrees: IntArray, keep: bool, schedule: Schedule
) -> FloatArray:
    """Return the bytes that a framework adds to each uniform plan, beyond the reserve.

    Parameters
    ----------
    view
        The instance with the bit widths of the plans' family.
    degrees
        Shape (plans, 4, levels): the sharding degrees of the parameters (p), their secondary copy
        (q), the gradients (g) and the optimizer state (o).
    keep
        Whether gathered parameters stay in memory for the backward pass.
    schedule
        The micro-batches and recomputation of all plans.
    """
    bits = Precisions.model_validate({name: min(view.bits(name)) for name in COLLECTIVES})

    extra = []
    for p, q, g, o in degrees.tolist():
        sharding = Sharding(
            parameters=p, secondary=q, gradients=g, optimizer=o, keep=keep, bits=bits
        )
        name = framework
        if "megatron_fsdp" in view.frameworks and is_taken_by_megatron(view, sharding, schedule):
            name = "megatron_fsdp"

        terms = _uniform_terms(view, sharding, schedule)
        added = overhead(view, name, _uniform_shares(view, sharding), schedule, terms)
        extra.append(beyond_reserve(view, added or 0.0))
    return np.array(extra)


def _uniform_shares(view: View, sharding: Sharding) -> list[Share]:
    return [Share(layer=each.name, count=each.count, sharding=sharding) for each in view.layers]


def _uniform_terms(view: View, sharding: Sharding, schedule: Schedule) -> dict[str, float]:
    """Return the planned bytes per device by kind, if all layers have this sharding."""
    p, q, g, o = sharding.parameters, sharding.secondary, sharding.gradients, sharding.optimizer
    keep = sharding.keep
    weights = view.parameter_bytes * view.parameters
    unit = max(layer.largest_unit for layer in view.layers)
    return {
        "parameters": weights / math.prod(p),
        "secondary": weights / math.prod(q) if q != p else 0.0,
        "gradients": view.gradient_bytes * view.parameters / math.prod(g),
        "optimizer": view.optimizer_bytes * view.parameters / math.prod(o),
        "kept": weights if keep else 0.0,
        # Two units are gathered at a time: the current one and the prefetched one.
        "gather_buffer": 2 * view.parameter_bytes * unit if max(p) > 1 and not keep else 0.0,
        "scatter_buffer": view.gradient_bytes * unit if max(g) > 1 else 0.0,
        "activations": schedule.activations,
        "reserve": view.reserved_memory,
    }
