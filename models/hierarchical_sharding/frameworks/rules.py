"""Which shardings DeepSpeed, FSDP2, Megatron-FSDP and InternEvo can express.

Each rule is a vectorised predicate on p, q, g and o, the indices of the degree vectors of the
parameters, their secondary copy (hpZ), the gradients and the optimizer state. Index 0 means
replicated, and the last index means sharded over all ranks. Without a secondary copy, q = p.

A vector is a block if its groups consist of consecutive ranks. A preset is a combination of bit
widths that a framework offers. `SUPPORTED_SHARDINGS` states the rules in words, and `refusal`
applies them to one plan and gives the reason.
"""

import math
from collections.abc import Callable, Sequence

import numpy as np
from numpy.typing import NDArray

from planner.models.hierarchical_sharding.frameworks.precision import (
    UNIFORM_ONLY,
    PrecisionPreset,
    presets_of,
    qgz_obstacle,
)
from planner.models.hierarchical_sharding.hierarchy.divisors import (
    DegreeVectors,
    PlanBatch,
    as_batch,
    vectors_of,
)
from planner.models.hierarchical_sharding.plan import Sharding, Share
from planner.models.hierarchical_sharding.view import COLLECTIVES, Layers, View

Mask = NDArray[np.bool_]


def expressible(framework: str, vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    """Return which plans a framework can run; `SUPPORTED_SHARDINGS` states the rules."""
    return _RULES[framework](vectors, plans, keep)


def pads_experts(
    framework: str, layers: Sequence[Layers], vectors: DegreeVectors, plans: PlanBatch
) -> Mask:
    """Return the plans whose secondary copy makes FSDP2 pad stacked experts, as 8 to 32 shards.

    With a secondary copy in several shards, PyTorch 2.13 cuts a weight only by expert. The padding
    that other plans cannot avoid is priced in `peak_memory`.
    """
    is_padded = np.zeros(len(plans), dtype=bool)
    shards = vectors.product[plans.parameters]
    has_sharded_copy = (plans.secondary != plans.parameters) & (plans.secondary > 0)
    for layer in layers:
        if framework == "fsdp2" and layer.stacked_shape:
            is_padded |= has_sharded_copy & (layer.stacked_shape[0] % shards > 0)
    return is_padded


def is_left_to_deepspeed(view: View, vectors: DegreeVectors, plans: PlanBatch) -> Mask:
    """Return the ZeRO-3 plans that FSDP2 may not run, or for which it would pad experts.

    The instance has another framework's overlap, which these lack: DeepSpeed's ZeRO-3 has none.
    """
    is_left = np.zeros(len(plans), dtype=bool)
    if _has_fsdp_overlap(view) and "fsdp2" in view.priced_frameworks:
        is_left = pads_experts("fsdp2", view.layers, vectors, plans)
    if leaves_zero3_to(view, "deepspeed"):
        is_left |= plans.parameters == len(vectors) - 1
    return is_left


def leaves_zero3_to(view: View, framework: str) -> bool:
    """Return whether a framework is allowed, while FSDP2 is not or would send twice the experts."""
    if not _has_fsdp_overlap(view) or framework not in view.priced_frameworks:
        return False
    if "fsdp2" not in view.priced_frameworks:
        return True
    return any(layer.padding_factor(math.prod(layer.fanout)) >= 2 for layer in view.layers)


def _has_fsdp_overlap(view: View) -> bool:
    """Return whether the instance has an overlap of ZeRO-3 that DeepSpeed must not be given."""
    priced = view.priced_frameworks
    if "any" in (*priced, *view.frameworks) or view.machine.devices == 1:
        return False
    if view.exposed is None or view.exposes_fsdp:  # All frameworks then take the same time.
        return False
    if "deepspeed" in priced:
        return view.lists_fsdp2 or "megatron_fsdp" in priced
    return "fsdp2" in priced


def is_plain_zero3(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    """Return the plans that shard everything over all ranks, and gather it in both passes."""
    is_plain: Mask = (plans.secondary == len(vectors) - 1) & (not keep)
    return is_plain


def _deepspeed(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    all_ranks = len(vectors) - 1
    p, q, g, o = plans.states

    stage_0 = (o == 0) & (g == 0)
    stage_1_or_2 = (o == all_ranks) & ((g == 0) | (g == o))
    replicates_parameters = (p == 0) & (q == 0) & (stage_0 | stage_1_or_2)

    # A secondary partition of one rank is how DeepSpeed says that there is none, so it cannot
    # replicate the secondary copy.
    has_valid_copy = vectors.is_block[q] & (q > 0)
    stage_3 = (p == all_ranks) & (g == all_ranks) & (o == all_ranks) & has_valid_copy

    supported: Mask = replicates_parameters | (stage_3 & (not keep))
    return supported


def _deepspeed_mics(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    p, q, g, o = plans.states
    is_mics = (p == q) & (p == g) & (p == o) & vectors.is_block[p]
    supported: Mask = _deepspeed(vectors, plans, keep) | (is_mics & (not keep))
    return supported


def _fsdp2(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    p, q, g, o = plans.states
    has_one_mesh = (p == g) & (p == o)
    supported: Mask = has_one_mesh & ((p == q) | _is_prefix(vectors, q, p))
    return supported


def _megatron_fsdp(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    all_ranks = len(vectors) - 1
    p, q, g, o = plans.states
    # The gradients are sharded over a block, the parameters are replicated or sharded like them,
    # and there is no secondary copy.
    is_zero_in_block = vectors.is_block[g] & (q == p) & ((p == 0) | (p == g))
    # ZeRO-1 within a group is left out: it all-reduces whole gradients between the groups.
    has_valid_optimizer = (o == g) | (o == all_ranks)
    supported: Mask = is_zero_in_block & has_valid_optimizer & (not keep)
    return supported


def _internevo(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> Mask:
    p, q, g, o = plans.states
    are_blocks = vectors.is_block[p] & vectors.is_block[g] & vectors.is_block[o]
    gradients_match = (g == p) | (g == o)
    supported: Mask = are_blocks & gradients_match & (q == p) & (not keep)
    return supported


def _is_prefix(vectors: DegreeVectors, inner: NDArray[np.int64], outer: NDArray[np.int64]) -> Mask:
    """Return whether each inner group consists of consecutive members of its outer group."""
    # Beyond the first level at which the inner group is smaller, its degrees must all be 1.
    inner_degrees = vectors.table[inner]  # Shape (plans, levels).
    is_partial = inner_degrees != vectors.table[outer]
    partial_levels_below = np.cumsum(is_partial, axis=1) - is_partial
    skips_members = (partial_levels_below > 0) & (inner_degrees > 1)
    supported: Mask = ~skips_members.any(axis=1)
    return supported


_RULES: dict[str, Callable[[DegreeVectors, PlanBatch, bool], Mask]] = {
    "deepspeed": _deepspeed,
    "deepspeed_mics": _deepspeed_mics,
    "fsdp2": _fsdp2,
    "internevo": _internevo,
    "megatron_fsdp": _megatron_fsdp,
}


def active_collectives(vectors: DegreeVectors, plans: PlanBatch, keep: bool) -> dict[str, Mask]:
    """Return, for each collective, the plans in which it involves more than one device."""
    p, g, o = plans.parameters, plans.gradients, plans.optimizer
    return {
        "forward": p > 0,
        "backward": (plans.secondary > 0) & (not keep),
        "gradients": g > 0,
        # A reduce-scatter from the gradient shards to the optimizer shards, and an all-reduce
        # between the replicas, of which there are none if o covers all ranks.
        "sync": (g != o) | (o != len(vectors) - 1),
        "update": p != o,
    }


def supports_preset(preset: PrecisionPreset, vectors: DegreeVectors, plans: PlanBatch) -> Mask:
    """Return the plans to which a preset applies; its `bits` has a width for each collective."""
    applies = np.ones(len(plans), dtype=bool)
    if preset.needs_stage_3:  # ZeRO-3, which shards the parameters over all ranks.
        all_ranks = len(vectors) - 1  # It is 0 on a single device, which shards nothing.
        applies &= (plans.parameters == all_ranks) & (all_ranks > 0)
    if preset.shards_gradients:
        applies &= plans.gradients > 0
    if preset.shards_optimizer:
        applies &= plans.optimizer > 0
    if preset.bits["forward"] != preset.bits["backward"]:
        # The two passes can differ in width only if they gather different copies.
        applies &= plans.secondary != plans.parameters
    return applies


def megatron_terms(
    view: View, vectors: DegreeVectors, plans: PlanBatch, keep: bool
) -> tuple[Mask, NDArray[np.float64]]:
    """Return the two corrections of the step time for plans that only Megatron-FSDP runs.

    The user's *policy* lists the allowed frameworks, where `any` allows every plan. If costs depend
    on which framework runs a plan, `view.priced_frameworks` is that list. Otherwise it is empty,
    and both corrections are off.

    Returns
    -------
    overlaps_update
        Whether each plan hides the all-gather of updated, unsharded parameters behind the next
        forward pass. If the policy allows `any` framework, every plan is assumed to do so.
    margin
        The fraction that is added to each plan's step time. Only plans that shard their gradients
        have one, and none does if the policy allows `any` framework.
    """
    priced = view.priced_frameworks
    # `view.frameworks` is normally the policy's list too, but a caller may replace it to find the
    # best plan under other frameworks. So both lists are tested.
    if "any" in (*priced, *view.frameworks):
        are_corrections_on = bool(priced)
        return np.full(len(plans), are_corrections_on), np.zeros(len(plans))

    # A plan needs Megatron-FSDP if none of the other allowed frameworks can run it unquantised.
    needs_megatron = _megatron_fsdp(vectors, plans, keep) & ("megatron_fsdp" in priced)
    for other in set(priced) - {"megatron_fsdp"}:
        unquantised = presets_of(view, other)[0]  # That preset is always listed first.
        has_format = supports_preset(unquantised, vectors, plans)
        is_even = ~pads_experts(other, view.layers, vectors, plans)
        needs_megatron &= ~(expressible(other, vectors, plans, keep) & has_format & is_even)

    margin = np.where(needs_megatron & (plans.gradients > 0), view.megatron_margin, 0.0)
    return needs_megatron, margin


FRAMEWORKS = ("deepspeed", "fsdp2", "internevo", "megatron_fsdp")
"""The frameworks that reports compare a plan with."""

SUPPORTED_SHARDINGS = {
    "deepspeed": (
        "ZeRO stages 0 to 3 over all ranks, and stage 3 with a secondary copy over consecutive "
        "ranks (hpZ); MiCS was removed after release 0.19.6"
    ),
    "deepspeed_mics": (
        "ZeRO stages 0 to 3 over all ranks, stage 3 with a secondary copy over consecutive ranks "
        "(hpZ), and MiCS (all three states over one block of consecutive ranks)"
    ),
    "fsdp2": (
        "one mesh for parameters, gradients and optimizer, with gathered parameters kept, freed, "
        "or resharded over consecutive ranks of that mesh"
    ),
    "internevo": (
        "a separate sharding factor for each state over consecutive ranks, with gradients sharded "
        "like the parameters or like the optimizer"
    ),
    "megatron_fsdp": (
        "ZeRO stages 0 to 3 over all ranks, and stages 2 and 3 within blocks of consecutive ranks, "
        "with the optimizer sharded within the block or over all ranks"
    ),
}
"""The rule of each framework, worded for messages."""


def sent_bits(fanout: tuple[int, ...], sharding: Sharding) -> dict[str, int]:
    """Return the bit widths of a sharding's active collectives."""
    vectors = vectors_of(fanout)
    active = active_collectives(vectors, as_batch(vectors, sharding), sharding.keep)
    return {name: int(getattr(sharding.bits, name)) for name in COLLECTIVES if active[name][0]}


def refusal(view: View, framework: str, shares: Sequence[Share]) -> str | None:
    """Return why a framework cannot run a well-formed plan, or `None` if it can.

    The plan is given as `shares`. Each assigns one sharding to some layers of a class of identical
    layers. `UNIFORM_ONLY` names the frameworks that have one sharding for the whole model.
    """
    is_mixed = len({share.sharding for share in shares}) > 1
    if framework in UNIFORM_ONLY and is_mixed:
        return f"{framework} has one sharding for the whole model, but the plan has several"

    if framework in UNIFORM_ONLY and len({layer.fanout for layer in view.layers}) > 1:
        return "experts are replicated over different devices than the rest of the model"

    for share in shares:
        if (reason := _share_refusal(view, framework, share)) is not None:
            return f"{share.layer}: {reason}" if is_mixed else reason
    return None


def export_obstacle(view: View, framework: str, shares: Sequence[Share]) -> str | None:
    """Return why a plan that a framework can express would not train as asked, with the fix."""
    if framework == "fsdp2" and view.fsdp2_loses_master_weights:
        return (
            "`precision` has selected 2-byte gradients, with which FSDP2 keeps no float32 master "
            "weights. Solve without `precision`"
        )

    if not framework.startswith("deepspeed"):
        return None
    sent = sent_bits(view.layers[0].fanout, shares[0].sharding)
    if sent.get("gradients") == 4 and (obstacle := qgz_obstacle(view)):
        return f"{obstacle}. Set `precision.gradients: 16`"
    return None


def _share_refusal(view: View, framework: str, share: Share) -> str | None:
    """Return why a framework cannot run the degrees or the bit widths of one share, or `None`."""
    layer = next(layer for layer in view.layers if layer.name == share.layer)
    sharding = share.sharding
    vectors = vectors_of(layer.fanout)
    plan = as_batch(vectors, sharding)

    if not expressible(framework, vectors, plan, sharding.keep)[0]:
        if sharding.keep and expressible(framework, vectors, plan, keep=False)[0]:
            return f"{framework} does not keep gathered parameters until the backward pass"
        return f"{framework} supports only {SUPPORTED_SHARDINGS[framework]}"
    if pads_experts(framework, [layer], vectors, plan)[0]:
        return f"{framework} needs shards that divide the experts for a secondary copy"

    presets = [
        preset
        for preset in presets_of(view, framework)
        if supports_preset(preset, vectors, plan)[0]
    ]
    if not presets and view.in_fp16 and plan.optimizer[0] == 0:
        return f"{framework} does not scale the loss at ZeRO stage 0, and so cannot train in fp16"
    if not presets:
        # Even the unquantised preset fails. That happens only for DeepSpeed, whose stages 0 and 1
        # do not hold gradients that are wider than the weights in the way that the plan assumes.
        return f"{framework} needs `gradient_bytes: 2` to run ZeRO stages 0 and 1 as priced"

    sent = sent_bits(layer.fanout, sharding)
    for preset in presets:
        if all(preset.bits[name] == bits for name, bits in sent.items()):
            return None
    if sent.get("gradients") == 4 and framework.startswith("deepspeed") and qgz_obstacle(view):
        return qgz_obstacle(view)

    # The message lists only the widths that differ from the usual 16 bits.
    listed = ", ".join(f"{name} {bits}" for name, bits in sent.items() if bits != 16)
    return f"{framework} does not support these bit widths with this sharding: {listed}"
