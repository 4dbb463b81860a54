"""The time of an optimizer step, from the times of its collectives and of its compute.

Every micro-batch all-gathers parameters (`forward`, `backward`) and reduce-scatters `gradients`.
Once per step, `sync` reduces the gradients between replicas, and `update` all-gathers the new
parameters. These times are combined with the compute times of the plan's schedule (its micro-batch
size and recomputation) according to `training.overlap`:

- `none`: compute and collectives add up.
- `prefetch`: each pass overlaps with its own collectives; layer by layer if their shardings differ.
- `all`: `sync` and `update` can overlap with a pass too.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans
from planner.models.hierarchical_sharding.evaluation.accounting import PlanCosts
from planner.models.hierarchical_sharding.frameworks.overhead import is_taken_by_megatron
from planner.models.hierarchical_sharding.frameworks.peak_memory import zero_stage
from planner.models.hierarchical_sharding.frameworks.rules import (
    is_left_to_deepspeed,
    megatron_terms,
)
from planner.models.hierarchical_sharding.hierarchy.divisors import as_batch, vectors_of
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.plan import Sharding, Share
from planner.models.hierarchical_sharding.view import View

PER_MICROBATCH = ("forward", "backward", "gradients")
"""Collectives that run in every micro-batch."""
_ONCE_PER_STEP = ("sync", "update")


class _Traits(NamedTuple):
    """The properties of a sharding that affect the step time, apart from its collectives."""

    overlaps_update: bool
    """Whether its framework hides `update` behind a forward pass even for unsharded parameters."""
    has_concurrent_rings: bool
    """Whether its ring collectives within and between shard groups use different links."""
    margin: float
    """The fraction that is added to the step time; 0 unless only Megatron-FSDP runs the plan."""
    hides_nothing: bool
    """Whether only DeepSpeed's ZeRO-3 can run the plan, while the instance has FSDP's overlap."""


def _traits_of(view: View, share: Share) -> _Traits:
    # The network, as the children of each level (`fanout`), determines the possible vectors of
    # shard counts. The functions below take an array of plans, which here has one entry.
    layer = next(layer for layer in view.layers if layer.name == share.layer)
    vectors = vectors_of(layer.fanout)
    plans = as_batch(vectors, share.sharding)
    overlaps_update, margin = megatron_terms(view, vectors, plans, share.sharding.keep)
    return _Traits(
        overlaps_update=overlaps_update.item(),
        has_concurrent_rings=vectors.has_rings_apart(plans).item(),
        margin=margin.item(),
        hides_nothing=is_left_to_deepspeed(view, vectors, plans).item(),
    )


def time_metrics(
    view: View, schedule: Schedule, costs: PlanCosts, shares: Sequence[Share]
) -> dict[str, float]:
    """Return the time metrics, in seconds per optimizer step.

    `costs.seconds` has the time of each collective over all layers, for one micro-batch or for its
    one run per step. Each of the `shares` is some of the plan's layers with their sharding.
    """
    # Traits and exposed fractions apply only to uniform plans, so one share can stand for all.
    share = shares[0]
    traits = _traits_of(view, share)
    is_in_megatron = is_taken_by_megatron(view, share.sharding, schedule)
    if is_in_megatron:
        traits = traits._replace(margin=view.megatron_margin, hides_nothing=False)

    microbatches = schedule.microbatches
    compute = microbatches * (schedule.forward + schedule.backward)
    repeated = {name: microbatches * costs.seconds[name] for name in PER_MICROBATCH}
    once = {name: costs.seconds[name] for name in _ONCE_PER_STEP}
    communication = sum(repeated.values()) + sum(once.values())

    exposed = _exposed_fraction(view, share.sharding, traits)
    if exposed is not None:  # `overlap: all`
        saved = (1 - exposed) * _overlapped_seconds(view, schedule, costs.seconds, traits)
        step = compute + communication - saved
    elif view.overlap:  # `overlap: prefetch`
        step = microbatches * _prefetched_passes(view, schedule, costs, shares) + sum(once.values())
    else:  # `overlap: none`
        step = compute + communication

    times = {"communication_time": communication, "compute_time": compute}
    optimizer = view.optimizer_time * costs.updated  # Seconds per parameter, times parameters.
    if optimizer:
        times["optimizer_time"] = optimizer
    times["step_time"] = (step + optimizer) * (1 + traits.margin)
    if is_in_megatron:  # Its margin takes at most the gain of the overlap.
        times["step_time"] = min(times["step_time"], compute + communication + optimizer)
    return times | {f"{name}_time": value for name, value in (repeated | once).items()}


def _prefetched_passes(
    view: View, schedule: Schedule, costs: PlanCosts, shares: Sequence[Share]
) -> float:
    """Return a micro-batch's seconds if each pass takes the longer of compute and collectives."""
    parts = [(view.parameters, costs.seconds)]
    is_uniform = has_uniform_plans(view) and len({share.sharding for share in shares}) == 1
    if view.layer_overlap and not is_uniform:
        # Only the next layer is prefetched, so the compute of distant layers hides nothing.
        parts = costs.by_share

    total = 0.0
    for parameters, seconds in parts:
        fraction = parameters / view.parameters  # Compute is divided in proportion to parameters.
        total += max(fraction * schedule.forward, seconds["forward"])
        total += max(fraction * schedule.backward, seconds["backward"] + seconds["gradients"])
    return total


def _overlapped_seconds(
    view: View, schedule: Schedule, seconds: Mapping[str, float], traits: _Traits
) -> float:
    """Return the communication time of a step that runs during compute, under `overlap: all`.

    `view.hidden_seconds` gives that time for all passes of one direction. Its `per_microbatch`
    collectives accompany every pass, and its `once` collective only one of them.
    """
    # The first forward pass also hides `update`, if parameters are gathered layer by layer or the
    # framework overlaps it.
    gathers_parameters = bool(seconds["forward"])
    update = seconds["update"] if gathers_parameters or traits.overlaps_update else 0.0
    in_forward = view.hidden_seconds(
        schedule.forward,
        schedule.microbatches,
        per_microbatch=seconds["forward"],
        once=update,
        rings_apart=traits.has_concurrent_rings,
    )

    # The last backward pass also hides `sync`.
    in_backward = view.hidden_seconds(
        schedule.backward,
        schedule.microbatches,
        per_microbatch=seconds["backward"] + seconds["gradients"],
        once=seconds["sync"],
        rings_apart=traits.has_concurrent_rings,
    )
    return float(in_forward + in_backward)


def _exposed_fraction(view: View, sharding: Sharding, traits: _Traits) -> float | None:
    """Return the fraction of the overlapped time that still lengthens the step.

    It is `None` except under `overlap: all`.
    """
    if view.exposed is None:
        return None
    if traits.hides_nothing:
        return 1.0

    # A framework may run the lowest `bucket_stages` ZeRO stages with gradient buckets, instead of
    # layer by layer. Each of those stages then has an exposed fraction of its own.
    stage = zero_stage(sharding)
    if view.buckets and stage < view.bucket_stages:
        return view.buckets.exposed[stage]
    return view.exposed
