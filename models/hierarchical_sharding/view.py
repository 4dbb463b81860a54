"""The compiled instance: names resolved, defaults applied, and quantities in bytes and seconds."""

import math
from dataclasses import dataclass, replace

import numpy as np

from planner.models.costs.layout import Values
from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays, compile_machine
from planner.models.hierarchical_sharding.input.fields import Fields
from planner.models.hierarchical_sharding.input.training import Buckets, Precision, Schedule
from planner.models.topologies.hierarchy import NamedCluster

COLLECTIVES = ("forward", "backward", "gradients", "sync", "update")
"""The five collectives of an optimizer step, in order."""
TIE = 1e-9
"""Relative tolerance within which times or sizes are equal, so that rounding breaks no tie."""


@dataclass(frozen=True, slots=True)
class Layers:
    """The layers of one class; sizes are those of one layer and one expert-parallel device."""

    name: str
    count: int
    parameters: float
    unit: float
    """Parameters of the largest all-gather unit."""
    buckets: int
    experts: tuple[int, ...]
    """Expert-parallel children per level."""
    fanout: tuple[int, ...]
    """Data-parallel children per level: the fanouts divided by `experts`."""


@dataclass(frozen=True, slots=True)
class View:
    """Everything the formulas need, in bytes, seconds and parameters."""

    machine: MachineArrays
    layers: tuple[Layers, ...]
    schedules: tuple[Schedule, ...]
    precision: Precision
    parameter_bytes: float
    gradient_bytes: float
    optimizer_bytes: float
    overlap: bool
    exposed: float | None
    """`training.exposed` under `overlap: all`, else `None`."""
    covering: float
    coverable: float
    buckets: Buckets | None
    hybrid_rings: bool
    calls: int
    """Calls of a collective over all layers; narrowing the view to one layer keeps it."""
    optimizer_time: float
    """Seconds to update one parameter."""
    separate_output: bool
    is_step: bool
    """Whether the objective is the whole step."""
    mixed: bool
    """Whether layers may be sharded differently."""
    secondary: bool
    """Whether a secondary parameter copy (hpZ) is allowed."""
    keeps: tuple[bool, ...]
    """The allowed values of `Sharding.keep`."""
    frameworks: tuple[str, ...]
    as_exported: bool
    tries_exports: bool
    """Whether only exports may replace the `frameworks`; `any` would just leave out buffers."""
    blames_precision: bool
    """`policy.precision_causes`."""
    priced_frameworks: tuple[str, ...]
    """The policy's frameworks under `policy.by_framework`; narrowing the view keeps them."""
    margin: float
    memory: float | None
    reserve: float
    communicators: int | None

    @property
    def exposes_fsdp(self) -> bool:
        """Whether compute hides nothing of the collectives that FSDP and ZeRO-3 send per layer."""
        return self.exposed is not None and self.exposed >= 1

    @property
    def parameters(self) -> float:
        """Parameters of the whole model on one expert-parallel device."""
        return sum(layer.count * layer.parameters for layer in self.layers)

    @property
    def counts_frameworks(self) -> bool:
        """Whether the buffers and number formats of frameworks restrict the plans."""
        return self.as_exported and "any" not in self.frameworks

    @property
    def objective_name(self) -> str:
        """Name of the first objective."""
        return "step_time" if self.is_step else "communication_time"

    @property
    def bucket_stages(self) -> int:
        """How many ZeRO stages, counted from 0, communicate in buckets."""
        return len(self.buckets.exposed) if self.buckets else 0

    def hidden(
        self, compute: float, count: int, each: Values, once: Values, apart: Values
    ) -> Values:
        """Return the seconds of collectives that `count` passes of `compute` seconds hide."""
        cover = self.covering * compute
        in_each = np.minimum(cover, self.coverable * each)
        # Those that run once get the rest of one pass, or all of it if their links are `apart`.
        free = np.where(self.hybrid_rings & apart, cover, cover - in_each)
        return count * in_each + np.minimum(free, self.coverable * once)

    def in_buckets(self) -> "View":
        """Return the view in which the calls of all layers have the latency of the `buckets`."""
        assert self.buckets is not None
        step = self.machine.latency
        if self.buckets.latency is not None:
            step = np.minimum(step, self.buckets.latency)
        machine = replace(self.machine, latency=step * self.buckets.count / max(self.calls, 1))
        return replace(self, machine=machine, buckets=None)

    def bits(self, collective: str) -> tuple[int, ...]:
        """Return the allowed bit widths of a collective."""
        choice = getattr(self.precision, collective)
        return choice if isinstance(choice, tuple) else (choice,)

    def wire_share(self, bits: int) -> float:
        """Return bytes sent per byte of 16-bit payload, scales included."""
        scale = 0.0 if bits == 16 else self.precision.scale_bytes / (2 * self.precision.block)
        return bits / 16 + scale


def compile_view(instance: Fields) -> View:
    """Return the view of a checked instance."""
    machine = compile_machine(instance.topology, instance.training.collectives)
    model, policy = instance.model, instance.policy
    layers = []
    for layer in model.layers():
        experts = expert_split(machine.fanout, layer.expert_parallel)
        assert experts is not None
        share = layer.parameters / layer.expert_parallel
        unit = share if layer.unit_parameters is None else layer.unit_parameters
        fanout = tuple(n // e for n, e in zip(machine.fanout, experts, strict=True))
        layers.append(Layers(layer.name, layer.count, share, unit, layer.buckets, experts, fanout))
    batch, parameters = instance.training.batch, sum(x.count * x.parameters for x in layers)
    is_restricted = "any" not in policy.frameworks
    return View(
        machine=machine,
        layers=tuple(layers),
        schedules=instance.training.options(),
        precision=instance.precision,
        parameter_bytes=model.parameter_bytes,
        gradient_bytes=model.gradient_bytes,
        optimizer_bytes=model.optimizer_bytes,
        overlap=instance.training.overlap != "none",
        exposed=instance.training.exposed if instance.training.overlap == "all" else None,
        covering=instance.training.covering,
        coverable=instance.training.coverable,
        buckets=instance.training.buckets,
        hybrid_rings=instance.training.hybrid_rings and machine.algorithm == "flat_ring",
        calls=sum(layer.count * layer.buckets for layer in layers),
        optimizer_time=batch.optimizer / parameters if batch else 0.0,
        separate_output=bool(model.separate_output),
        is_step=instance.objective == "step_time",
        mixed=policy.mixed,
        secondary=policy.secondary,
        keeps=tuple(sorted(set(policy.keep))),
        frameworks=policy.frameworks,
        as_exported=policy.as_exported,
        tries_exports=bool(policy.exported_causes and policy.as_exported and is_restricted),
        blames_precision=bool(policy.precision_causes),
        priced_frameworks=policy.frameworks if policy.by_framework and not policy.mixed else (),
        margin=policy.megatron_fsdp_margin,
        memory=_memory(instance),
        reserve=instance.limits.reserve,
        communicators=instance.limits.communicators,
    )


def _memory(instance: Fields) -> float | None:
    limit = instance.limits.memory
    if limit == "unlimited":
        return None
    if limit is None and isinstance(instance.topology, NamedCluster):
        return instance.topology.memory()
    return limit


def expert_split(fanout: tuple[int, ...], experts: int) -> tuple[int, ...] | None:
    """Return the expert-parallel children per level, filled from the innermost level outwards.

    `None` where `experts` is not a product of inner fanouts and a divisor of the next one.
    """
    split, remaining = [], experts
    for children in fanout:
        degree = math.gcd(remaining, children)
        if remaining > 1 and degree != min(remaining, children):
            return None
        split.append(degree)
        remaining //= degree
    return tuple(split) if remaining == 1 else None
