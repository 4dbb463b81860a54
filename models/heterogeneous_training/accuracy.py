"""Expected error and likely range of a predicted iteration time.

The constants of cost model 2 are fitted to measured runs. A plan gets the held-out error of its
kind of run (dense, FSDP or MoE), and a wider range if its GPU, framework, features or sizes lie
outside those runs.
"""

import math
import re
from collections.abc import Iterable, Iterator
from statistics import fmean

from planner.models.base.evaluation import PlanWarning
from planner.models.base.instance import digest
from planner.models.costs.adapters import adapts_experts
from planner.models.costs.layout import FSDP
from planner.models.costs.uncertainty import MEASURED_ERROR, SCALED_ERROR, TimeRange
from planner.models.descriptions.cluster import Pool
from planner.models.descriptions.names import normalised
from planner.models.descriptions.shipped import SHIPPED, family_of, shipped_table, validation_notes
from planner.models.descriptions.transformer import Transformer
from planner.models.heterogeneous_training.corrections import system_of
from planner.models.heterogeneous_training.costs.network import INSIDE
from planner.models.heterogeneous_training.imbalance import imbalance_words
from planner.models.heterogeneous_training.iteration import Iteration
from planner.models.heterogeneous_training.machines import Cluster
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.view import View

WARNINGS = {
    "outside-validated-range": (
        "The plan differs from all calibration runs, so its likely range is wider.",
        "a GPU without published runs, Mamba-2 layers, or several kinds of GPU",
        "Measure a few runs, and fit them with `planner import training-runs`.",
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
        "Train in fp16 and edit the launch file, or leave these GPUs out.",
    ),
    "even-routing-assumed": (
        "Tokens are assumed to be evenly balanced over experts, as most published benchmarks "
        "enforce.",
        "any model with experts",
        "Expect a lower throughput and more memory, or calibrate on runs with real routing.",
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
FEWEST_TOKENS = 1024
"""Tokens of a tensor group in the smallest measured micro-batch."""
FEWEST_CONTEXT_TOKENS = 4096
"""Tokens of a sample on a context rank in the measured run with the fewest."""

_WITHOUT_BF16 = re.compile(r"(nvidia)?(tesla)?(v100|t4)")
_NEVER_MEASURED = (
    "sparse_attention",
    "linear_attention",
    "mamba",
    "latent_experts",
    "full_attention_heads",
)


def trains_in_fp16(view: View, iteration: Iteration | None = None) -> bool:
    """Return whether Trainer runs in fp16 on the GPUs of a plan, or else on all GPUs."""
    used = _used_clusters(iteration) if iteration else view.alive
    return view.training.uses_trainer and needs_fp16(view.clusters[index] for index in used)


def needs_fp16(pools: Iterable[Cluster | Pool]) -> bool:
    """Return whether any GPU of the pools is too old for bf16 and FlashAttention 2."""
    return any(pool.nodes and lacks_bf16(pool.gpu.name) for pool in pools)


def lacks_bf16(gpu_name: str) -> bool:
    """Return whether a GPU is too old for bf16 and FlashAttention 2."""
    return bool(_WITHOUT_BF16.match(normalised(gpu_name)))


def kind_of(model: Transformer, plan: PipelinePlan) -> str:
    """Return which of the `KINDS` a plan is."""
    if model.moe_layers:
        return "moe"
    return "fsdp" if plan.effective_sharding in FSDP else "dense"


def features_of(view: View, plan: PipelinePlan) -> list[str]:
    """Return the mechanisms of a plan whose speed depends on the GPU and on the framework."""
    precision = view.training.precision
    present = {
        precision: precision != "bf16",
        "experts": bool(view.transformer.moe_layers),
        "context parallelism": plan.context > 1,
    }
    return [name for name, is_present in present.items() if is_present]


def sizes_of(iteration: Iteration) -> dict[str, int]:
    """Return the degrees and sizes of a plan that are compared with the largest measured ones."""
    plan = iteration.plan
    layout = iteration.layouts[0]
    return {
        "gpus": sum(layout.stage_gpus for layout in iteration.layouts),
        "sequence": iteration.view.prices.sequence,
        "tensor": max(layout.tensor for layout in iteration.layouts),
        "pipeline": len(plan.stages),
        "interleave": plan.interleave,
        "context": plan.context,
        "expert": plan.expert,
        "expert_tensor": plan.expert_tensor,
        "experts_per_gpu": (iteration.view.transformer.experts or 0) // plan.expert,
        "shard_group": layout.shards if layout.zero_stage >= 2 else 1,
    }


def _used_clusters(iteration: Iteration) -> list[int]:
    return sorted({part.cluster for place in iteration.places for part in place.parts})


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
        if len(used) > 1 or sizes_of(iteration)["gpus"] > view.network.width[index]:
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
    if iteration.is_measured or not unvalidated(iteration):
        ends = list(TimeRange.of(error))
        if iteration.is_measured:
            ends += (run.ratio / iteration.ratio for run in iteration.evidence)
        if iteration.view.transformer.moe_layers:
            ends += (ROUTING_SLOWDOWN for run in iteration.evidence if not run.real_routing)
        return TimeRange(min(ends), max(ends))
    is_one_cluster = len(_used_clusters(iteration)) == 1
    if iteration.view.training.uses_trainer and is_one_cluster and not _uses_tcp(iteration):
        # Unlike in pre-training, many such runs were faster than predicted.
        return TimeRange.of(max(error, UNFITTED_ERROR))
    return TimeRange.of(error, is_validated=False)


def unvalidated(iteration: Iteration) -> list[str]:
    """Return what sets a plan apart from all runs behind its constants."""
    if _has_similar_trial(iteration):
        return list(_poor_fit(iteration))
    return list(dict.fromkeys([*_unmeasured_constants(iteration), *_unmeasured_layout(iteration)]))


def _poor_fit(iteration: Iteration) -> Iterator[str]:
    view, error = iteration.view, _error_of_constants(iteration) or 0.0
    if error > POOR_FIT and any(
        view.constants[x].name != SHIPPED for x in _used_clusters(iteration)
    ):
        yield f"a calibration that is expected to miss such runs by {100 * error:.0f} %"


def _with_shipped_constants(iteration: Iteration) -> list[int]:
    return [x for x in _used_clusters(iteration) if iteration.view.constants[x].name == SHIPPED]


def _uses_tcp(iteration: Iteration) -> bool:
    """Return whether a plan in one cluster sends between its nodes over sockets."""
    network, (cluster, *others) = iteration.view.network, _used_clusters(iteration)
    hop = network.hop((cluster,))
    if others or hop is None or sizes_of(iteration)["gpus"] <= network.width[cluster]:
        return False
    return network.nics[cluster][hop.fabric].protocol == "tcp"


def accuracy_warnings(iteration: Iteration) -> Iterator[PlanWarning]:
    """Yield what makes the time of a plan under cost model 2 less certain."""
    view = iteration.view
    with_shipped_constants = _with_shipped_constants(iteration)
    if cases := ", or for ".join(unvalidated(iteration)):
        yield PlanWarning(
            code="outside-validated-range",
            field=f"clusters[{with_shipped_constants[0]}].calibration"
            if with_shipped_constants
            else "model",
            message=f"The time is not validated for {cases}.",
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
            advice = "train the whole job in fp16 and edit the launch file, or leave these GPUs out"
            if view.training.uses_trainer:
                advice = "the launch file trains in fp16, in which some models (Gemma 3) overflow"
            yield PlanWarning(
                code="gpu-lacks-bf16",
                field=f"clusters[{cluster}].gpu",
                message=f"`{name}` has no bf16 tensor cores and cannot run FlashAttention 2. The "
                f"time uses its fp16 peak: {advice}.",
            )
            break
    if any(_shares_nics(iteration, cluster) for cluster in with_shipped_constants):
        yield PlanWarning(
            code="pipelines-share-nics",
            field="search.tensor",
            message="Several pipelines share the NICs of a node. Of 22 such published runs "
            "(vTrain), "
            "9 took 10 to 65 % longer than predicted; pipelines whose TP groups filled a node "
            "were within 7 %.",
        )
    if view.transformer.moe_layers and with_shipped_constants:
        yield PlanWarning(
            code="even-routing-assumed",
            field="model.experts",
            message="Tokens are assumed to spread evenly over the experts. With real routing "
            "Qwen3-235B lost 8 to 20 % of its throughput (Megatron-MoE-ModelZoo)."
            + imbalance_words(iteration),
        )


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


def _unmeasured_constants(iteration: Iteration) -> Iterator[str]:
    """Yield what the runs behind the shipped constants in use did not have."""
    view = iteration.view
    table = shipped_table()
    framework = view.training.effective_framework
    if not (clusters := _with_shipped_constants(iteration)):
        return
    yield from _unfitted_options(view)
    if _uses_tcp(iteration):
        yield "TCP between nodes"
    entries = {f"`framework: {framework}`": table["frameworks"].get(framework)}
    for cluster in clusters:
        gpu = view.clusters[cluster].gpu
        entry = entries[f"the GPU `{gpu.name}`"] = table["gpus"].get(family_of(gpu, table))
        # How fast a framework's kernels are depends on the GPU that they were written for.
        is_known = entry is not None and framework in table["frameworks"]
        if is_known and view.training.uses_trainer:
            if family_of(gpu, table) not in table["frameworks"][framework]["gpus"]:
                yield f"`framework: {framework}` on the GPU `{gpu.name}`"
        elif is_known and view.training.flash_attention and framework not in entry["frameworks"]:
            yield f"`framework: {framework}` with FlashAttention on the GPU `{gpu.name}`"
    features = features_of(view, iteration.plan)
    for name, entry in entries.items():
        if entry is None:
            yield name
        elif missing := [feature for feature in features if feature not in entry["measured"]]:
            yield f"{' and '.join(missing)} with {name}"


def _unmeasured_layout(iteration: Iteration) -> Iterator[str]:
    """Yield the features and sizes of a plan that no calibration run had."""
    view = iteration.view
    plan = iteration.plan
    features = view.transformer.features
    yield from (feature.phrase for name, feature in features.items() if name in _NEVER_MEASURED)
    if _error_of_constants(iteration) is None:
        return  # The constants were not fitted here, so their range is not known.
    yield from _poor_fit(iteration)
    if len(_used_clusters(iteration)) > 1:
        yield "a job across clusters"
    if plan.shard_group not in (None, iteration.layouts[0].replicas):
        yield "hybrid sharding"
    if iteration.layouts[0].framework == "megatron" and plan.effective_sharding == "gradients":
        yield "ZeRO-2 in Megatron-FSDP"
    largest = shipped_table()["largest"]
    for name, size in sizes_of(iteration).items():
        if size > largest[name]:
            yield f"`{name}` above {largest[name]:,}"
    yield from ["preference tuning"] * bool(view.training.preference)
    yield from ["samples of unequal length"] * bool(view.training.mean_sequence)
    if view.sample_tokens * plan.micro_batch < FEWEST_TOKENS * plan.context:
        yield f"passes of fewer than {FEWEST_TOKENS:,} tokens"
    elif plan.context > 1 and view.prices.sequence < FEWEST_CONTEXT_TOKENS * plan.context:
        yield f"CP ranks with fewer than {FEWEST_CONTEXT_TOKENS:,} tokens per sample"
