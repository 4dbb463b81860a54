"""Peak memory of a plan in each framework, with the settings that the exports write.

The search counts what any implementation must hold. A framework adds copies and buffers of its own.
The terms are those of DeepSpeed 0.20.3, PyTorch 2.13 and Megatron-Core 0.21; `tests/peers` measures
them.
"""

import math
from collections.abc import Mapping, Sequence

from planner.models.costs.deepspeed import FLOAT32, zero_buffers
from planner.models.costs.state import LONGEST_QUEUE, gradient_buckets
from planner.models.hierarchical_sharding.plan import Sharding, Share
from planner.models.hierarchical_sharding.view import TIE, View

ADAM_MOMENTS = 2 * FLOAT32


def overhead(
    view: View, framework: str, shares: Sequence[Share], terms: Mapping[str, float]
) -> float | None:
    """Return the bytes per device that a framework needs beyond the plan; `None` if unknown.

    Parameters
    ----------
    view
        The instance.
    framework
        A name of `policy.frameworks` that can express the plan.
    shares
        The plan.
    terms
        Its bytes per device by kind: the metrics `memory_*` without that prefix.

    """
    if framework == "fsdp2":
        is_sharded = any(zero_stage(share.sharding) for share in shares)
        if is_sharded and (saved := fsdp2_saving(view, terms)):
            return -saved
        peak = _pytorch_peak(view, is_sharded, terms)
    elif framework == "megatron_fsdp":
        peak = _megatron_peak(view, shares[0].sharding, terms)
    elif framework in ("deepspeed", "deepspeed_mics"):
        peak = _deepspeed_peak(view, shares[0].sharding, terms)
    else:
        return None
    planned = sum(terms.values()) - terms["reserve"]
    return max(0.0, peak - planned)


def fsdp2_saving(view: View, terms: Mapping[str, float]) -> float:
    """Return by how much FSDP2 stays below a sharded plan: it has no 16-bit weight shard."""
    is_counted = view.counts_frameworks and "any" not in view.priced_frameworks
    if not (is_counted and "fsdp2" in view.priced_frameworks and view.gradient_bytes == FLOAT32):
        return 0.0
    return max(0.0, sum(terms.values()) - terms["reserve"] - _pytorch_peak(view, True, terms))


def fits(view: View, planned: float, extra: float) -> bool:
    """Return whether `planned` plus `extra` bytes fit in memory; `extra` may use the reserve."""
    return view.memory is None or planned - view.reserve + extra <= view.memory * (1 + TIE)


def zero_stage(sharding: Sharding) -> int:
    """Return how many of optimizer state, gradients and parameters are sharded."""
    return sum(max(x) > 1 for x in (sharding.optimizer, sharding.gradients, sharding.parameters))


def uses_bf16_optimizer(view: View, sharding: Sharding) -> bool:
    """Return whether DeepSpeed runs a plan with its `BF16_Optimizer` instead of that of ZeRO."""
    return zero_stage(sharding) == 1 and view.parameter_bytes < view.gradient_bytes


def _moment_bytes(view: View) -> float:
    """Return `optimizer_bytes` without the float32 master weights, where it includes them."""
    has_master = view.parameter_bytes < FLOAT32 or view.optimizer_bytes > ADAM_MOMENTS
    return max(0.0, view.optimizer_bytes - (FLOAT32 if has_master else 0))


def _deepspeed_peak(view: View, sharding: Sharding, terms: Mapping[str, float]) -> float:
    """Return the larger peak of two: backward pass, and update, when activations are freed."""
    stage = zero_stage(sharding)
    owned = view.parameters / math.prod(sharding.optimizer)
    has_master = stage in (1, 2) or view.parameter_bytes < FLOAT32
    optimizer = owned * (_moment_bytes(view) + (FLOAT32 if has_master else 0))
    resident = terms["parameters"] + terms["secondary"] + terms["gradients"] + optimizer
    buffers = zero_buffers(
        stage,
        parameters=view.parameters,
        trained=view.parameters,
        owned=owned,
        parameter_bytes=view.parameter_bytes,
        gradient_bytes=view.gradient_bytes,
        overlaps=bool(view.overlap),
    )
    backward = terms["activations"] + terms["gather_buffer"] + terms["scatter_buffer"]
    return float(resident + buffers.resident + max(backward + buffers.backward, buffers.update))


def _pytorch_peak(view: View, is_sharded: bool, terms: Mapping[str, float]) -> float:
    """Return the peak of the backward pass; the model is built in the format of the gradients."""
    gradients = terms["gradients"]
    weights = gradients
    moments = gradients * _moment_bytes(view) / FLOAT32
    resident = weights + gradients + moments + terms["secondary"] + terms["kept"]
    largest, neighbour = _largest_units(view)
    if not is_sharded:
        # The buckets of DistributedDataParallel, and a gradient before it is accumulated.
        buffers = gradients + largest * view.gradient_bytes
        if view.parameter_bytes < view.gradient_bytes:
            buffers += terms["parameters"]  # Autocast saves 16-bit weights for the backward pass.
    else:
        # The current unit has gathered weights, their gradient and the input of its reduction.
        current = largest * (2 * view.parameter_bytes + view.gradient_bytes)
        # Meanwhile the next unit is gathered, and the previous one reduced.
        in_flight = neighbour * (view.parameter_bytes + view.gradient_bytes)
        buffers = current + in_flight
    return resident + buffers + terms["activations"]


def _megatron_peak(view: View, sharding: Sharding, terms: Mapping[str, float]) -> float:
    """Return the larger peak of two: backward pass, and update, when activations are freed."""
    stage = zero_stage(sharding)
    # A unit is a layer with its experts. Embeddings are in no unit, so they are never freed.
    unit = sum(layer.unit for layer in view.layers if layer.name != "embedding")
    tables = [layer for layer in view.layers if layer.name == "embedding"]
    table = sum(each.unit for each in tables)
    embedding = sum(each.parameters for each in tables) if view.separate_output else table
    backward = terms["activations"] + view.parameter_bytes * max(unit, table)  # Autograd's.
    if stage >= 2:
        is_tied = embedding == table
        buckets = gradient_buckets(stage, view.machine.devices, unit, table, is_tied=is_tied)
        if stage == 2 and not view.separate_output:  # Earlier exports left the queue this long.
            buckets = min(LONGEST_QUEUE, view.parameters) + 2 * unit + table
        backward += view.gradient_bytes * float(buckets)
    gathered = view.parameter_bytes * (2 * unit + embedding) if stage == 3 else 0
    float32_copy = FLOAT32 if view.gradient_bytes < FLOAT32 else 0
    owned = view.parameters / math.prod(sharding.optimizer)
    resident = terms["parameters"] + terms["gradients"] + owned * (_moment_bytes(view) + FLOAT32)
    return resident + gathered + max(backward, float32_copy * owned)


def _largest_units(view: View) -> list[float]:
    """Return the parameters of the largest unit and of its neighbour; that is 0 without one."""
    units = [0.0]
    for layer in view.layers:
        has_several = layer.count * layer.parameters > layer.unit
        # The embedding and the output layer are at opposite ends of a pass.
        has_several &= not (view.separate_output and layer.name == "embedding")
        units += [layer.unit] * (2 if has_several else 1)
    return sorted(units, reverse=True)[:2]
