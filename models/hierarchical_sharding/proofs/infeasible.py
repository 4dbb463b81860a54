"""Infeasibility diagnosis: a closed-form lower bound on memory, and the policy fields at issue.

`smallest_memory` proves that the model is too large under any sharding. If only the policy excludes
the plans that fit, `policy_reasons` relaxes one restriction at a time to find the cause.

Layers of one shape form a class. A uniform plan shards all layers alike, and a mixed plan gives
each layer its own sharding. Throughout, `allowed_minimum` is the least memory in bytes of a plan
that the policy allows, or `None` if it allows no plan.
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
    """Parameters that stay gathered from the forward to the backward pass."""
    gather: float = 0.0
    scatter: float = 0.0
    """The buffers for the all-gather of parameters and for the reduce-scatter of gradients."""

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

    # Stage 3 either gathers its parameters again for the backward pass, or keeps them until then.
    # `view.keeps` lists the values of `keep` that the policy allows.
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

    # With float32 gradients, FSDP2 stores no 16-bit shard of the parameters. It may therefore need
    # less than these terms, and a lower bound must subtract that saving.
    shards_parameters = terms["gather_buffer"] or terms["kept"]
    if shards_parameters:
        without_secondary_copy = terms | {"secondary": 0.0}
        terms["saved_by_FSDP2"] = -fsdp2_saving(view, without_secondary_copy)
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


def excludes_all(view: View, allowed_minimum: float | None) -> bool:
    """Return whether plans of at least `allowed_minimum` bytes do not fit."""
    if allowed_minimum is None:
        return True
    return view.memory is not None and allowed_minimum > view.memory * (1 + TIE)


def policy_reasons(view: View, allowed_minimum: float | None) -> tuple[Reason, ...]:
    """Return the restrictions that exclude every plan that fits, with a suggested fix."""
    # The best diagnosis is a single change with which a plan fits.
    single_causes = (*_precision_reasons(view), *_single_relaxations(view, allowed_minimum))
    if single_causes:
        return single_causes

    # If the fixes are limited to the frameworks that the planner can export to, and none of those
    # fits either, then the memory limit is the cause.
    if view.suggests_only_exports and allowed_minimum is not None and view.memory is not None:
        message = (
            "with the framework's own buffers, the smallest plan takes "
            f"{allowed_minimum / _GIB:.6g} GiB per device, and the limit is "
            f"{view.memory / _GIB:.6g} GiB"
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
    return (_policy_reason(view, restrictions, allowed_minimum),)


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

    # ZeRO++ quantises only 16-bit weights and gradients.
    widths = {}
    if "gradients" in quantised and view.gradient_bytes != 2:
        widths["model.gradient_bytes"] = 2
    if {"forward", "backward"} & set(quantised) and view.parameter_bytes != 2:
        widths["model.parameter_bytes"] = 2

    # That rule applies only if plans are modelled with their framework's own buffers and formats.
    if widths and view.counts_framework_memory:
        yield widths
    yield {f"precision.{name}": 16 for name in quantised}


def _precision_reasons(view: View) -> Iterator[Reason]:
    """Yield each of the `precision_changes` with which a plan fits."""
    if not view.blames_precision:
        return

    asked = " and ".join(f"`precision.{name}: {view.bits(name)[0]}`" for name in _quantised(view))
    for change in precision_changes(view):
        settings = " and ".join(f"`{path}: {value}`" for path, value in change.items())

        # A path is a section and a field, such as `precision.forward` or `model.gradient_bytes`.
        fields: dict[str, Any] = {path.partition(".")[2]: value for path, value in change.items()}
        turns_quantisation_off = fields.keys() <= set(COLLECTIVES)
        if turns_quantisation_off:
            relaxed = dataclasses.replace(view, precision=view.precision.model_copy(update=fields))
            message = f"no plan that fits can be run with {asked}. Set {settings}"
        else:
            relaxed = dataclasses.replace(view, **fields)
            message = (
                f"only ZeRO++ has {asked}, and it quantises only 16-bit values. Set {settings}"
            )

        if not _can_enumerate_plans(relaxed) or excludes_all(relaxed, min_allowed_memory(relaxed)):
            continue
        yield Reason(
            code="precision-excludes",
            constraint=next(iter(change)),
            where=", ".join(view.frameworks),
            message=message,
        )


def _single_relaxations(view: View, allowed_minimum: float | None) -> Iterator[Reason]:
    """Yield each restriction whose removal alone lets a plan fit."""
    relaxations = dict(RELAXATIONS)
    if view.suggests_only_exports:
        # Suggest the frameworks that can be exported to: `any` would merely ignore their buffers.
        relaxations["policy.frameworks"] = {"frameworks": tuple(EXPORTED)}

    for field, change in relaxations.items():
        if not _is_restricted(view, change):
            continue
        relaxed = dataclasses.replace(view, **change)
        if not _can_enumerate_plans(relaxed):
            continue
        # The least memory of mixed plans leaves out the buffers of frameworks, so it would mislead.
        if relaxed.counts_framework_memory and "mixed" in change:
            continue

        relaxed_minimum = min_allowed_memory(relaxed)
        if not excludes_all(relaxed, relaxed_minimum):
            yield _policy_reason(view, [field], allowed_minimum, relaxed_minimum)


def _can_enumerate_plans(view: View) -> bool:
    """Return whether the plans of a view can be enumerated, which `min_allowed_memory` needs."""
    return why_not_verifiable(view) is None


def _is_restricted(view: View, change: dict[str, Any]) -> bool:
    """Return whether a relaxation would change the view."""
    return any(getattr(view, name) != value for name, value in change.items())


def _policy_reason(
    view: View,
    restrictions: Sequence[str],
    allowed_minimum: float | None,
    relaxed_minimum: float | None = None,
) -> Reason:
    """Return the reason that the fields `restrictions` together exclude all plans that fit.

    `relaxed_minimum` is the least memory without these restrictions, if it is known.
    """
    all_fields = " and ".join(restrictions)
    first_field = restrictions[0] if restrictions else "policy"

    message = f"{all_fields} allows no plan"
    if allowed_minimum is not None and view.memory is not None:
        message += (
            f" that fits {view.memory / _GIB:.6g} GiB per device; the smallest takes "
            f"{allowed_minimum / _GIB:.6g} GiB"
        )
        if view.counts_framework_memory:
            message += " with the framework's own buffers"

    if relaxed_minimum is not None:
        fix = _relaxation_text(view, first_field)
        message += f"; {fix} there are plans from {relaxed_minimum / _GIB:.6g} GiB"

    return Reason(
        code="policy-excludes",
        constraint=first_field,
        where=_present_value_text(view, first_field),
        message=f"{message}. Relax {all_fields}",
    )


def _relaxation_text(view: View, field: str) -> str:
    """Return the words for relaxing a field, as they stand in a message."""
    if field != "policy.frameworks":
        return "without that limit"
    frameworks = ", ".join(EXPORTED) if view.suggests_only_exports else "any"
    return f"with `{field}: [{frameworks}]`"


def _present_value_text(view: View, field: str) -> str:
    """Return the present value of a field such as `policy.mixed`, as a comma-separated list."""
    # The view has each field under the last part of its path, except for `keep`.
    attribute = "keeps" if field == "policy.keep" else field.split(".")[-1]
    setting = getattr(view, attribute, None)
    values = setting if isinstance(setting, tuple) else (setting,)
    return ", ".join(str(value).lower() for value in values)
