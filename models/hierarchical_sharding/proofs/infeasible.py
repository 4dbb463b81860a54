"""Infeasibility diagnosis: a closed-form lower bound on memory, and the policy fields at issue.

`smallest_memory` proves that the model is too large under any sharding. If only the policy excludes
the plans that fit, `policy_reasons` relaxes one restriction at a time to find the cause.
"""

import dataclasses
import itertools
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


@dataclass(frozen=True, slots=True)
class MemoryBreakdown:
    """The least memory of a device, in bytes, by kind."""

    terms: Mapping[str, float]

    @property
    def total(self) -> float:
        """Return the sum of the kinds."""
        return sum(self.terms.values())

    @property
    def binding(self) -> str:
        """Return the largest kind."""
        return max(self.terms, key=lambda kind: self.terms[kind])


def smallest_memory(view: View) -> MemoryBreakdown:
    """Return a lower bound on the memory of any plan.

    State shrinks with the shard count, while a buffer is needed as soon as a state is sharded at
    all. So each state is either replicated or fully sharded, and the optimizer state, which needs
    no buffer, is always sharded. Restrictions on frameworks, bit widths and communicators are
    ignored.
    """
    footprints = [list(_zero_stage_footprints(view, layer)) for layer in view.layers]
    # In a uniform plan all classes use the same stage.
    choices = _best_per_buffer_size(footprints) if view.mixed else zip(*footprints, strict=True)
    return min((_breakdown(view, choice) for choice in choices), key=lambda s: s.total)


@dataclass(frozen=True, slots=True)
class _Footprint:
    """Bytes of one class: (parameters, gradients, optimizer, kept), and its two buffers."""

    terms: tuple[float, float, float, float]
    gather: float
    scatter: float


def _zero_stage_footprints(view: View, layer: Layers) -> Iterator[_Footprint]:
    """Yield the memory of a class under ZeRO stages 1, 2 and 3 over all its devices."""
    devices, total = 1, layer.count * layer.parameters
    for children in layer.fanout:
        devices *= children
    weights, gradients = view.parameter_bytes * total, view.gradient_bytes * total
    optimizer = view.optimizer_bytes * total / devices
    gather, scatter = 2 * view.parameter_bytes * layer.unit, view.gradient_bytes * layer.unit
    yield _Footprint((weights, gradients, optimizer, 0.0), 0.0, 0.0)
    if devices == 1:
        return
    yield _Footprint((weights, gradients / devices, optimizer, 0.0), 0.0, scatter)
    if False in view.keeps:
        yield _Footprint((weights / devices, gradients / devices, optimizer, 0.0), gather, scatter)
    if True in view.keeps:
        yield _Footprint((weights / devices, gradients / devices, optimizer, weights), 0.0, scatter)


def _best_per_buffer_size(
    footprints: Sequence[Sequence[_Footprint]],
) -> Iterator[tuple[_Footprint, ...]]:
    """Yield the smallest footprint of every class, for each size of the shared buffers."""
    gathers = sorted({option.gather for options in footprints for option in options})
    scatters = sorted({option.scatter for options in footprints for option in options})
    for gather, scatter in itertools.product(gathers, scatters):
        yield tuple(
            min(
                (
                    option
                    for option in options
                    if option.gather <= gather and option.scatter <= scatter
                ),
                key=lambda option: sum(option.terms),
            )
            for options in footprints
        )


def _breakdown(view: View, choice: Sequence[_Footprint]) -> MemoryBreakdown:
    names = ("parameters", "gradients", "optimizer", "kept")
    terms = {
        name: sum(option.terms[index] for option in choice) for index, name in enumerate(names)
    }
    terms["gather_buffer"] = max(option.gather for option in choice)
    terms["scatter_buffer"] = max(option.scatter for option in choice)
    terms["activations"] = min(schedule.activations for schedule in view.schedules)
    terms["reserve"] = view.reserve
    if terms["gather_buffer"] or terms["kept"]:
        terms["saved_by_FSDP2"] = -fsdp2_saving(view, terms | {"secondary": 0.0})
    return MemoryBreakdown(terms)


def is_too_big(view: View) -> bool:
    """Return whether no plan fits the memory, by `smallest_memory`."""
    return view.memory is not None and smallest_memory(view).total > view.memory * (1 + TIE)


def memory_reason(view: View) -> Reason:
    """Return why nothing fits: a lower bound on the memory, and its terms."""
    minimum, limit = smallest_memory(view), view.memory or 0.0
    listed = ", ".join(
        f"{kind.replace('_', ' ')} {value / 2**30:.4g} GiB"
        for kind, value in sorted(minimum.terms.items(), key=lambda item: -item[1])
        if value
    )
    return Reason(
        code="memory-too-small",
        constraint="limits.memory",
        where=FIELDS[minimum.binding],
        message=(
            f"every plan takes at least {minimum.total / 2**30:.6g} GiB per device, and "
            f"the limit is {limit / 2**30:.6g} GiB. Its parts are {listed}"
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
    single = (*_precision_reasons(view), *_single_relaxations(view, smallest))
    if single:
        return single
    if view.tries_exports and smallest is not None and view.memory is not None:
        message = (
            f"with the framework's own buffers, the smallest plan takes {smallest / 2**30:.6g} GiB "
            f"per device, and the limit is {view.memory / 2**30:.6g} GiB"
        )
        where, constraint = "every device", "limits.memory"
        return (
            Reason(code="memory-too-small", constraint=constraint, where=where, message=message),
        )
    restrictions = [field for field, change in RELAXATIONS.items() if _is_restricted(view, change)]
    first = restrictions[0] if restrictions else "policy"
    return (_reason(" and ".join(restrictions), first, view, smallest, None),)


def _quantised(view: View) -> list[str]:
    """Return the collectives that may not send 16 bits."""
    return [name for name in COLLECTIVES if 16 not in view.bits(name)]


def precision_changes(view: View) -> Iterator[dict[str, int]]:
    """Yield the new values by path that may let a framework run the plans: widths, then bits."""
    quantised = _quantised(view)
    if not quantised:
        return

    # ZeRO++ quantises only 16-bit weights and gradients; see `presets_of`.
    widths = {}
    if "gradients" in quantised and view.gradient_bytes != 2:
        widths["model.gradient_bytes"] = 2
    if {"forward", "backward"} & set(quantised) and view.parameter_bytes != 2:
        widths["model.parameter_bytes"] = 2
    if widths and view.counts_frameworks:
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
        if values.keys() <= set(COLLECTIVES):
            wider = dataclasses.replace(view, precision=view.precision.model_copy(update=values))
            message = f"no plan that fits can be run with {asked}. Set {settings}"
        else:
            wider = dataclasses.replace(view, **values)
            message = (
                f"only ZeRO++ has {asked}, and it quantises only 16-bit values. Set {settings}"
            )
        if why_not_verifiable(wider) is not None or excludes_all(wider, min_allowed_memory(wider)):
            continue

        yield Reason(
            code="precision-excludes",
            constraint=next(iter(change)),
            where=", ".join(view.frameworks),
            message=message,
        )


def _single_relaxations(view: View, smallest: float | None) -> Iterator[Reason]:
    """Yield each restriction whose removal alone lets a plan fit."""
    exports = {"policy.frameworks": {"frameworks": tuple(EXPORTED)}} if view.tries_exports else {}
    for field, change in (RELAXATIONS | exports).items():
        if not _is_restricted(view, change):
            continue
        wider = dataclasses.replace(view, **change)
        # The least memory of mixed plans leaves out the buffers of frameworks.
        if why_not_verifiable(wider) is not None or (wider.counts_frameworks and "mixed" in change):
            continue
        relaxed_minimum = min_allowed_memory(wider)
        if not excludes_all(wider, relaxed_minimum):
            yield _reason(field, field, view, smallest, relaxed_minimum)


def _is_restricted(view: View, change: dict[str, Any]) -> bool:
    return any(getattr(view, name) != value for name, value in change.items())


def _reason(
    restrictions: str, field: str, view: View, smallest: float | None, relaxed_minimum: float | None
) -> Reason:
    message = f"{restrictions} allows no plan"
    if smallest is not None and view.memory is not None:
        message += (
            f" that fits {view.memory / 2**30:.6g} GiB per device; the smallest takes "
            f"{smallest / 2**30:.6g} GiB"
        )
        if view.counts_frameworks:
            message += " with the framework's own buffers"
    if relaxed_minimum is not None:
        others = ", ".join(EXPORTED) if view.tries_exports else "any"
        relaxed = "without that limit"
        if field == "policy.frameworks":
            relaxed = f"with `{field}: [{others}]`"
        message += f"; {relaxed} there are plans from {relaxed_minimum / 2**30:.6g} GiB"
    setting = getattr(view, {"policy.keep": "keeps"}.get(field, field.split(".")[-1]), None)
    listed = setting if isinstance(setting, tuple) else (setting,)
    return Reason(
        code="policy-excludes",
        constraint=field,
        where=", ".join(str(value).lower() for value in listed),
        message=f"{message}. Relax {restrictions}",
    )
