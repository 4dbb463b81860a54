"""Expected error and likely range of a predicted iteration time.

The constants of cost model 2 are fitted to measured runs. A plan gets the held-out error of its
kind of run (dense, FSDP or MoE). Its range has a slow end for untuned jobs until a trial has run.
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
from planner.models.heterogeneous_training.costs.corrections import system_of
from planner.models.heterogeneous_training.costs.degrees import Degrees, Kind
from planner.models.heterogeneous_training.costs.network import INSIDE, clusters_of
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
"""Expected error above which a user's own constants are reported."""
UNFITTED_ERROR = 0.25
"""Expected error with a fine-tuning option to which no shipped constant is fitted: about that of a
GPU without runs. Stored results depend on it."""
HOST_ERROR = 0.6
"""Expected error of the part of a step that waits for PCIe or the host's CPUs."""
ROUTING_SLOWDOWN = 1.25
"""Time with real over time with balanced routing, where that costs 20 % of the throughput."""


def trains_in_fp16(view: View, iteration: Iteration | None = None) -> bool:
    """Return whether the launch file trains in fp16 on the GPUs of a plan, or else on all GPUs."""
    used = _used_clusters(iteration) if iteration else view.alive
    has_fp16 = view.training.uses_trainer or view.training.effective_framework == "megatron"
    return has_fp16 and needs_fp16(view.clusters[index] for index in used)


def kind_of(model: Transformer, plan: PipelinePlan) -> str:
    """Return which of the `KINDS` a plan is."""
    if model.moe_layers:
        return "moe"
    return "fsdp" if plan.effective_sharding in FSDP else "dense"


def _gpus(iteration: Iteration) -> int:
    return sum(layout.stage_gpus for layout in iteration.layouts)


def _used_clusters(iteration: Iteration) -> list[int]:
    return sorted(clusters_of(iteration.places))


def _unfitted_options(view: View) -> list[str]:
    """Return the fine-tuning options of a job that no run behind the shipped constants had."""
    job = view.training
    present = {
        "`offload: optimizer`, which depends on the host's CPUs and PCIe": job.offload != "none",
        "`offload_weights`, which depends on PCIe": job.offload_weights,
        "`int8` weights, which are priced as if dequantised": job.frozen_precision == "int8",
        "`quantised_experts`": job.quantised_experts,
        "adapters on routed experts": job.adapter and adapts_experts(view.transformer, job),
        "`optimizer: muon`": job.optimizer == "muon",
        f"adapters with `framework: {job.framework}`": job.adapter and not job.uses_trainer,
    }
    return [name for name, is_present in present.items() if is_present]


def _host_share(iteration: Iteration) -> float:
    """Return the share of a step of Trainer that waits for PCIe or an offloaded optimizer."""
    view, stage = iteration.view, iteration.stages[0]
    seconds = (
        stage.update if view.training.offload != "none" or view.training.offload_weights else 0.0
    )
    if any(view.clusters[index].gpu.link == "pcie" for index in _used_clusters(iteration)):
        seconds += iteration.batches * stage.collectives + stage.sync
    return seconds / (iteration.batches * stage.work + stage.sync + stage.update)


def conditions_of(iteration: Iteration) -> str:
    """Return `MeasuredOn.conditions` for a plan."""
    view, used = iteration.view, _used_clusters(iteration)
    parts = {system_of(view, index) for index in used}
    for index in used:
        if len(used) > 1 or _gpus(iteration) > view.network.width[index]:
            parts |= {
                f"{x.protocol} {x.count * x.bandwidth:.3g}" for x in view.clusters[index].nics
            }
            for switches in view.clusters[index].switches.values():
                parts |= {f"{x.tier} {x.uplinks:.3g}" for x in switches}
    if iteration.plan.context > 1:
        parts.add("context parallelism")
    return f"{view.training.precision}-{digest(sorted(parts))[:8]}"


def _has_similar_trial(iteration: Iteration) -> bool:
    known = iteration.scaling.conditions
    return iteration.is_measured or (bool(known) and conditions_of(iteration) in known)


def expected_error(iteration: Iteration) -> float | None:
    """Return the mean relative error of the time of such plans, of the least certain cluster.

    It is `None` if the constants of a cluster come without one.
    """
    if _has_similar_trial(iteration):
        centre = iteration.ratio if iteration.is_measured else iteration.scaling.median
        scatter = fmean(abs(math.log(run.ratio / centre)) for run in iteration.evidence)
        return max(scatter, MEASURED_ERROR if iteration.is_measured else SCALED_ERROR)
    return _error_of_constants(iteration)


def _error_of_constants(iteration: Iteration) -> float | None:
    kind = kind_of(iteration.view.transformer, iteration.plan)
    field = KINDS["fsdp" if kind == "dense" and iteration.layouts[0].follows_torchtitan else kind]
    constants = [iteration.view.constants[cluster] for cluster in _used_clusters(iteration)]
    errors = [getattr(each, field) for each in constants]
    on_host = _host_share(iteration) if iteration.view.training.uses_trainer else 0.0
    if (on_host or _unfitted_options(iteration.view)) and any(x.name == SHIPPED for x in constants):
        errors.append(on_host * HOST_ERROR + (1 - on_host) * UNFITTED_ERROR)
    return None if None in errors else float(max(errors))


def time_range(iteration: Iteration) -> TimeRange | None:
    """Return the likely range of the real time; `None` if the expected error is unknown."""
    if (error := expected_error(iteration)) is None:
        return None
    if _has_similar_trial(iteration) or not _with_shipped_constants(iteration):
        likely = TimeRange.of(error)
    else:
        likely = _untried_range(iteration, error)
    likely = likely.at_least(line_rate_seconds(iteration) / iteration.time)
    if iteration.is_measured:
        likely = likely.including(*(run.ratio / iteration.ratio for run in iteration.evidence))
    elif _rests_on_an_outlier(iteration):
        likely = likely.including(1 / iteration.ratio)
    if iteration.view.transformer.moe_layers and any(
        not run.real_routing for run in iteration.evidence
    ):
        likely = likely.including(ROUTING_SLOWDOWN)
    return likely


def _untried_range(iteration: Iteration, error: float) -> TimeRange:
    return TimeRange.untried(error, on_slow_hardware=any(_slow_hardware(iteration)))


def _rests_on_an_outlier(iteration: Iteration) -> bool:
    """Return whether a time is scaled by one other kind of layout, which ran outside its range.

    The cause, such as a slow link under tensor parallelism, may not affect this plan at all.
    """
    view = iteration.view
    kinds = {Kind.of(view.given, Degrees.of(run.plan)) for run in iteration.evidence}
    if len(kinds) != 1 or Kind.of(view.given, Degrees.of(iteration.plan)) in kinds:
        return False
    usual = _untried_range(iteration, _error_of_constants(iteration) or 0.0)
    return not usual.low <= iteration.ratio <= usual.high


def _causes_of_larger_errors(iteration: Iteration) -> Iterator[str]:
    """Yield the conditions of a plan under which predictions miss by more than usual."""
    yield from _poor_fit(iteration)
    if _with_shipped_constants(iteration) and not _has_similar_trial(iteration):
        yield from _unfitted_options(iteration.view)
        yield from _slow_hardware(iteration)


def _slow_hardware(iteration: Iteration) -> list[str]:
    gpus = [iteration.view.clusters[index].gpu for index in _used_clusters(iteration)]
    named = [(gpu.name, gpu.link) for gpu in gpus]
    return slow_hardware(named, _gpus(iteration), uses_tcp=_uses_tcp(iteration))


def _poor_fit(iteration: Iteration) -> Iterator[str]:
    view, error = iteration.view, _error_of_constants(iteration) or 0.0
    if error > POOR_FIT and any(
        view.constants[x].name != SHIPPED for x in _used_clusters(iteration)
    ):
        yield f"a calibration that is expected to miss such runs by {100 * error:.0f} %"


def _with_shipped_constants(iteration: Iteration) -> list[int]:
    return [x for x in _used_clusters(iteration) if iteration.view.constants[x].name == SHIPPED]


def _uses_tcp(iteration: Iteration) -> bool:
    """Return whether sockets carry more than the pipeline's sends between clusters."""
    network, transports = iteration.view.network, iteration.transports
    for cluster in _used_clusters(iteration):
        hop = network.hop((cluster,))
        is_tcp = hop is not None and network.nics[cluster][hop.fabric].protocol == "tcp"
        if is_tcp and transports.leaves_node(cluster):
            return True
    return SOCKET in transports.reductions


def accuracy_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Yield what makes the time of a plan under cost model 2 less certain."""
    view = iteration.view
    with_shipped_constants = _with_shipped_constants(iteration)
    if cases := ", and with ".join(_causes_of_larger_errors(iteration)):
        yield PlanWarning(
            code="outside-validated-range",
            field=f"clusters[{with_shipped_constants[0]}].calibration"
            if with_shipped_constants
            else "model",
            message=f"The time is less certain with {cases}.",
        )
    notes = {
        note: cluster
        for cluster in with_shipped_constants
        for note in validation_notes(view.clusters[cluster].gpu)
    }
    for note, cluster in notes.items():
        field = f"clusters[{cluster}].calibration"
        yield PlanWarning(code="gpu-partly-validated", field=field, message=note)
    for cluster in _used_clusters(iteration):
        if lacks_bf16(name := view.clusters[cluster].gpu.name):
            yield PlanWarning(
                code="gpu-lacks-bf16",
                field=f"clusters[{cluster}].gpu",
                message=f"`{name}` has no bf16 tensor cores{_fp16_advice(iteration)}.",
            )
            break
    if any(_shares_nics(iteration, cluster) for cluster in with_shipped_constants):
        yield PlanWarning(
            code="pipelines-share-nics",
            field="search.tensor",
            message="A step may take longer than predicted, because several pipelines share the "
            "NICs of a node. In 9 of 22 such published runs (vTrain), it took 10 to 65 % longer. "
            "Where a TP group filled the node, the prediction was within 7 %.",
        )
    if view.transformer.moe_layers:
        yield from routing_warnings(iteration, is_calibrated=not with_shipped_constants)


def _fp16_advice(iteration: Iteration) -> str:
    """Return the rest of the warning on a GPU without bf16."""
    advice = ", so edit the launch file to train the whole job in fp16"
    if trains_in_fp16(iteration.view, iteration):
        advice = ", so the launch file trains in fp16, in which some models (Gemma 3) overflow"
    if iteration.view.training.flash_attention:
        advice += ". It cannot run FlashAttention 2 either, on which time and memory rest"
    return advice


def _shares_nics(iteration: Iteration, cluster: int) -> bool:
    """Return whether several tensor groups send between stages over fewer NICs than GPUs."""
    view = iteration.view
    width = view.clusters[cluster].gpus_per_node
    crosses_nodes = any(boundary.fabric != INSIDE for boundary in iteration.boundaries)
    has_neighbours = any(
        1 < layout.tensor < width and layout.replicas > 1 for layout in iteration.layouts
    )
    nics = max((nic.count for nic in view.clusters[cluster].nics), default=0)
    # Such runs on MI250X, whose dies share a NIC, were predicted well.
    return (
        crosses_nodes and has_neighbours and nics < width and not view.clusters[cluster].gpu.package
    )
