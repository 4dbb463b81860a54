"""Compute time and activation memory of a transformer per sequence, from `models/costs`.

The result fills `training.batch`: the costs of one sequence on one GPU, how each kind of activation
recomputation changes them, and the speed-up of larger micro-batches.
"""

import math
from dataclasses import replace
from typing import Any

from planner.models.base.quantities import DURATION, SIZE
from planner.models.costs.activations import backward_bytes, kept_bytes, logit_bytes, whole_layer
from planner.models.costs.compute import Device, Seconds
from planner.models.costs.layout import Layout, Recompute
from planner.models.costs.memory import model_activation_bytes, unfused_activation_bytes
from planner.models.costs.parts import Links
from planner.models.costs.pricing import layer_kinds, model_costs
from planner.models.costs.setting import Setting
from planner.models.costs.state import state_of
from planner.models.costs.uncertainty import SLOWEST_ON_SLOW_HARDWARE, slow_hardware
from planner.models.costs.widths import widths_of
from planner.models.descriptions.cluster import Pool
from planner.models.descriptions.expansion import gpu_value, quantity
from planner.models.descriptions.job import Job
from planner.models.descriptions.shipped import SHIPPED, completed, validation_notes
from planner.models.descriptions.transformer import Transformer
from planner.models.descriptions.variants import FeatureName

LIBRARIES: dict[str | None, list[str]] = {
    "megatron": ["megatron_fsdp"],
    "torchtitan": ["fsdp2"],
    "deepspeed": ["deepspeed"],
}
"""The sharding library of each `job.framework`."""
_DENSE_FEATURES: tuple[FeatureName, ...] = ("head_size", "window")
"""Features that leave the kernels of a dense layer as they are."""
_NO_LINKS = Links(inside=1.0, is_mesh=False, domain=1)
"""Placeholder for a single GPU; its bandwidth is never used."""


def estimated_step(
    model: Transformer, pool: Pool, job: Job, sequence: int, sequences: int
) -> tuple[dict[str, Any], list[str]]:
    """Return fields of `training`, and notes on what they approximate.

    Parameters
    ----------
    sequence
        Tokens of a sequence.
    sequences
        Sequences of one GPU per optimizer step.
    """
    layout = Layout().with_recipe(flash_attention=job.flash_attention, framework=job.framework)
    if job.framework in LIBRARIES:
        exported = dict.fromkeys(("as_exported", "native_loss", "family_activations"), True)
        layout = layout.with_recipe(**exported, loss=job.loss, loss_chunks=job.loss_chunks)
    calibration = completed(pool.calibration, pool.gpu, layout.framework)
    device = Device(gpu_value(pool, "peak"), gpu_value(pool, "memory_bandwidth"), calibration)
    single = _pass_times(model, layout, sequence, device)
    activations = _activation_bytes(model, layout, sequence, device)
    modes: tuple[Recompute, ...] = ("none", "selective", "full")
    recomputation = []
    for mode in modes:
        if mode == "selective" and job.flash_attention:
            continue  # FlashAttention stores no attention scores to recompute.
        recomputing = replace(layout, recompute=mode)
        kept = _activation_bytes(model, recomputing, sequence, device) / activations
        repeated = (
            _pass_times(model, recomputing, sequence, device).total - single.total
        ) / single.forward
        recomputation.append({"name": mode, "activations": kept, "forward": float(repeated)})

    caveats, speedups, optimizer = [], [], 0.0
    if job.step_time is not None:
        scale = job.step_time / (sequences * single.total)
    else:
        scale = 1 / pool.speed
        widths = job.model_dump(include=set(job.implied_bytes))
        alone = Setting.of(sequence, layout.with_recipe(**widths), device, _NO_LINKS)
        optimizer = scale * state_of(alone, model.parameters).update
        caveats = validation_notes(pool.gpu) if pool.calibration is None else []
        for size in (size for size in range(2, sequences + 1) if sequences % size == 0):
            batched = _pass_times(model, replace(layout, micro_batch=size), sequence, device)
            speedups.append({"size": size, "factor": size * single.total / batched.total})
    batch = {
        "sequences": sequences,
        "activations": quantity(activations, SIZE),
        "forward": quantity(scale * single.forward, DURATION),
        "backward": quantity(scale * single.backward, DURATION),
        "optimizer": quantity(optimizer, DURATION),
        "recomputation": recomputation,
        "speedups": speedups,
        "caveats": caveats,
    }
    dense_error = calibration.fsdp_error if layout.follows_torchtitan else calibration.dense_error
    batch["expected_error"] = calibration.moe_error if model.moe_layers else dense_error
    batch["fsdp_error"] = None if model.moe_layers else calibration.fsdp_error
    uses_tcp = pool.gpus > pool.gpus_per_domain and all(x.protocol == "tcp" for x in pool.nics)
    if calibration.name != SHIPPED:
        batch["slow_end"] = 1.0
    elif slow_hardware([(pool.gpu.name, pool.gpu.link)], pool.gpus, uses_tcp=uses_tcp):
        batch["slow_end"] = SLOWEST_ON_SLOW_HARDWARE
    step = {"batch": batch, "coverable": 1 - model.vocabulary * model.hidden / model.parameters}
    if model.tied:
        output = model_costs(model, sequence, layout, device, _NO_LINKS).output
        step["covering"] = float(1 - (output.forward + output.backward) / single.total)
    return step, _model_notes(model)


def _activation_bytes(model: Transformer, layout: Layout, sequence: int, device: Device) -> float:
    """Return the peak activations of a sequence; PyTorch's own kernels are unfused."""
    if layout.recipe.framework not in LIBRARIES:
        size = model_activation_bytes(model, layout, sequence)
        if layout.recipe.framework is None:
            size += unfused_activation_bytes(model, layout, sequence)
        return float(size)
    setting, widths = Setting.of(sequence, layout, device, _NO_LINKS), widths_of(model)
    kept, in_progress = [], []
    for kind in widths.kinds:
        whole = whole_layer(setting, kind)
        kept.append(kept_bytes(setting, kind, whole))
        peak = backward_bytes(setting, kind, whole) if layout.has_moving_peak else sum(whole)
        in_progress.append(peak - kept[-1])
    logits = logit_bytes(setting, model.vocabulary)
    # As in `model_costs`, Trainer's memory is the larger of two moments, and others' is their sum.
    transient = max(*in_progress, logits) if layout.has_moving_peak else max(in_progress) + logits
    return float(sum(kept[kind] for kind in widths.layers) + transient)


def _pass_times(model: Transformer, layout: Layout, sequence: int, device: Device) -> Seconds:
    """Return the forward and backward time of a 16-bit micro-batch on one GPU."""
    model = model.model_copy(update={"prediction_layers": None})
    costs = model_costs(model, sequence, layout, device, _NO_LINKS)
    modules = [costs.output, *(costs.layers[kind] for kind in layer_kinds(model))]
    return Seconds(
        forward=math.fsum(module.forward for module in modules),
        backward=math.fsum(module.backward for module in modules),
    )


def _model_notes(model: Transformer) -> list[str]:
    notes = []
    features = model.features
    if features.pop("prediction_layers", None):
        notes.append("Multi-token prediction layers are not counted in time or memory.")
    if features.pop("sparse_attention", None):
        notes.append("Sparse attention is costed as full attention.")
    if unfitted := [
        feature.phrase for name, feature in features.items() if name not in _DENSE_FEATURES
    ]:
        notes.append(
            f"Estimates for {', '.join(unfitted)} count the matrix multiplications per token and "
            "are less certain than those for dense layers. Set a measured `job.step_time` to "
            "replace the compute estimate."
        )
    return notes
