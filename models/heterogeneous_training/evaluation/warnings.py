"""Warnings on a plan: why a real iteration may take longer or need more memory than predicted."""

from collections.abc import Iterator

from planner.models.base.evaluation import Metric, PlanWarning
from planner.models.base.quantities import DURATION, RATE
from planner.models.base.readable import readable
from planner.models.costs.passes import FITTED_PAIRED_SHARE
from planner.models.descriptions.hardware import LINK_LIMITS
from planner.models.descriptions.hf_modules import family_of
from planner.models.descriptions.shipped import FITTED, SHIPPED
from planner.models.heterogeneous_training.costs.corrections import SLOW_LINK
from planner.models.heterogeneous_training.costs.network import INSIDE, clusters_of
from planner.models.heterogeneous_training.evaluation.accuracy import accuracy_warnings
from planner.models.heterogeneous_training.evaluation.metrics import unmasked_share
from planner.models.heterogeneous_training.input.machines import Gpu
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View

WARNINGS = {
    "needs-modified-software": (
        "Unmodified Megatron-LM, TorchTitan and NCCL cannot run the plan.",
        "a TP degree per stage, or two RDMA fabrics in one cluster",
        "Change what the message names, or use a fork that has the feature.",
    ),
    "mfu-implausible": (
        "The predicted MFU is above 60 %, not counting skipped attention scores.",
        "`calibration: ideal`",
        "Fit the calibration with `planner import training-runs`.",
    ),
    "measurement-outlier": (
        "A measured step time is far from its prediction.",
        "a run that took four times as long",
        "Check the time and the job of the run, or repeat it.",
    ),
    "slow-across-pools": (
        "Runs across pools are much slower, relative to their predictions, than runs within one.",
        "a link between two rooms that carries a tenth of its described rate",
        "Measure the link between the pools, and give its rate as `trunk` in `links`.",
    ),
    "tied-embedding-uncounted": (
        "The exchange of a tied embedding is not counted, and exceeds 1 % of the iteration.",
        "a short step with a large vocabulary, on several stages of one cluster",
        "Untie the embedding, or add the stated time.",
    ),
    "window-as-full-attention": (
        "Cost model 1 treats sliding-window attention as full attention, which overstates its "
        "time.",
        "`gemma-3-27b` with a sequence above 1,024 tokens",
        "Treat the time as an upper estimate, or remove `cost_model`.",
    ),
    "model-code-differs": (
        "The model's code in `transformers` may need other memory or time than predicted.",
        "fine-tuning a model with Mamba-2 or Gated DeltaNet",
        "Install the kernels that the message names, and measure a few steps.",
    ),
    "gpu-link-assumed": (
        "The intra-node bandwidth is an assumption: an A100's NVLink, or a line rate.",
        "tensor parallelism on PCIe GPUs without `link_bandwidth`",
        "Set `gpu.link_bandwidth` of the cluster.",
    ),
    "sends-may-block": (
        "Sends between profiled stages are assumed to overlap with compute; blocking adds over 2 "
        "%.",
        "`profiles` across a slow link, without `training.framework`",
        "Set `training.framework: megatron` to plan for blocking sends.",
    ),
    "expert-overlap-overstated": (
        "The expert exchanges of a pipeline are priced as overlapped in all passes, but over a "
        "fifth of the passes run alone, which adds over 2 %.",
        "`overlap_experts` with two stages and four micro-batches",
        "Use more micro-batches, or measure the plan.",
    ),
    "profile-size-missing": (
        "No layer of a profile in use has parameters, activations or an output size.",
        "layers with `forward` and `backward` only",
        "Add the field to the layers of the profile.",
    ),
}

PLAUSIBLE_MFU = 0.6
LOWEST_USUAL_RATIO, HIGHEST_USUAL_RATIO = 2 / 3, 3
NOTICEABLE_SHARE = 0.01
BLOCKING_SHARE = 0.02


def warnings_of(iteration: Iteration, mfu: Metric) -> Iterator[PlanWarning]:
    """Yield the warnings of a simulated iteration; `mfu` is `None` for profiled layers."""
    yield from _modified_software(iteration)
    if isinstance(mfu, float) and not iteration.is_measured:
        yield from _implausible_speed(iteration, mfu)
    yield from _outliers(iteration.view)
    yield from _tied_embedding(iteration)
    yield from _model_code(iteration.view)
    if iteration.view.costs.prices_layouts:
        yield from accuracy_warnings(iteration)
    else:
        yield from window_warnings(iteration.view)
    yield from _assumed_links(iteration)
    yield from _missing_sizes(iteration)
    yield from _blocking_sends(iteration)
    yield from _unpaired_passes(iteration)


def _outliers(view: View) -> Iterator[PlanWarning]:
    for run in view.corrections.timed:
        ratio = run.seconds / run.on.predicted_time
        if not LOWEST_USUAL_RATIO <= ratio <= HIGHEST_USUAL_RATIO:
            message = f"A step of {run.seconds:g} s is {ratio:.2f} times its prediction. "
            message += "It is used as given: check the time and the job of that run, or repeat it."
            yield PlanWarning(code="measurement-outlier", field="measurements", message=message)
    if (slowdown := view.corrections.link_slowdown()) and slowdown > SLOW_LINK:
        message = f"Relative to their predictions, the runs across pools took {slowdown:.2f} times "
        message += "as long as those within one. The link between the pools may be slower than "
        message += "described, or else another pool."
        yield PlanWarning(code="slow-across-pools", field="links", message=message)


def _modified_software(iteration: Iteration) -> Iterator[PlanWarning]:
    stages = iteration.plan.stages
    features = [("clusters", what, fix) for what, fix in iteration.transports.conflicts()][:1]
    if len({(stage.tensor, stage.recompute) for stage in stages}) > 1:
        features.append(("search.per_stage", "TP or recomputation per stage", "set it to `[]`"))
    if any(stage.extra_warmup for stage in stages):
        features.append(
            ("search.extra_warmup", "a deeper warm-up than that of 1F1B", "set it to 0")
        )
    if any(stage.ring and stage.ring.is_hierarchical for stage in iteration.stages):
        features.append(("training.collectives", "a hierarchical reduction", "set it to `flat`"))
    for field, what, fix in features:
        message = f"This plan cannot start on unmodified Megatron-LM and NCCL, which lack {what}. "
        message += f"Use a fork that has it, or change `{field}`: {fix}."
        yield PlanWarning(code="needs-modified-software", field=field, message=message)


def _blocking_sends(iteration: Iteration) -> Iterator[PlanWarning]:
    view, plan = iteration.view, iteration.plan
    is_plain = len(plan.stages) > 1 and not plan.stages[0].extra_warmup
    if view.model or view.sailor_fits or view.blocks_sends(1) or not is_plain:
        return
    seconds = Iteration(view, plan, simulate=False).simulate_blocking()
    if seconds > (1 + BLOCKING_SHARE) * iteration.time:
        yield PlanWarning(
            code="sends-may-block",
            field="training.framework",
            message="Sends between stages are assumed to overlap with compute. Megatron-LM's 1F1B "
            f"blocks on each send and would take {readable(seconds, DURATION)}. Set "
            "`training.framework: megatron` to plan for that.",
        )


def _unpaired_passes(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn if many expert exchanges have no pass of another micro-batch to hide behind.

    Megatron-LM's `combined_1f1b` pairs a forward and a backward pass only in the steady state.
    """
    view, plan = iteration.view, iteration.plan
    if not view.costs.prices_layouts or not iteration.layouts[0].overlaps_experts:
        return
    if len(plan.stages) == 1 and view.training.paired_passes:
        return  # They are priced.
    unpaired = iteration.depth(0) / (iteration.batches * plan.interleave)
    if 1 - unpaired >= FITTED_PAIRED_SHARE or iteration.is_measured:
        return

    job = view.uncorrected.training.model_copy(update={"overlap_experts": False})
    without_overlap = Iteration(view.uncorrected.with_fields(training=job), plan).time
    slowdown = unpaired * (without_overlap / Iteration(view.uncorrected, plan).time - 1)
    if slowdown > BLOCKING_SHARE:
        yield PlanWarning(
            code="expert-overlap-overstated",
            field="training.overlap_experts",
            message=f"{100 * unpaired:.0f} % of the passes have no other micro-batch to overlap "
            f"their expert exchanges with, so a step may take {100 * slowdown:.0f} % longer than "
            "predicted. Use more micro-batches, or measure the plan.",
        )


def _implausible_speed(iteration: Iteration, mfu: float) -> Iterator[PlanWarning]:
    view = iteration.view
    used = sorted(clusters_of(iteration.places))
    gain = max(_peak_gain(view, index) for index in used)
    if mfu * _executed_share(view) / gain <= PLAUSIBLE_MFU:
        return
    is_measured = all(view.constants[index].name in (SHIPPED, FITTED) for index in used)
    if is_measured and all(view.clusters[index].speed <= 1 for index in used):
        return  # Measurements stand behind these, and a long sequence may well reach that.
    fastest = max(used, key=lambda index: view.constants[index].matrix_efficiency)
    of_peak = "" if gain == 1 else f" of the {view.training.precision} peak"
    yield PlanWarning(
        code="mfu-implausible",
        field=f"clusters[{fastest}].calibration",
        message=f"The predicted MFU of {100 * mfu / gain:.0f} %{of_peak} is above the 56 % of the "
        "best published runs. Fit the calibration to your runs with "
        "`planner import training-runs`.",
    )


def mfu_at_peak(view: View) -> float:
    """Return an MFU that no run can exceed, in the job's precision."""
    return max(_peak_gain(view, index) for index in view.alive) / _executed_share(view)


def _peak_gain(view: View, index: int) -> float:
    """Return the peak of a cluster's GPU in the job's precision, divided by its 16-bit peak."""
    gpu = view.clusters[index].gpu
    peaks = {"bf16": gpu.peak, "nvfp4": gpu.peak_4bit}
    peak = peaks.get(view.training.precision, gpu.peak_8bit)
    return peak / gpu.peak if peak and gpu.peak else 1.0


def _executed_share(view: View) -> float:
    """Return the share of MFU's FLOP that is executed: FlashAttention skips masked scores."""
    model = view.model
    if model is None or not view.training.flash_attention:
        return 1.0
    return unmasked_share(view, model)


def _model_code(view: View) -> Iterator[PlanWarning]:
    family = family_of(view.transformer) if view.model and view.training.follows_family else {}
    of_fallback = None if view.training.fused_deltanet else family.get("fallback_caveat")
    if caveat := of_fallback or family.get("caveat"):
        yield PlanWarning(code="model-code-differs", field="model", message=caveat)


def _tied_embedding(iteration: Iteration) -> Iterator[PlanWarning]:
    view = iteration.view
    is_exchanged = len(iteration.places) > 1 and not view.training.adapter
    if iteration.exchange or not (view.model and view.model.tied and is_exchanged):
        return
    send = view.network.send(iteration.places[0], iteration.places[-1], iteration.plan.data)
    size = view.model.vocabulary * view.model.hidden * view.training.gradient_bytes
    if send is None:
        cost = "but they share no fabric"
    elif size * send.busy > NOTICEABLE_SHARE * iteration.time:
        cost = f"which adds about {size * send.busy:.2g} s that are not counted"
    else:
        return
    yield PlanWarning(
        code="tied-embedding-uncounted",
        field="model.tied",
        message=f"The first and last stage exchange the gradient of the tied embedding, {cost}. "
        "`model.tied: false` or `search.pipeline: 1` avoids this.",
    )


def window_warnings(view: View) -> Iterator[PlanWarning]:
    """Yield a warning if cost model 1 treats a sliding window as full attention."""
    model = view.model
    if model is None or model.window is None or model.window >= model.sequence:
        return
    if layers := len(model.transformer().window_layers):
        yield PlanWarning(
            code="window-as-full-attention",
            field="model.window",
            message=f"{layers} of {model.layers} layers see {model.window:,} of {model.sequence:,} "
            "tokens, but are costed as full attention, so their time is overstated.",
        )


def _assumed_links(iteration: Iteration) -> Iterator[PlanWarning]:
    # Stored data omits defaults, so only the name can tell that the default is the true rate.
    default = Gpu.model_fields["link_bandwidth"].default
    for index in sorted(_clusters_using_gpu_links(iteration)):
        cluster = iteration.view.clusters[index]
        field = f"clusters[{index}].gpu.link_bandwidth"
        if cluster.gpu.link == "measured" or cluster.gpu.package:
            continue
        if cluster.gpu.link in LINK_LIMITS:
            limit = LINK_LIMITS[cluster.gpu.link]
            if cluster.gpu.link == "pcie" and iteration.view.costs.prices_layouts:
                limit += " A typical loss is priced, so the true time may be shorter or longer."
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at up to "
                f"{readable(cluster.gpu.link_bandwidth, RATE)}. "
                f"{limit} Give the bus bandwidth that nccl-tests "
                f"measures: `gpu: {{base: {cluster.gpu.name}, link_bandwidth: ...}}`.",
            )
        elif cluster.gpu.link_bandwidth == default and "a100" not in cluster.gpu.name.lower():
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at "
                f"{readable(default, RATE)}, as over an A100's NVLink; PCIe is far slower. "
                f"Set `{field}`, or `gpu.name: A100` if that is the GPU.",
            )


def _clusters_using_gpu_links(iteration: Iteration) -> set[int]:
    """Return the clusters whose `gpu.link_bandwidth` enters the iteration time."""
    view = iteration.view
    used: set[int] = set()
    if view.sailor_fits:
        return used
    for place, stage in zip(iteration.places, iteration.stages, strict=True):
        for part in place.parts:
            per_node = view.clusters[part.cluster].gpus_per_node
            has_tensor_traffic = stage.collectives > 0 and per_node > 1
            has_gradient_traffic = stage.sync > 0 and part.replicas > 1 and per_node > place.tensor
            if has_tensor_traffic or has_gradient_traffic:
                used.add(part.cluster)
    for place, boundary in zip(iteration.places, iteration.boundaries, strict=False):
        if boundary.fabric == INSIDE and boundary.busy > 0:
            used.update(part.cluster for part in place.parts)
    return used


def _missing_sizes(iteration: Iteration) -> Iterator[PlanWarning]:
    view = iteration.view
    if view.model:
        return
    used = set()
    for place in iteration.places:
        for part in place.parts:
            cluster = view.clusters[part.cluster]
            config = (place.tensor, iteration.plan.micro_batch)
            cluster_key = (cluster.name, *config)
            used.add(cluster_key if cluster_key in view.profiles else (cluster.gpu.name, *config))
    effects = {
        "parameters": "model state and gradient synchronisation",
        "activations": "activation memory",
    }
    if len(iteration.places) > 1:
        effects["output"] = "transfers between stages"
    for index, (key, profile) in enumerate(view.profiles.items()):
        missing = [
            name for name in effects if not any(getattr(layer, name) for layer in profile.layers)
        ]
        if key in used and missing:
            yield PlanWarning(
                code="profile-size-missing",
                field=f"profiles[{index}].layers",
                message=f"Counted as zero: {', '.join(effects[name] for name in missing)}. "
                f"Add {', '.join(f'`{name}`' for name in missing)} to `profiles[{index}].layers`.",
            )
