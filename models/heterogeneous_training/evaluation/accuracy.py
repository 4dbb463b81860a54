"""Expected error and likely range of a predicted iteration time.

The *expected error* is the mean relative error of such predictions. The *likely range* is an
interval for the ratio of the real to the predicted time. Both rest on one of two sources:

- The user's *trials*, which are measured runs, if one of them ran under the same conditions as the
  plan. The error is then the scatter of their ratios.
- Otherwise the *constants* (calibration) of the cost model, which are fitted to measured runs, and
  state their held-out error for dense, FSDP and MoE runs. The constants that are *shipped* with the
  planner come from tuned benchmarks, so with them the range is widened towards slower times.

`accuracy_warnings` tells the user what makes the time of a plan less certain than usual.
"""

import math
from collections.abc import Iterator
from statistics import fmean

from planner.models.base.evaluation import PlanWarning
from planner.models.base.instance import digest
from planner.models.costs.adapters import adapts_experts
from planner.models.costs.layout import FSDP
from planner.models.costs.uncertainty import MEASURED_ERROR, SCALED_ERROR, TimeRange, slow_hardware
from planner.models.descriptions.shipped import SHIPPED, lacks_bf16, validation_notes
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.costs.degrees import Degrees, Kind
from planner.models.heterogeneous_training.costs.interconnect.topology import INSIDE
from planner.models.heterogeneous_training.costs.measured.trials import system_of
from planner.models.heterogeneous_training.costs.places import clusters_of
from planner.models.heterogeneous_training.evaluation.imbalance import routing_warnings
from planner.models.heterogeneous_training.evaluation.line_rate import line_rate_seconds
from planner.models.heterogeneous_training.input.machines import needs_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.simulation.transports import SOCKET
from planner.models.heterogeneous_training.view import View

WARNINGS = {
    "outside-validated-range": (
        "The time of such plans has a larger error, so its likely range is wider.",
        "TCP between nodes, several PCIe cards, a GPU without bf16, or an offloaded optimizer",
        "Measure the plan with `planner trials`.",
    ),
    "gpu-partly-validated": (
        "The constants of a GPU rest on a few published runs.",
        "`MI250X`",
        "Measure a few runs, and fit them with `planner import training-runs`.",
    ),
    "pipelines-share-nics": (
        "Several pipelines share the NICs of a node, and such runs were often slower.",
        "TP 2 and several stages on nodes with 8 GPUs and 4 NICs",
        "Measure this plan and the best one whose TP groups fill a node.",
    ),
    "gpu-lacks-bf16": (
        "The plan uses GPUs without bf16, whose time is predicted from their fp16 peak.",
        "`V100-32G`, `T4`",
        "Train in fp16 and without `flash_attention`, or leave these GPUs out.",
    ),
    "even-routing-assumed": (
        "Time and memory are predicted for even routing, as most published benchmarks enforce.",
        "any model with experts",
        "Expect a lower throughput and more memory, or calibrate on runs with real routing.",
    ),
    "expert-headroom-low": (
        "The plan runs out of memory before a GPU gets 1.5 times the mean expert load.",
        "a given plan, or a job for which no plan with that headroom was found",
        "Add GPUs or recomputation, or state the load that you expect as `job.expert_load`.",
    ),
}

KINDS = {"dense": "dense_error", "fsdp": "fsdp_error", "moe": "moe_error"}
"""The field of a calibration with the expected error of each kind of run."""

POOR_FIT = 0.25
"""Expected error above which a warning names the user's own constants; a tuning value."""
UNFITTED_ERROR = 0.25
"""Expected error with a fine-tuning option to which no shipped constant is fitted: about that of a
GPU without runs. Stored results depend on it."""
HOST_ERROR = 0.6
"""Expected error of the part of a step that waits for PCIe or the host's CPUs; a tuning value."""
ROUTING_SLOWDOWN = 1.25
"""Time with real over time with balanced routing, where that costs 20 % of the throughput."""


def trains_in_fp16(view: View, iteration: Iteration | None = None) -> bool:
    """Return whether the launch file trains in fp16 on the GPUs of a plan, or else on all GPUs."""
    used = _used_clusters(iteration) if iteration else view.alive
    # The launch files of Hugging Face's Trainer and of Megatron-LM can switch to fp16. They do so
    # if one of the GPUs lacks bf16.
    has_fp16 = view.training.uses_trainer or view.training.effective_framework == "megatron"
    return has_fp16 and needs_fp16(view.clusters[index] for index in used)


def kind_of(model: Transformer, plan: PipelinePlan) -> str:
    """Return which of the `KINDS` a plan is."""
    if model.moe_layers:
        return "moe"
    return "fsdp" if plan.effective_sharding in FSDP else "dense"


def _gpus(iteration: Iteration) -> int:
    """Return the number of GPUs that a plan uses."""
    return sum(layout.stage_gpus for layout in iteration.layouts)


def _used_clusters(iteration: Iteration) -> list[int]:
    """Return the indices of the clusters that a plan uses."""
    return sorted(clusters_of(iteration.places))


def _clusters_with_shipped_constants(iteration: Iteration) -> list[int]:
    """Return the clusters of a plan that the user has not calibrated."""
    constants = iteration.view.constants
    return [index for index in _used_clusters(iteration) if constants[index].name == SHIPPED]


def conditions_of(iteration: Iteration) -> str:
    """Return a digest of the precision, hardware and use of context parallelism of a plan.

    Trials store it as `MeasuredOn.conditions`, and narrow the range of plans with the same digest.
    """
    view = iteration.view
    used = _used_clusters(iteration)
    conditions = {system_of(view, index) for index in used}

    # The network matters only to a plan that leaves an NVLink domain.
    for index in used:
        if len(used) > 1 or _gpus(iteration) > view.network.width[index]:
            cluster = view.clusters[index]
            for nic in cluster.nics:
                conditions.add(f"{nic.protocol} {nic.count * nic.bandwidth:.3g}")
            for switches in cluster.switches.values():
                conditions |= {f"{switch.tier} {switch.uplinks:.3g}" for switch in switches}

    if iteration.plan.context > 1:
        conditions.add("context parallelism")
    return f"{view.training.precision}-{digest(sorted(conditions))[:8]}"


def _has_similar_trial(iteration: Iteration) -> bool:
    """Return whether the plan itself has run, or another plan under the same conditions."""
    if iteration.is_measured:
        return True
    trial_conditions = iteration.scaling.conditions
    return bool(trial_conditions) and conditions_of(iteration) in trial_conditions


def expected_error(iteration: Iteration) -> float | None:
    """Return the mean relative error that is expected of the predicted time of a plan.

    It is `None` if there is no similar trial, and the constants of a cluster state no error.
    """
    if not _has_similar_trial(iteration):
        return _error_of_constants(iteration)

    if iteration.is_measured:
        typical_ratio = iteration.ratio
        min_error = MEASURED_ERROR
    else:
        typical_ratio = iteration.scaling.median
        min_error = SCALED_ERROR

    # `evidence` has the trials on which the time rests, each with its measured over predicted time.
    scatter = fmean(abs(math.log(trial.ratio / typical_ratio)) for trial in iteration.evidence)
    return max(scatter, min_error)


def _error_of_constants(iteration: Iteration) -> float | None:
    """Return the largest error that the constants of a plan's clusters state for its kind."""
    view = iteration.view
    kind = kind_of(view.transformer, iteration.plan)
    if kind == "dense" and iteration.layouts[0].follows_torchtitan:
        kind = "fsdp"  # TorchTitan uses FSDP under every `sharding`.
    errors = [getattr(view.constants[index], KINDS[kind]) for index in _used_clusters(iteration)]

    # The shipped errors do not cover waiting for the host, or options that no fitted run had. Such
    # a plan gets at least a blend of two assumed errors, weighted by the share that waits.
    host_share = _host_share(iteration) if view.training.uses_trainer else 0.0
    is_outside_fit = host_share or _unfitted_options(view)
    if is_outside_fit and _clusters_with_shipped_constants(iteration):
        errors.append(host_share * HOST_ERROR + (1 - host_share) * UNFITTED_ERROR)
    return None if None in errors else float(max(errors))


def _unfitted_options(view: View) -> list[str]:
    """Return the fine-tuning options of a job that no run behind the shipped constants had."""
    job = view.training
    options = {
        "`offload: optimizer`, which depends on the host's CPUs and PCIe": job.offload != "none",
        "`offload_weights`, which depends on PCIe": job.offload_weights,
        "`int8` weights, which are priced as if dequantised": job.frozen_precision == "int8",
        "`quantised_experts`": job.quantised_experts,
        "adapters on routed experts": job.adapter and adapts_experts(view.transformer, job),
        "`optimizer: muon`": job.optimizer == "muon",
        f"adapters with `framework: {job.framework}`": job.adapter and not job.uses_trainer,
    }
    return [name for name, is_used in options.items() if is_used]


def _host_share(iteration: Iteration) -> float:
    """Return the share of a step that waits for PCIe or an offloaded optimizer.

    This is for Hugging Face's Trainer, whose plans have a single stage.
    """
    view = iteration.view
    stage = iteration.stages[0]

    host_seconds = 0.0
    if view.training.offload != "none" or view.training.offload_weights:
        host_seconds = stage.update
    if any(view.clusters[index].gpu.link == "pcie" for index in _used_clusters(iteration)):
        host_seconds += iteration.batches * stage.collectives + stage.sync

    step_seconds = iteration.batches * stage.work + stage.sync + stage.update
    return host_seconds / step_seconds


def time_range(iteration: Iteration) -> TimeRange | None:
    """Return the likely range of real over predicted time; `None` if the error is unknown."""
    error = expected_error(iteration)
    if error is None:
        return None

    if _has_similar_trial(iteration) or not _clusters_with_shipped_constants(iteration):
        likely = TimeRange.of(error)
    else:
        likely = _untried_range(iteration, error)

    # No run is faster than the line rate of its network allows.
    likely = likely.at_least(line_rate_seconds(iteration) / iteration.time)

    # The predicted time has been multiplied by `iteration.ratio`, from the trials. The range must
    # hold every run of a measured plan, and the unscaled prediction if that ratio is doubtful.
    if iteration.is_measured:
        likely = likely.including(*(trial.ratio / iteration.ratio for trial in iteration.evidence))
    elif _rests_on_an_outlier(iteration):
        likely = likely.including(1 / iteration.ratio)

    # A trial with even routing does not show the imbalance of a trained router, which is slower.
    has_evenly_routed_trial = any(not trial.real_routing for trial in iteration.evidence)
    if iteration.view.transformer.moe_layers and has_evenly_routed_trial:
        likely = likely.including(ROUTING_SLOWDOWN)
    return likely


def _untried_range(iteration: Iteration, error: float) -> TimeRange:
    """Return the range of a prediction from the shipped constants, without a similar trial."""
    return TimeRange.untried(error, on_slow_hardware=any(_slow_hardware(iteration)))


def _rests_on_an_outlier(iteration: Iteration) -> bool:
    """Return whether a time is scaled by trials of one other strategy that ran outside the range.

    The cause, such as a slow link under tensor parallelism, may not affect this plan at all.
    """
    given = iteration.view.given
    tried_kinds = {Kind.of(given, Degrees.of(trial.plan)) for trial in iteration.evidence}
    if len(tried_kinds) != 1 or Kind.of(given, Degrees.of(iteration.plan)) in tried_kinds:
        return False

    usual_range = _untried_range(iteration, _error_of_constants(iteration) or 0.0)
    return not usual_range.low <= iteration.ratio <= usual_range.high


def _slow_hardware(iteration: Iteration) -> list[str]:
    """Return phrases for the GPUs and links of a plan on which published runs were slowest."""
    gpus = [iteration.view.clusters[index].gpu for index in _used_clusters(iteration)]
    names_and_links = [(gpu.name, gpu.link) for gpu in gpus]
    return slow_hardware(names_and_links, _gpus(iteration), uses_tcp=_uses_tcp(iteration))


def _uses_tcp(iteration: Iteration) -> bool:
    """Return whether TCP carries traffic within a cluster, or gradients between clusters."""
    network = iteration.view.network
    transports = iteration.transports
    for cluster in _used_clusters(iteration):
        hop = network.hop((cluster,))
        is_tcp = hop is not None and network.nics[cluster][hop.fabric].protocol == "tcp"
        if is_tcp and transports.leaves_node(cluster):
            return True
    return SOCKET in transports.reductions


def accuracy_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Yield a warning for each thing that makes the predicted time of a plan less certain."""
    view = iteration.view
    uncalibrated = _clusters_with_shipped_constants(iteration)

    if causes := ", and with ".join(_causes_of_larger_errors(iteration)):
        field = f"clusters[{uncalibrated[0]}].calibration" if uncalibrated else "model"
        message = f"The time is less certain with {causes}."
        yield PlanWarning(code="outside-validated-range", field=field, message=message)

    # Clusters with the same GPU have the same notes, and each note is given once.
    cluster_of_note = {}
    for cluster in uncalibrated:
        for note in validation_notes(view.clusters[cluster].gpu):
            cluster_of_note[note] = cluster
    for note, cluster in cluster_of_note.items():
        field = f"clusters[{cluster}].calibration"
        yield PlanWarning(code="gpu-partly-validated", field=field, message=note)

    for cluster in _used_clusters(iteration):
        gpu_name = view.clusters[cluster].gpu.name
        if lacks_bf16(gpu_name):
            yield PlanWarning(
                code="gpu-lacks-bf16",
                field=f"clusters[{cluster}].gpu",
                message=f"`{gpu_name}` has no bf16 tensor cores{_fp16_advice(iteration)}.",
            )
            break

    if any(_pipelines_share_nics(iteration, cluster) for cluster in uncalibrated):
        yield PlanWarning(
            code="pipelines-share-nics",
            field="search.tensor",
            message="A step may take 10 to 65 % longer than predicted, because several pipelines "
            "share the NICs of a node. That happened in 9 of 22 runs published with vTrain. Runs "
            "in which a TP group filled the node were predicted within 7 %.",
        )

    if view.transformer.moe_layers:
        yield from routing_warnings(iteration, is_calibrated=not uncalibrated)


def _causes_of_larger_errors(iteration: Iteration) -> Iterator[str]:
    """Yield the conditions of a plan under which predictions miss by more than usual."""
    view = iteration.view
    error = _error_of_constants(iteration) or 0.0
    has_own_constants = any(
        view.constants[index].name != SHIPPED for index in _used_clusters(iteration)
    )
    if error > POOR_FIT and has_own_constants:
        yield f"a calibration that is expected to miss such runs by {100 * error:.0f} %"

    if _clusters_with_shipped_constants(iteration) and not _has_similar_trial(iteration):
        yield from _unfitted_options(view)
        yield from _slow_hardware(iteration)


def _fp16_advice(iteration: Iteration) -> str:
    """Return the rest of the warning on a GPU without bf16."""
    if trains_in_fp16(iteration.view, iteration):
        advice = ", so the launch file trains in fp16, in which some models (Gemma 3) overflow"
    else:
        advice = ", so edit the launch file to train the whole job in fp16"

    if iteration.view.training.flash_attention:
        advice += ". It cannot run FlashAttention 2 either, on which time and memory rest"
    return advice


def _pipelines_share_nics(iteration: Iteration, index: int) -> bool:
    """Return whether several TP groups of a node send between stages over fewer NICs than GPUs."""
    cluster = iteration.view.clusters[index]
    if cluster.gpu.package:  # Such runs on MI250X, whose dies share a NIC, were predicted well.
        return False

    sends_use_nics = any(boundary.fabric != INSIDE for boundary in iteration.boundaries)
    groups_share_node = any(
        1 < layout.tensor < cluster.gpus_per_node and layout.replicas > 1
        for layout in iteration.layouts
    )
    nics = max((nic.count for nic in cluster.nics), default=0)
    return sends_use_nics and groups_share_node and nics < cluster.gpus_per_node
