"""What the prediction of a training step takes for granted, in sentences for the user.

They cover the hardware, the settings of the training software, and the evidence: the published runs
to which the cost model is fitted, and the user's own measurements. A sentence that is marked as an
`Aside` is left out of short answers.
"""

import math
from collections.abc import Iterator

from planner.api.training.launching import can_overlap_tensor
from planner.api.training.summary.hardware import hardware_assumptions
from planner.loading.changes.written import for_result
from planner.models.base.readable import Aside, counted
from planner.models.descriptions.deepep import DEEPEP_RANKS
from planner.models.descriptions.variants import FeatureName
from planner.models.heterogeneous_training.input.machines import deepep_requirement
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining

_WITHOUT_RUNS: tuple[FeatureName, ...] = (
    "sparse_attention",
    "linear_attention",
    "mamba",
    "latent_experts",
    "full_attention_heads",
)
"""Features of a model that none of the published runs has."""


def assumptions(instance: HeterogeneousTraining, plan: object = None) -> tuple[str, ...]:
    """Return the assumptions of an instance with a `model`, and of its plan if there is one."""
    return (
        *hardware_assumptions(instance),
        *_software(instance, plan),
        *without_published_runs(instance),
        *_measurements(instance),
    )


def without_published_runs(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield how the job differs from the published runs, which give a prediction's likely range."""
    view = instance.view
    if view.corrections.timed:  # The user has timed some runs, and these give the range instead.
        return

    gpu_types = {pool.gpu.name for pool in view.clusters if pool.nodes}
    if len(gpu_types) > 1:
        yield Aside(
            "The likely range comes from clusters with one GPU type; a mixed one may be slower."
        )
    features = view.transformer.features
    if layers := [features[name].phrase for name in _WITHOUT_RUNS if name in features]:
        yield f"No run behind the likely range has {' or '.join(layers)}."


def expert_headroom(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield the reserve of memory for uneven routing to experts; a load of 1 needs none."""
    # The load for which memory is planned, as a multiple of the mean load of the experts.
    view = instance.view
    load = view.training.effective_expert_load
    if load <= 1 or not instance._has_expert_parallelism:
        return

    covered = f"plans with memory for {load:g} times the mean expert load"
    if view.training.chooses_expert_load and view.corrections.ran:
        yield (
            f"The search and its bound cover {covered}, and plans that have run, even with less. "
            f"`--set job.expert_load={load:g}` requires that memory of them too."
        )
    else:
        yield f"The search and its bound cover {covered} (job.expert_load)."


def _deepep_limit(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield what keeps the job's DeepEP inside a node, or from running at all."""
    training = instance.view.training
    if not training.uses_stock("deepep") or not instance._has_expert_parallelism:
        return

    for pool in instance.clusters:
        largest_group = max((ranks for ranks in DEEPEP_RANKS if ranks <= pool.gpus), default=1)
        if requirement := deepep_requirement(pool, largest_group, training.effective_framework):
            yield f"Stock DeepEP, which needs {requirement} (a port: training.stock_deepep=false)."
            return


def _measurements(instance: HeterogeneousTraining) -> Iterator[str]:
    """Yield how the user's measured runs correct the predictions."""
    corrections = instance.view.corrections
    timed_runs = corrections.timed
    if not timed_runs and not corrections.speeds:
        yield Aside(
            "GPU efficiency is fitted to published runs, unless a pool has a `calibration`."
        )

    # Speeds of the pools were fitted to the runs. A pool's is `None` if they do not determine it.
    if corrections.speeds:
        speeds = []
        for pool, speed in zip(instance.clusters, corrections.pool_speeds(), strict=True):
            speeds.append(f"{pool.name} {speed:.2f}" if speed else f"{pool.name} unknown")
        yield f"The layers are divided by measured over predicted speed: {', '.join(speeds)}."

    if timed_runs:
        scaling = (
            f"Untried layouts are scaled by measured over predicted time, from "
            f"{counted(len(timed_runs), 'run')}: that of their TP, PP, EP and FSDP, or else the "
            "median."
        )
        if corrections.speeds:
            scaling += (
                " Runs across pools scale a plan within one only by its pool's relative speed."
            )
        elif len(instance.clusters) > 1:
            scaling += " Runs across pools do not scale a plan within one."
        yield scaling

    # This limit on the share of a GPU's memory is infinite unless a run has run out of memory.
    if math.isfinite(corrections.common_share):
        yield "Layouts that need about as much memory as a failed run are excluded."


def how_to_change(instance: HeterogeneousTraining) -> Iterator[Aside]:
    """Yield examples of options that change the assumptions of a described cluster and job."""
    if not {"cluster", "job"} <= for_result(instance).keys():
        return

    training = instance.view.training
    pools = instance.clusters

    hardware = "job.memory_share=0.95"
    if sum(pool.nodes for pool in pools) > 1:
        # The example must differ from the present number of NICs.
        has_many_nics = any(nic.count > 4 for nic in pools[0].nics)
        hardware = f"'cluster.pools[0].nics[0].count={4 if has_many_nics else 8}'"

    if training.adapter:  # The job trains an adapter such as LoRA.
        software = "'job.adapter.targets=[q,v]'"
    elif training.uses_trainer:  # The job runs on Hugging Face's Trainer.
        software = "job.kernels=fused"
    elif can_overlap_tensor(instance):
        software = "job.overlap_tensor=true"
    else:
        software = "job.gradient_bytes=2"
    yield Aside(f"For example, plan with `--set {hardware}` or `--set {software}`.")

    # Megatron-LM is the default, but such small machines suggest fine-tuning.
    has_one_gpu = sum(pool.gpus for pool in pools) == 1
    is_small = has_one_gpu or all(pool.gpu.link == "pcie" for pool in pools)
    if is_small and training.effective_framework == "megatron":
        yield Aside("To fine-tune with TRL, plan with `--set job.framework=transformers`.")


def _optimisations(instance: HeterogeneousTraining, plan: object) -> Iterator[str]:
    """Yield which optimisations of a framework such as Megatron-LM are on, and which are off."""
    training = instance.view.training
    has_experts = bool(instance.view.transformer.moe_layers)
    switches = ["flash_attention", "sequence_parallel", "overlap_gradients", "overlap_tensor"]
    if has_experts:
        switches.append("overlap_experts")

    on = [name for name in switches if getattr(training, name)]
    if isinstance(plan, PipelinePlan) and all(stage.tensor == 1 for stage in plan.stages):
        # These two act only within a TP group.
        on = [name for name in on if name not in ("sequence_parallel", "overlap_tensor")]
    off = [name for name in switches if name not in on]
    if training.cuda_graphs == "none":
        off.append("cuda_graphs")
    else:
        on.append(f"{training.cuda_graphs} cuda_graphs")
    if training.recompute_modules:
        on.append(f"recomputation of {' and '.join(training.recompute_modules)}")
    yield f"On: {', '.join(on) or 'nothing'}. Off: {', '.join(off) or 'nothing'}."

    if has_experts:
        dispatcher = f"Experts use the dispatcher {training.dispatcher}"
        if training.dispatcher == "alltoall":
            dispatcher += "; deepep and hybridep need a library of their own"
        yield f"{dispatcher}."


def _samples(instance: HeterogeneousTraining) -> str:
    """Return how samples fill a batch; without a `mean_sequence`, all have the full length."""
    training = instance.view.training
    if training.packing or not training.mean_sequence:
        return "Full sequences"
    spread = f"{100 * training.sequence_variation:g} % (job.sequence_variation)"
    return f"Batches padded to their longest sample, lengths that vary by {spread}"


def _software(instance: HeterogeneousTraining, plan: object) -> Iterator[str]:
    """Yield the settings of the framework that decide time and memory."""
    training, model = instance.view.training, instance.model
    if training.uses_trainer:  # That is Hugging Face's Trainer.
        place = " on the host" if training.offload == "optimizer" else ""
        yield (
            f"{_samples(instance)}, {training.effective_loss} loss, {training.effective_kernels} "
            f"kernels, {training.optimizer}{place}."
        )
        if size := training.frozen_encoder:  # Its number of parameters.
            yield f"A frozen encoder adds {size / 1e6:,.0f}M weights, but no time or activations."
        elif model and model.vision_encoder:
            millions = model.vision_encoder / 1e6
            yield f"The checkpoint's vision encoder adds {millions:,.0f}M unused weights."
    else:
        yield from map(Aside, _optimisations(instance, plan))

    yield from expert_headroom(instance)
    yield from _deepep_limit(instance)
    margin = training.megatron_fsdp_margin
    if training.effective_framework == "megatron" and margin:
        yield Aside(
            f"ZeRO-2 and ZeRO-3 are charged {100 * margin:g} % more time (megatron_fsdp_margin)."
        )

    parameter = "trained parameter" if training.adapter else "parameter"
    memory = (
        f"Bytes per {parameter}: {training.parameter_bytes:g} weight, {training.gradient_bytes:g} "
        f"gradient, {training.optimizer_bytes:g} optimizer. A plan may allocate "
        f"{100 * instance.limits.memory_share:.3g} % of a GPU's memory"
    )
    if instance.limits.reserved:  # What PyTorch's allocator reserves must fit the GPU too.
        memory += ", and reserve all but 1.5 GiB"
    yield Aside(f"{memory}.")
