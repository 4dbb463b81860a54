"""Compute time and activation memory of a transformer per sequence, from `models/costs`.

The result fills `training.batch`, from which the planner derives its schedules. It holds

- the forward time, backward time and activation memory of one sequence on one GPU;
- how each kind of activation recomputation changes these;
- the optimizer's time, and the speed-up of larger micro-batches;
- the expected error of the times.

A `Layout` describes how a model is run; here it always has one GPU. A `Pool` is a set of identical
nodes, and a calibration is the set of efficiency constants of its GPU.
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
from planner.models.descriptions.hardware import Calibration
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
    layout = _single_gpu_layout(job)
    calibration = completed(pool.calibration, pool.gpu, layout.framework)
    device = Device(gpu_value(pool, "peak"), gpu_value(pool, "memory_bandwidth"), calibration)

    one_sequence = _pass_times(model, layout, sequence, device)
    activations = _activation_bytes(model, layout, sequence, device)

    # Each mode keeps a fraction of the activations, and repeats a fraction of the forward pass.
    modes: tuple[Recompute, ...] = ("none", "selective", "full")
    recomputation = []
    for mode in modes:
        if mode == "selective" and job.flash_attention:
            continue  # FlashAttention stores no attention scores to recompute.
        recomputing = replace(layout, recompute=mode)
        kept_share = _activation_bytes(model, recomputing, sequence, device) / activations
        added_time = _pass_times(model, recomputing, sequence, device).total - one_sequence.total
        repeated_share = float(added_time / one_sequence.forward)
        recomputation.append({"name": mode, "activations": kept_share, "forward": repeated_share})

    caveats = []
    speedups = []
    optimizer_time = 0.0
    if job.step_time is not None:
        # The two passes are scaled so that they alone add up to the measured step time.
        scale = job.step_time / (sequences * one_sequence.total)
    else:
        scale = 1 / pool.speed

        # The optimizer's time depends on the bytes per parameter, gradient and optimizer state.
        byte_widths = job.model_dump(include=set(job.implied_bytes))
        setting = Setting.of(sequence, layout.with_recipe(**byte_widths), device, _NO_LINKS)
        optimizer_time = scale * state_of(setting, model.parameters).update
        if pool.calibration is None:
            caveats = validation_notes(pool.gpu)

        for size in range(2, sequences + 1):
            if sequences % size == 0:
                batched = _pass_times(model, replace(layout, micro_batch=size), sequence, device)
                speedups.append({"size": size, "factor": size * one_sequence.total / batched.total})

    batch = {
        "sequences": sequences,
        "activations": quantity(activations, SIZE),
        "forward": quantity(scale * one_sequence.forward, DURATION),
        "backward": quantity(scale * one_sequence.backward, DURATION),
        "optimizer": quantity(optimizer_time, DURATION),
        "recomputation": recomputation,
        "speedups": speedups,
        "caveats": caveats,
        **_uncertainty(model, pool, layout, calibration),
    }

    # The embedding is needed first and its gradient is ready last, so no compute hides its
    # collectives. `coverable` is the share of all other parameters.
    step = {"batch": batch, "coverable": 1 - model.vocabulary * model.hidden / model.parameters}
    if model.tied:
        # `covering` is the share of compute that hides collectives. It excludes an output layer
        # that uses the embedding's weights.
        output = model_costs(model, sequence, layout, device, _NO_LINKS).output
        step["covering"] = float(1 - (output.forward + output.backward) / one_sequence.total)
    return step, _model_notes(model)


def _single_gpu_layout(job: Job) -> Layout:
    """Return the layout of one GPU with the job's framework, attention kernel and loss."""
    layout = Layout().with_recipe(flash_attention=job.flash_attention, framework=job.framework)
    if job.framework not in LIBRARIES:
        return layout

    # These switches price the framework's own loss and activations, as `planner train` does.
    return layout.with_recipe(
        as_exported=True,
        native_loss=True,
        family_activations=True,
        loss=job.loss,
        loss_chunks=job.loss_chunks,
    )


def _uncertainty(
    model: Transformer, pool: Pool, layout: Layout, calibration: Calibration
) -> dict[str, float | None]:
    """Return the fields of `training.batch` that give the likely range of the step time.

    `expected_error` is the mean relative error, and `fsdp_error` replaces it for plans that shard
    their gradients. The range reaches at least `slow_end` times the estimate.
    """
    fields: dict[str, float | None]
    if model.moe_layers:
        fields = {"expected_error": calibration.moe_error, "fsdp_error": None}
    else:
        # TorchTitan runs every plan with FSDP2, so the error of FSDP applies to all its plans.
        error = calibration.fsdp_error if layout.follows_torchtitan else calibration.dense_error
        fields = {"expected_error": error, "fsdp_error": calibration.fsdp_error}

    uses_network = pool.gpus > pool.gpus_per_domain
    uses_tcp = uses_network and all(nic.protocol == "tcp" for nic in pool.nics)
    if calibration.name != SHIPPED:
        # The range is widened only for the shipped constants, which come from tuned benchmarks.
        fields["slow_end"] = 1.0
    elif slow_hardware([(pool.gpu.name, pool.gpu.link)], pool.gpus, uses_tcp=uses_tcp):
        fields["slow_end"] = SLOWEST_ON_SLOW_HARDWARE
    return fields


def _activation_bytes(model: Transformer, layout: Layout, sequence: int, device: Device) -> float:
    """Return the peak bytes of the activations of one sequence."""
    if layout.recipe.framework not in LIBRARIES:
        size = model_activation_bytes(model, layout, sequence)
        if layout.recipe.framework is None:
            # Without a framework, the model is assumed to run PyTorch's unfused kernels.
            size += unfused_activation_bytes(model, layout, sequence)
        return float(size)

    # For each kind of layer: the bytes that it saves for the backward pass, and the additional
    # bytes that it needs while it is being processed.
    setting = Setting.of(sequence, layout, device, _NO_LINKS)
    widths = widths_of(model)
    saved = []
    in_progress = []
    for kind in widths.kinds:
        all_activations = whole_layer(setting, kind)
        saved_bytes = kept_bytes(setting, kind, all_activations)
        if layout.has_moving_peak:
            peak = backward_bytes(setting, kind, all_activations)
        else:
            peak = sum(all_activations)
        saved.append(saved_bytes)
        in_progress.append(peak - saved_bytes)

    # A layout has a moving peak if its memory is modelled as the maximum over the phases of a step,
    # and not as the sum of all terms. The logits and the layer in progress then count in different
    # phases. Otherwise they count together, as in `model_costs`.
    logits = logit_bytes(setting, model.vocabulary)
    transient = max(*in_progress, logits) if layout.has_moving_peak else max(in_progress) + logits
    return float(sum(saved[kind] for kind in widths.layers) + transient)


def _pass_times(model: Transformer, layout: Layout, sequence: int, device: Device) -> Seconds:
    """Return the forward and backward time of a 16-bit micro-batch on one GPU."""
    # Multi-token prediction layers are left out; `_model_notes` tells the user.
    model = model.model_copy(update={"prediction_layers": None})
    costs = model_costs(model, sequence, layout, device, _NO_LINKS)
    modules = [costs.output, *(costs.layers[kind] for kind in layer_kinds(model))]
    return Seconds(
        forward=math.fsum(module.forward for module in modules),
        backward=math.fsum(module.backward for module in modules),
    )


def _model_notes(model: Transformer) -> list[str]:
    """Return a sentence for each feature of the model that the estimate omits or approximates."""
    notes = []
    features = model.features
    if features.pop("prediction_layers", None):
        notes.append("Multi-token prediction layers are not counted in time or memory.")
    if features.pop("sparse_attention", None):
        notes.append("Sparse attention is costed as full attention.")

    unfitted = [feature.phrase for name, feature in features.items() if name not in _DENSE_FEATURES]
    if unfitted:
        notes.append(
            f"Estimates for {', '.join(unfitted)} count the matrix multiplications per token and "
            "are less certain than those for dense layers. Set a measured `job.step_time` to "
            "replace the compute estimate."
        )
    return notes
