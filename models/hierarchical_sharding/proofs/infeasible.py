"""Infeasibility diagnosis: a closed-form lower bound on memory, and the policy fields at issue.

`smallest_memory` proves that the model is too large under any sharding. If only the policy excludes
the plans that fit, `policy_reasons` relaxes one restriction at a time to find the cause.

A uniform plan shards all layers alike, and a mixed plan gives each layer its own sharding. Kept
parameters (`keep`) stay gathered from the forward to the backward pass. Throughout, `smallest` is
the least memory in bytes of a plan that the policy allows, or `None` if it allows no plan.

`EXPORTED` names the frameworks for which the planner writes configuration files (exports). If
`view.counts_framework_memory` is set, a plan must fit together with its framework's own buffers.
Then `view.suggests_only_exports` may restrict the suggested fixes to those frameworks.
"""

import dataclasses
import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from planner.models.base.evaluation import Reason
from planner.models.hierarchical_sharding.costs.uniform import why_not_verifiable
from planner.models.hierarchical_sharding.frameworks.peak_memory import fsdp2_saving
from planner.models.hierarchical_sharding.input.training import EXPORTED
from planner.models.hierarchical_sharding.proofs.lagrangian import min_allowed_memory
from planner.models.hierarchical_sharding.view import COLLECTIVES, TIE, Layers, View

REASONS = {
    "policy-excludes": (
        "No plan allowed by the policy fits; the message names the restriction to relax.",
        "`frameworks: [fsdp2]`",
    ),
    "precision-excludes": (
        "No allowed framework runs a plan that fits with the bit widths of `precision`.",
        "`precision.gradients: 4` with 32-bit gradients",
    ),
    "memory-too-small": (
        "No plan fits in memory; the message gives the minimum and its largest part.",
        "314 GB of 80 GB",
    ),
}

FIELDS = {
    "parameters": "model.parameters",
    "gradients": "model.gradient_bytes",
    "optimizer": "model.optimizer_bytes",
    "kept": "policy.keep",
    "gather_buffer": "model.unit_parameters",
    "scatter_buffer": "model.unit_parameters",
    "activations": "training.activations",
    "reserve": "limits.reserve",
}
"""The user's field behind each kind of memory."""


_GIB = 2**30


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
    breakdowns = [_breakdown(view, choice) for choice in choices]
    return min(breakdowns, key=lambda breakdown: breakdown.total)


@dataclass(frozen=True, slots=True)
class _Footprint:
    """The bytes per device of one layer class: its state, and the two buffers that it needs."""

    parameters: float
    gradients: float
    optimizer: float
    kept: float = 0.0
    gather: float = 0.0
    scatter: float = 0.0

    @property
    def state(self) -> float:
        """The bytes that add up over the classes; the buffers are shared instead."""
        return sum((self.parameters, self.gradients, self.optimizer, self.kept))


def _zero_stage_footprints(view: View, layer: Layers) -> Iterator[_Footprint]:
    """Yield the memory of a class under ZeRO stages 1, 2 and 3 over all its devices."""
    devices = math.prod(layer.fanout)
    parameters = layer.count * layer.parameters
    weights = view.parameter_bytes * parameters
    gradients = view.gradient_bytes * parameters

    stage_1 = _Footprint(weights, gradients, view.optimizer_bytes * parameters / devices)
    yield stage_1
    if devices == 1:
        return

    scatter = view.gradient_bytes * layer.unit
    stage_2 = dataclasses.replace(stage_1, gradients=gradients / devices, scatter=scatter)
    yield stage_2

    stage_3 = dataclasses.replace(stage_2, parameters=weights / devices)
    if False in view.keeps:
        yield dataclasses.replace(stage_3, gather=2 * view.parameter_bytes * layer.unit)
    if True in view.keeps:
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


def _breakdown(view: View, choice: Sequence[_Footprint]) -> MemoryBreakdown:
    """Return the memory of a device with one footprint per class and the least activations."""
    terms = {
        "parameters": sum(option.parameters for option in choice),
        "gradients": sum(option.gradients for option in choice),
        "optimizer": sum(option.optimizer for option in choice),
        "kept": sum(option.kept for option in choice),
        "gather_buffer": max(option.gather for option in choice),
        "scatter_buffer": max(option.scatter for option in choice),
        "activations": min(schedule.activations for schedule in view.schedules),
        "reserve": view.reserve,
    }

    # A gather buffer or kept parameters mean that the parameters are sharded. With float32
    # gradients, FSDP2 then stores no 16-bit weight shard and may need less than these terms, so a
    # lower bound must subtract that saving. The footprints have no secondary parameter copy.
    if terms["gather_buffer"] or terms["kept"]:
        terms["saved_by_FSDP2"] = -fsdp2_saving(view, terms | {"secondary": 0.0})
    return MemoryBreakdown(terms)


def is_too_big(view: View) -> bool:
    """Return whether no plan fits the memory, by `smallest_memory`."""
    return view.memory is not None and smallest_memory(view).total > view.memory * (1 + TIE)


def memory_reason(view: View) -> Reason:
    """Return why nothing fits: a lower bound on the memory, and its terms."""
    minimum = smallest_memory(view)
    limit = view.memory or 0.0
    listed = ", ".join(
        f"{kind.replace('_', ' ')} {value / _GIB:.4g} GiB"
        for kind, value in sorted(minimum.terms.items(), key=lambda item: -item[1])
        if value
    )
    return Reason(
        code="memory-too-small",
        constraint="limits.memory",
        where=FIELDS[minimum.largest_kind],
        message=(
            f"every plan takes at least {minimum.total / _GIB:.6g} GiB per device, and "
            f"the limit is {limit / _GIB:.6g} GiB. Its parts are {listed}"
        ),
    )


RELAXATIONS: dict[str, dict[str, Any]] = {
    "policy.frameworks": {"frameworks": ("any",)},
    "limits.communicators": {"communicators": None},
    "policy.keep": {"keeps": (False, True)},
    "policy.secondary": {"secondary": True},
    "policy.mixed": {"mixed": True},
}
"""For each restriction, the change to the view that removes it."""


def excludes_all(view: View, smallest: float | None) -> bool:
    """Return whether plans of at least `smallest` bytes do not fit."""
    if smallest is None:
        return True
    return view.memory is not None and smallest > view.memory * (1 + TIE)


def policy_reasons(view: View, smallest: float | None) -> tuple[Reason, ...]:
    """Return the restrictions that exclude every plan that fits, with a suggested fix."""
    # The best diagnosis is a single change with which a plan fits.
    single_causes = (*_precision_reasons(view), *_single_relaxations(view, smallest))
    if single_causes:
        return single_causes

    # No framework with an export fits either, so the memory limit is the cause.
    if view.suggests_only_exports and smallest is not None and view.memory is not None:
        message = (
            f"with the framework's own buffers, the smallest plan takes {smallest / _GIB:.6g} GiB "
            f"per device, and the limit is {view.memory / _GIB:.6g} GiB"
        )
        reason = Reason(
            code="memory-too-small",
            constraint="limits.memory",
            where="every device",
            message=message,
        )
        return (reason,)

    # Otherwise all restrictions are named together.
    restrictions = [field for field, change in RELAXATIONS.items() if _is_restricted(view, change)]
    first = restrictions[0] if restrictions else "policy"
    return (_reason(" and ".join(restrictions), first, view, smallest, None),)


def _quantised(view: View) -> list[str]:
    """Return the collectives that must be quantised, because 16 bits are not allowed for them."""
    return [name for name in COLLECTIVES if 16 not in view.bits(name)]


def precision_changes(view: View) -> Iterator[dict[str, int]]:
    """Yield changes that may let a framework run a plan, as new values by the path of their field.

    The first, where it applies, stores weights or gradients in 2 bytes so that they can be
    quantised. The last turns quantisation off.
    """
    quantised = _quantised(view)
    if not quantised:
        return

    # ZeRO++ quantises only 16-bit weights and gradients. `presets_of` enforces that only if
    # `view.counts_framework_memory` is set, so only then can other byte widths help.
    widths = {}
    if "gradients" in quantised and view.gradient_bytes != 2:
        widths["model.gradient_bytes"] = 2
    if {"forward", "backward"} & set(quantised) and view.parameter_bytes != 2:
        widths["model.parameter_bytes"] = 2
    if widths and view.counts_framework_memory:
        yield widths
    yield {f"precision.{name}": 16 for name in quantised}


def _precision_reasons(view: View) -> Iterator[Reason]:
    """Yield each of the `precision_changes` with which a plan fits."""
    if not view.blames_precision:
        return

    asked = " and ".join(f"`precision.{name}: {view.bits(name)[0]}`" for name in _quantised(view))
    for change in precision_changes(view):
        values: dict[str, Any] = {path.partition(".")[2]: value for path, value in change.items()}
        settings = " and ".join(f"`{path}: {value}`" for path, value in change.items())
        turns_quantisation_off = values.keys() <= set(COLLECTIVES)
        if turns_quantisation_off:
            relaxed = dataclasses.replace(view, precision=view.precision.model_copy(update=values))
            message = f"no plan that fits can be run with {asked}. Set {settings}"
        else:
            relaxed = dataclasses.replace(view, **values)
            message = (
                f"only ZeRO++ has {asked}, and it quantises only 16-bit values. Set {settings}"
            )

        # The least memory is known only if the plans of the relaxed view can be enumerated.
        if why_not_verifiable(relaxed) is not None:
            continue
        if excludes_all(relaxed, min_allowed_memory(relaxed)):
            continue

        yield Reason(
            code="precision-excludes",
            constraint=next(iter(change)),
            where=", ".join(view.frameworks),
            message=message,
        )


def _single_relaxations(view: View, smallest: float | None) -> Iterator[Reason]:
    """Yield each restriction whose removal alone lets a plan fit."""
    relaxations = dict(RELAXATIONS)
    if view.suggests_only_exports:
        # Suggest the frameworks with an export, since `any` would merely ignore their buffers.
        relaxations["policy.frameworks"] = {"frameworks": tuple(EXPORTED)}

    for field, change in relaxations.items():
        if not _is_restricted(view, change):
            continue
        relaxed = dataclasses.replace(view, **change)
        if why_not_verifiable(relaxed) is not None:
            continue
        # The least memory of mixed plans leaves out the buffers of frameworks, so it would mislead.
        if relaxed.counts_framework_memory and "mixed" in change:
            continue

        relaxed_minimum = min_allowed_memory(relaxed)
        if not excludes_all(relaxed, relaxed_minimum):
            yield _reason(field, field, view, smallest, relaxed_minimum)


def _is_restricted(view: View, change: dict[str, Any]) -> bool:
    """Return whether a relaxation would change the view."""
    return any(getattr(view, name) != value for name, value in change.items())


def _reason(
    restrictions: str, field: str, view: View, smallest: float | None, relaxed_minimum: float | None
) -> Reason:
    """Return the reason that `restrictions`, one or more field names, exclude all plans that fit.

    `field` is the first of these names. `relaxed_minimum` is the least memory without that
    restriction, or `None` if unknown.
    """
    message = f"{restrictions} allows no plan"
    if smallest is not None and view.memory is not None:
        message += (
            f" that fits {view.memory / _GIB:.6g} GiB per device; the smallest takes "
            f"{smallest / _GIB:.6g} GiB"
        )
        if view.counts_framework_memory:
            message += " with the framework's own buffers"

    if relaxed_minimum is not None:
        others = ", ".join(EXPORTED) if view.suggests_only_exports else "any"
        relaxed = "without that limit"
        if field == "policy.frameworks":
            relaxed = f"with `{field}: [{others}]`"
        message += f"; {relaxed} there are plans from {relaxed_minimum / _GIB:.6g} GiB"

    # The view has the field's present value under the same name, except for `keep`.
    attribute = "keeps" if field == "policy.keep" else field.split(".")[-1]
    setting = getattr(view, attribute, None)
    listed = setting if isinstance(setting, tuple) else (setting,)
    return Reason(
        code="policy-excludes",
        constraint=field,
        where=", ".join(str(value).lower() for value in listed),
        message=f"{message}. Relax {restrictions}",
    )
