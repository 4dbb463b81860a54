"""The question that a sharding answers: model, batch, hardware and the assumptions that decide."""

from collections.abc import Iterator, Mapping
from typing import Any

from planner.models.base.quantities import DURATION, MEMORY, RATE
from planner.models.base.readable import Aside, counted, readable
from planner.models.descriptions.expansion import given_at
from planner.models.hierarchical_sharding.fields import Fields
from planner.models.hierarchical_sharding.frameworks.precision import EXPORTED
from planner.models.hierarchical_sharding.view import View

_OVERLAPS = {
    "none": "no overlap with compute",
    "prefetch": "each micro-batch's collectives overlap with compute",
    "all": "collectives overlap with compute",
}
_LOSSES = {
    "torchtitan": "TorchTitan's activations, and its chunked loss with recomputation",
    "deepspeed": "the activations and the fused loss of TRL",
}
_UNUSED = {
    "compute is priced in bf16 with default kernels; give a measured `job.step_time`": (
        "job.precision",
        "job.cuda_graphs",
        "job.recompute_modules",
    ),
    "only data parallelism is planned here, unlike in `heterogeneous_training`": (
        "job.sequence_parallel",
        "job.overlap_tensor",
        "job.overlap_experts",
        "job.dispatcher",
        "job.expert_load",
    ),
    "one training step is planned": (
        "job.tokens",
        "job.samples",
        "job.epochs",
        "job.steps",
        "job.prompt",
        "job.output",
    ),
    "`training.collectives` chooses the algorithm": ("job.collectives",),
}


def question(given: Fields, view: View) -> Iterator[tuple[str, str]]:
    """Yield the rows of the question; names and the sequence length are those the user wrote."""
    written = given._written or {}
    yield "job", _job(given, view, written)
    yield "cluster", _cluster(view, written)
    names = " or ".join(EXPORTED.get(name, name) for name in view.frameworks)
    allowed = "any, even if no framework runs it" if "any" in view.frameworks else f"for {names}"
    yield "plans", given._marked(allowed, "policy.frameworks", "job.framework")
    yield "assumed", "; ".join(_assumptions(given, view, written))
    if view.margin and "megatron_fsdp" in view.priced_frameworks:
        margin = f"{100 * view.margin:g} % more time"
        yield "", Aside(f"{margin} if only Megatron-FSDP runs a ZeRO-2 or 3 plan")
    sizes = f"{view.parameter_bytes:g} weight, {view.gradient_bytes:g} gradient"
    yield "", Aside(f"bytes per parameter: {sizes}, {view.optimizer_bytes:g} optimizer")


def unused() -> Iterator[tuple[str, str]]:
    """Yield the fields of a shared `job` that no sharding depends on."""
    for reason, paths in _UNUSED.items():
        yield from ((path, reason) for path in paths)


def _name(written: Mapping[str, Any], *paths: str) -> str | None:
    values = (given_at(written, path) for path in paths)
    return next((value for value in values if isinstance(value, str)), None)


def _job(given: Fields, view: View, written: Mapping[str, Any]) -> str:
    billions = float(f"{view.parameters / 1e9:.3g}")
    size = f"{billions:,g}B parameters"
    name = _name(written, "model", "model.name", "model.base", "model.architecture")
    model = f"{name} ({size})" if name else size
    if (batch := given.training.batch) is None:
        counts = sorted({schedule.microbatches for schedule in view.schedules})
        return f"{model}, micro-batches per step: {' or '.join(map(str, counts))}"
    count, sequence = batch.sequences * view.machine.devices, given_at(written, "job.sequence")
    if not sequence:
        return f"{model}, global batch of {counted(count, 'sequence')}"
    tokens = format(sequence, "," if isinstance(sequence, int) else "")
    return f"{model}, global batch of {count:,} x {tokens} tokens"


def _cluster(view: View, written: Mapping[str, Any]) -> str:
    machine = view.machine
    name = _name(written, "cluster", "cluster.name", "cluster.base", "topology.cluster")
    memory = "unlimited" if view.memory is None else f"{readable(view.memory, MEMORY)} of usable"
    devices = f"{counted(machine.devices, 'device')} with {memory} memory"
    sizes = zip(machine.names, machine.fanout, machine.unit_bandwidth, strict=True)
    levels = [f"{count:,} x {level} at {readable(rate, RATE)}" for level, count, rate in sizes]
    if latency := float(machine.latency[-1]):
        levels[-1] += f" and {readable(latency, DURATION)} per ring step"
    return f"{name}, " * bool(name) + f"{devices}: {', '.join(levels)}"


def _assumptions(given: Fields, view: View, written: Mapping[str, Any]) -> Iterator[str]:
    overlap = _OVERLAPS[given.training.overlap] if view.is_step else "only communication counts"
    yield given._marked(overlap, "training.overlap", "job.overlap_gradients", "objective")
    if view.machine.uplinks:
        yield "ranks in the order of the hosts; balanced uplinks (`flow_splitting` prices ECMP)"
    is_estimated = given.training.batch and not given._is_written("training.batch.activations")
    framework = given_at(written, "job.framework")
    has_default_loss = not any(map(given._is_written, ("job.loss", "job.loss_chunks")))
    if is_estimated and framework is None:
        yield "activations of unfused layers (default; see `job.framework`)"
    elif is_estimated and has_default_loss and view.separate_output and framework in _LOSSES:
        yield _LOSSES[framework]
