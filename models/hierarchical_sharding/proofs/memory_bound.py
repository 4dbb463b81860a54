"""Closed-form lower bound on the memory per device, under any sharding.

For each class, only ZeRO stages 1, 2 and 3 over all its devices need to be compared. A uniform plan
uses the same stage for all classes, and a mixed plan may choose a stage for each. The states of the
classes add up, whereas their communication buffers are shared.
"""

import dataclasses
import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from planner.models.hierarchical_sharding.frameworks.peak_memory import fsdp2_saving
from planner.models.hierarchical_sharding.input.training import Schedule
from planner.models.hierarchical_sharding.view import TIE_RTOL, Layers, View


@dataclass(frozen=True, slots=True)
class MemoryBreakdown:
    """The least memory of a device, in bytes, by kind."""

    terms: Mapping[str, float]

    @property
    def total(self) -> float:
        """Return the sum of the kinds."""
        return sum(self.terms.values())

    @property
    def largest_kind(self) -> str:
        """Return the kind that takes the most bytes."""
        return max(self.terms, key=lambda kind: self.terms[kind])


def smallest_memory(view: View) -> MemoryBreakdown:
    """Return a lower bound on the memory of any plan.

    State shrinks with the shard count, while a buffer is needed as soon as a state is sharded at
    all. So each state is either replicated or fully sharded, and the optimizer state, which needs
    no buffer, is always sharded. Restrictions on frameworks, bit widths and communicators are
    ignored.
    """
    footprints = [list(_zero_stage_footprints(view, layer)) for layer in view.layers]

    # A choice has one footprint per class. In a uniform plan, all classes use the same stage.
    choices = _best_per_buffer_size(footprints) if view.mixed else zip(*footprints, strict=True)

    # A schedule is a choice of micro-batch size and recomputation. Among those with the same
    # phases, memory grows with the activations.
    by_activations = sorted(view.schedules, key=lambda each: each.activations, reverse=True)
    schedules = {
        (each.loss_share, each.final_share, each.microbatches > 1): each for each in by_activations
    }.values()
    breakdowns = [_breakdown(view, choice, each) for choice in choices for each in schedules]
    return min(breakdowns, key=lambda breakdown: breakdown.total)


def is_too_big(view: View) -> bool:
    """Return whether no plan fits the memory, by `smallest_memory`."""
    return view.memory is not None and smallest_memory(view).total > view.memory * (1 + TIE_RTOL)


@dataclass(frozen=True, slots=True)
class _Footprint:
    """The bytes per device of one layer class: its state, and the two buffers that it needs."""

    parameters: float
    gradients: float
    optimizer: float
    kept: float = 0.0
    """Parameters that stay gathered from the forward to the backward pass."""
    gather: float = 0.0
    scatter: float = 0.0
    """The buffers for the all-gather of parameters and for the reduce-scatter of gradients."""

    @property
    def state(self) -> float:
        """The bytes that add up over the classes; the buffers are shared instead."""
        return sum((self.parameters, self.gradients, self.optimizer, self.kept))


def _zero_stage_footprints(view: View, layer: Layers) -> Iterator[_Footprint]:
    """Yield the memory of a class under ZeRO stages 1, 2 and 3 over all its devices.

    The class has `count` layers of `parameters` each, of which at most `largest_unit` are
    communicated at once. `fanout` gives its branching at each level of the network. The view's
    `*_bytes` are per parameter.
    """
    devices = math.prod(layer.fanout)
    parameters = layer.count * layer.parameters
    weights = view.parameter_bytes * parameters
    gradients = view.gradient_bytes * parameters

    stage_1 = _Footprint(weights, gradients, view.optimizer_bytes * parameters / devices)
    yield stage_1
    if devices == 1:
        return

    scatter = view.gradient_bytes * layer.largest_unit
    stage_2 = dataclasses.replace(stage_1, gradients=gradients / devices, scatter=scatter)
    yield stage_2

    stage_3 = dataclasses.replace(stage_2, parameters=weights / devices)
    if False in view.keep_choices:
        # The buffer holds two units: the one in use, and the next.
        yield dataclasses.replace(stage_3, gather=2 * view.parameter_bytes * layer.largest_unit)
    if True in view.keep_choices:
        yield dataclasses.replace(stage_3, kept=weights)


def _best_per_buffer_size(
    footprints: Sequence[Sequence[_Footprint]],
) -> Iterator[tuple[_Footprint, ...]]:
    """Yield the smallest footprint of every class, for each size of the shared buffers."""
    gather_sizes = sorted({option.gather for options in footprints for option in options})
    scatter_sizes = sorted({option.scatter for options in footprints for option in options})

    for gather, scatter in itertools.product(gather_sizes, scatter_sizes):
        choice = []
        for options in footprints:
            # Stage 1 needs no buffer, so at least one option is allowed.
            allowed = [
                option
                for option in options
                if option.gather <= gather and option.scatter <= scatter
            ]
            choice.append(min(allowed, key=lambda option: option.state))
        yield tuple(choice)


def _breakdown(view: View, choice: Sequence[_Footprint], schedule: Schedule) -> MemoryBreakdown:
    """Return the memory of a device with one footprint per class."""
    terms = {
        "parameters": sum(option.parameters for option in choice),
        "gradients": sum(option.gradients for option in choice),
        "optimizer": sum(option.optimizer for option in choice),
        "kept": sum(option.kept for option in choice),
        "gather_buffer": max(option.gather for option in choice),
        "scatter_buffer": max(option.scatter for option in choice),
        "activations": schedule.activations,
        "reserve": view.reserved_memory,
    }

    # With float32 gradients, FSDP2 stores no 16-bit shard of the parameters. It may therefore need
    # less than these terms, and a lower bound must subtract that saving.
    shards_parameters = terms["gather_buffer"] or terms["kept"]
    if shards_parameters:
        # The saving is computed from all kinds of memory. These include a second, more local copy
        # of the parameters (ZeRO++'s hpZ), which the smallest plan never has.
        without_secondary_copy = terms | {"secondary": 0.0}
        terms["saved_by_FSDP2"] = -fsdp2_saving(view, schedule, without_secondary_copy)
    return MemoryBreakdown(terms)
