"""Warnings on a plan: why a real iteration may take longer or need more memory than predicted.

`warnings_of` runs one check after the other on a simulated iteration. Each check looks for an
assumption of the cost model that may not hold for the plan. `WARNINGS` documents each code, with
its meaning, an example and a suggested fix.

The layers of an instance are either measured (`profiles`) or predicted from a `model`, by cost
model 1 or by cost model 2 (`prices_layouts`). MFU is model FLOP utilisation.
"""

from collections.abc import Iterator

from planner.models.base.evaluation import Metric, PlanWarning
from planner.models.base.quantities import DURATION, RATE
from planner.models.base.readable import readable
from planner.models.costs.passes import FITTED_PAIRED_SHARE
from planner.models.descriptions.hardware import LINK_LIMITS
from planner.models.descriptions.hf_modules import family_of
from planner.models.descriptions.shipped import FITTED, SHIPPED
from planner.models.heterogeneous_training.costs.corrections import SLOW_LINK
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE
from planner.models.heterogeneous_training.costs.places import clusters_of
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
"""A little above the 56 % of the best published runs."""

# The following thresholds are tuning values.
LOWEST_USUAL_RATIO = 2 / 3
HIGHEST_USUAL_RATIO = 3
"""A run whose measured over predicted time lies outside these two is reported as an outlier."""
NOTICEABLE_EXCHANGE = 0.01
"""The share of an iteration above which an uncounted exchange of a tied embedding is reported."""
NOTICEABLE_SLOWDOWN = 0.02
"""The share of an iteration above which an optimistic assumption on overlap is reported."""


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
    """Warn of measured runs that are far from their predictions."""
    for run in view.corrections.timed:
        ratio = run.seconds / run.on.predicted_time
        if not LOWEST_USUAL_RATIO <= ratio <= HIGHEST_USUAL_RATIO:
            message = f"A step of {run.seconds:g} s is {ratio:.2f} times its prediction. "
            message += "It is used as given: check the time and the job of that run, or repeat it."
            yield PlanWarning(code="measurement-outlier", field="measurements", message=message)

    slowdown = view.corrections.link_slowdown()
    if slowdown is not None and slowdown > SLOW_LINK:
        message = f"Relative to their predictions, the runs across pools took {slowdown:.2f} times "
        message += "as long as those within one. The link between the pools may be slower than "
        message += "described, or else another pool."
        yield PlanWarning(code="slow-across-pools", field="links", message=message)


def _modified_software(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn of each feature of a plan that unmodified Megatron-LM and NCCL lack."""
    for feature, fix in iteration.transports.conflicts():
        yield _missing_feature("clusters", feature, fix)
        break  # Of the conflicts between NCCL's networks, only the first is reported.

    stages = iteration.plan.stages
    if len({(stage.tensor, stage.recompute) for stage in stages}) > 1:
        yield _missing_feature(
            "search.per_stage", "TP or recomputation per stage", "set it to `[]`"
        )
    if any(stage.extra_warmup for stage in stages):
        yield _missing_feature(
            "search.extra_warmup", "a deeper warm-up than that of 1F1B", "set it to 0"
        )
    if any(stage.ring and stage.ring.is_hierarchical for stage in iteration.stages):
        yield _missing_feature(
            "training.collectives", "a hierarchical reduction", "set it to `flat`"
        )


def _missing_feature(field: str, feature: str, fix: str) -> PlanWarning:
    """Return the warning on a feature that needs a fork; `fix` is how to change `field` instead."""
    message = f"This plan cannot start on unmodified Megatron-LM and NCCL, which lack {feature}. "
    message += f"Use a fork that has it, or change `{field}`: {fix}."
    return PlanWarning(code="needs-modified-software", field=field, message=message)


def _blocking_sends(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn if a plan of profiled layers is timed with overlapping sends, but blocking is slower."""
    view = iteration.view
    plan = iteration.plan
    # With `sailor_fits`, Sailor's formula gives the time, and no schedule is simulated.
    if view.model or view.sailor_fits or view.blocks_sends(interleave=1):
        return
    is_plain_pipeline = len(plan.stages) > 1 and not plan.stages[0].extra_warmup
    if not is_plain_pipeline:
        return

    seconds = Iteration(view, plan, simulate=False).simulate_blocking()
    if seconds > (1 + NOTICEABLE_SLOWDOWN) * iteration.time:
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
    view = iteration.view
    plan = iteration.plan
    if not view.costs.prices_layouts or not iteration.layouts[0].overlaps_experts:
        return
    if len(plan.stages) == 1 and view.training.paired_passes:
        return  # The cost model already counts the unpaired passes of a single stage.

    # The first stage runs `depth` forward passes alone in its warm-up, and as many backward passes
    # while it drains. The constants were fitted to runs in which at least `FITTED_PAIRED_SHARE` of
    # the passes were paired, so they already cover the rest.
    unpaired_share = iteration.depth(0) / (iteration.batches * plan.interleave)
    if 1 - unpaired_share >= FITTED_PAIRED_SHARE or iteration.is_measured:
        return

    # The unpaired passes gain nothing from overlap, so their share of the predicted gain is lost.
    job = view.uncorrected.training.model_copy(update={"overlap_experts": False})
    time_without_overlap = Iteration(view.uncorrected.with_fields(training=job), plan).time
    time_with_overlap = Iteration(view.uncorrected, plan).time
    slowdown = unpaired_share * (time_without_overlap / time_with_overlap - 1)
    if slowdown > NOTICEABLE_SLOWDOWN:
        yield PlanWarning(
            code="expert-overlap-overstated",
            field="training.overlap_experts",
            message=f"{100 * unpaired_share:.0f} % of the passes have no other micro-batch to "
            f"overlap their expert exchanges with, so a step may take {100 * slowdown:.0f} % "
            "longer than predicted. Use more micro-batches, or measure the plan.",
        )


def _implausible_speed(iteration: Iteration, mfu: float) -> Iterator[PlanWarning]:
    """Warn if the predicted MFU is above that of any published run."""
    view = iteration.view
    used = sorted(clusters_of(iteration.places))

    # MFU refers to the 16-bit peak, and counts masked attention scores. Take both effects out.
    peak_gain = max(_peak_gain(view, index) for index in used)
    if mfu * _executed_share(view) / peak_gain <= PLAUSIBLE_MFU:
        return

    # Constants that are fitted to runs are trusted, since a long sequence may well reach such MFU.
    are_fitted = all(view.constants[index].name in (SHIPPED, FITTED) for index in used)
    if are_fitted and all(view.clusters[index].speed <= 1 for index in used):
        return

    fastest = max(used, key=lambda index: view.constants[index].matrix_efficiency)
    of_peak = "" if peak_gain == 1 else f" of the {view.training.precision} peak"
    yield PlanWarning(
        code="mfu-implausible",
        field=f"clusters[{fastest}].calibration",
        message=f"The predicted MFU of {100 * mfu / peak_gain:.0f} %{of_peak} is above the 56 % of "
        "the best published runs. Fit the calibration to your runs with "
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
    """Warn of any known caveat of the `transformers` code of the model's family."""
    if not view.model or not view.training.follows_family:
        return

    # Without the fused kernels of Gated DeltaNet, the caveat on the fallback code comes first.
    family = family_of(view.transformer)
    fallback_caveat = None if view.training.fused_deltanet else family.get("fallback_caveat")
    if caveat := fallback_caveat or family.get("caveat"):
        yield PlanWarning(code="model-code-differs", field="model", message=caveat)


def _tied_embedding(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn if the time leaves out a costly exchange of a tied embedding's gradient."""
    view = iteration.view
    model = view.model
    if model is None or not model.tied:
        return
    needs_exchange = len(iteration.places) > 1 and not view.training.adapter
    is_counted = iteration.exchange != 0
    if not needs_exchange or is_counted:
        return

    send = view.network.send(iteration.places[0], iteration.places[-1], iteration.plan.data)
    gradient_bytes = model.vocabulary * model.hidden * view.training.gradient_bytes
    if send is None:
        consequence = "but they share no fabric"
    elif gradient_bytes * send.busy > NOTICEABLE_EXCHANGE * iteration.time:
        consequence = f"which adds about {gradient_bytes * send.busy:.2g} s that are not counted"
    else:
        return

    yield PlanWarning(
        code="tied-embedding-uncounted",
        field="model.tied",
        message="The first and last stage exchange the gradient of the tied embedding, "
        f"{consequence}. `model.tied: false` or `search.pipeline: 1` avoids this.",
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
    """Warn if the time depends on a bandwidth between a node's GPUs that was not measured."""
    default_bandwidth = Gpu.model_fields["link_bandwidth"].default
    for index in sorted(_clusters_using_gpu_links(iteration)):
        cluster = iteration.view.clusters[index]
        field = f"clusters[{index}].gpu.link_bandwidth"
        if cluster.gpu.link == "measured" or cluster.gpu.package:
            continue

        if cluster.gpu.link in LINK_LIMITS:
            # On such links, the given bandwidth is only an upper limit.
            reason = LINK_LIMITS[cluster.gpu.link]
            if cluster.gpu.link == "pcie" and iteration.view.costs.prices_layouts:
                reason += " A typical loss is priced, so the true time may be shorter or longer."
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at up to "
                f"{readable(cluster.gpu.link_bandwidth, RATE)}. "
                f"{reason} Give the bus bandwidth that nccl-tests "
                f"measures: `gpu: {{base: {cluster.gpu.name}, link_bandwidth: ...}}`.",
            )
            continue

        # The default is the rate of an A100. Stored instances omit defaults, so only the name of
        # the GPU can tell that this is its true rate.
        is_a100 = "a100" in cluster.gpu.name.lower()
        if cluster.gpu.link_bandwidth == default_bandwidth and not is_a100:
            yield PlanWarning(
                code="gpu-link-assumed",
                field=field,
                message=f"GPUs in a node of `{cluster.name}` are assumed to communicate at "
                f"{readable(default_bandwidth, RATE)}, as over an A100's NVLink; PCIe is far "
                f"slower. Set `{field}`, or `gpu.name: A100` if that is the GPU.",
            )


def _clusters_using_gpu_links(iteration: Iteration) -> set[int]:
    """Return the clusters whose `gpu.link_bandwidth` enters the iteration time."""
    view = iteration.view
    used: set[int] = set()
    if view.sailor_fits:  # Sailor's bandwidth curves replace all links.
        return used

    for place, stage in zip(iteration.places, iteration.stages, strict=True):
        for part in place.parts:
            per_node = view.clusters[part.cluster].gpus_per_node
            has_tensor_traffic = stage.collectives > 0 and per_node > 1
            has_gradient_traffic = stage.sync > 0 and part.replicas > 1 and per_node > place.tensor
            if has_tensor_traffic or has_gradient_traffic:
                used.add(part.cluster)

    # Pipeline sends within a node use the link too. Boundary i follows stage i; their numbers
    # differ because there is a boundary after each chunk but the last.
    for place, boundary in zip(iteration.places, iteration.boundaries, strict=False):
        if boundary.fabric == INSIDE and boundary.busy > 0:
            used.update(part.cluster for part in place.parts)
    return used


def _missing_sizes(iteration: Iteration) -> Iterator[PlanWarning]:
    """Warn of each profile in use that leaves one of the sizes of its layers at zero throughout."""
    view = iteration.view
    if view.model:
        return

    # What each field of a profiled layer is needed for.
    effects = {
        "parameters": "model state and gradient synchronisation",
        "activations": "activation memory",
    }
    if len(iteration.places) > 1:
        effects["output"] = "transfers between stages"

    used_keys = _used_profiles(iteration)
    for index, (key, profile) in enumerate(view.profiles.items()):
        if key not in used_keys:
            continue
        missing = [
            name for name in effects if not any(getattr(layer, name) for layer in profile.layers)
        ]
        if missing:
            uncounted = ", ".join(effects[name] for name in missing)
            names = ", ".join(f"`{name}`" for name in missing)
            yield PlanWarning(
                code="profile-size-missing",
                field=f"profiles[{index}].layers",
                message=f"Counted as zero: {uncounted}. Add {names} to `profiles[{index}].layers`.",
            )


def _used_profiles(iteration: Iteration) -> set[tuple[str, int, int]]:
    """Return the keys of the profiles that a plan uses: name, TP degree and micro-batch size."""
    view = iteration.view
    keys = set()
    for place in iteration.places:
        for part in place.parts:
            # A profile for the cluster takes precedence over one for its GPU type.
            cluster = view.clusters[part.cluster]
            key = (cluster.name, place.tensor, iteration.plan.micro_batch)
            if key not in view.profiles:
                key = (cluster.gpu.name, place.tensor, iteration.plan.micro_batch)
            keys.add(key)
    return keys
