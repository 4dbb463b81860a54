"""Phrases for training jobs, layouts and predicted values, in the terms of their frameworks."""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import cast

from planner.loading.changes.written import for_result
from planner.loading.words import printable
from planner.models.costs import adapters
from planner.models.heterogeneous_training.evaluate import cluster_names
from planner.models.heterogeneous_training.evaluation.conditions import trains_in_fp16
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.simulation.iteration import Iteration
from planner.models.heterogeneous_training.view import View
from planner.results import shown
from planner.results.outline import Row, under
from planner.results.result import Result
from planner.solvers.heterogeneous_training.reporting.decision import trainer_settings

GIB = 2**30

_FRAMEWORKS = {
    "megatron": "Megatron-LM",
    "torchtitan": "TorchTitan",
    "transformers": "Hugging Face Trainer",
    "deepspeed": "Hugging Face Trainer with DeepSpeed",
    "other": "another framework",
}
_SHARDINGS = {
    "none": "no sharding",
    "optimizer": "ZeRO-1",
    "gradients": "FSDP (ZeRO-2)",
    "parameters": "FSDP (ZeRO-3)",
}


def short_count(count: float) -> str:
    """Return a number of parameters or tokens, as in `70.6B`."""
    for factor, letter in ((1e12, "T"), (1e9, "B"), (1e6, "M")):
        if count >= 0.9995 * factor:
            return f"{float(f'{count / factor:.3g}'):g}{letter}"
    return f"{count:,.0f}"


def figure(result: Result, name: str) -> float:
    """Return a numeric metric."""
    return float(cast("float", result.metrics[name]))


def rounded(result: Result, value: float) -> str:
    """Return a figure that follows from the step time, with the digits that its error leaves."""
    return shown.rounded(value, shown.expected_error(result.metrics))


def tokens_per_second(result: Result, factor: float = 1.0) -> str:
    """Return a multiple of the throughput in three digits, which tell similar layouts apart."""
    return shown.rounded(factor * figure(result, "tokens_per_second"), error=None)


def gpu_words(instance: HeterogeneousTraining) -> str:
    """Return the number of GPUs of each kind."""
    gpus: dict[str, int] = {}
    for pool in (each for each in instance.clusters if each.nodes):
        gpus[pool.gpu.name] = gpus.get(pool.gpu.name, 0) + pool.gpus
    return " + ".join(f"{count:,} {name}" for name, count in gpus.items()) or "no GPUs"


def model_words(instance: HeterogeneousTraining) -> str:
    """Return the name of the model, which a file need not share."""
    model = for_result(instance).get("model")
    name = model.get("base") or model.get("architecture") if isinstance(model, dict) else model
    return name if isinstance(name, str) and "/" not in name else instance.name


def method_words(view: View) -> str:
    """Return which parameters are trained."""
    if view.training.adapter is None:
        return "Full fine-tuning (training all parameters)"
    return {"nf4": "QLoRA", "int8": "8-bit LoRA", "bf16": "LoRA"}[view.training.frozen_precision]


def head_lines(instance: HeterogeneousTraining, step: Iteration | None = None) -> Iterator[str]:
    """Yield the model, the GPUs and the job; the precision is that of the GPUs in `step`."""
    view = instance.view
    model, training, sequence = view.transformer, view.training, view.prices.sequence
    size = f"{short_count(model.parameters)} parameters"
    if model.moe_layers:
        size += f", {short_count(model.active_parameters)} active"
    yield f"{model_words(instance)} ({size}) on {gpu_words(instance)}"
    framework = training.effective_framework
    precision = "fp16" if trains_in_fp16(view, step) else training.precision
    mean = view.sample_tokens // training.sequences_per_sample
    pairs = {"dpo": " DPO pairs x 2", "reference_free": " pairs x 2", None: ""}[training.preference]
    longest = f" on average (at most {sequence:,})" * (mean < sequence)
    yield (
        f"batch {training.global_batch:,}{pairs} x {mean:,}{longest} = "
        f"{short_count(training.global_batch * view.sample_tokens)} tokens per step, "
        f"{precision}, {_FRAMEWORKS.get(framework, framework)}"
    )
    if adapter := training.adapter:
        names = adapters.module_names(model, adapter) or adapters.reached_targets(model, training)
        targets = [*([names] if isinstance(names, str) else names), *adapter.target_parameters]
        reach = "including" if adapters.adapts_experts(model, training) else "but not on"
        experts = f", {reach} routed experts" if model.moe_layers else ""
        tables = " and ".join([*adapter.also_trained, *adapter.modules_to_save])
        whole = f", with the whole {tables}" if tables else ""
        count = f"{adapters.trainable_parameters(model, training):,} trainable parameters"
        if training.frozen_encoder or "-vl" in model_words(instance).lower():
            count += " outside the vision encoder"
        count += ", not counting norms and biases" * bool(adapter.modules_to_save)
        yield printable(
            f"{method_words(view)} of rank {adapter.rank} on {', '.join(targets)}"
            f"{experts}{whole}: {count}"
        )
    has_wide_experts = model.moe_layers and training.uses_trainer and not training.quantised_experts
    if training.is_quantised and has_wide_experts:
        yield (
            "Routed experts stay in 16 bits, as in TRL and LLaMA-Factory. Axolotl can quantise "
            "them (`quantize_moe_experts`): plan that with `--set job.quantised_experts=true`."
        )


def layout_words(view: View, plan: PipelinePlan) -> str:
    """Return a plan in one line, without the settings that are off."""
    if settings := trainer_settings(view.training, plan):
        words = [settings]
    else:
        words = [degree_words(plan, has_experts=bool(view.transformer.moe_layers), is_short=True)]
        words += [f"micro-batch {plan.micro_batch}"] * (plan.micro_batch > 1)
        words += [recomputation_words(plan)] * any(x.recompute != "none" for x in plan.stages)
        words += ["chunked loss"] * ((plan.loss_chunks or 1) > 1)
    if plan.spread:
        words.append("stages spread")
    if plan.gpus < view.gpus:
        words.append(f"on {plan.gpus:,} of the GPUs")
    return ", ".join(words)


def partition_words(plan: PipelinePlan) -> str:
    """Return the layers in each pool, to follow a layout; nothing for a plan within one pool."""
    layers: Counter[str] = Counter()
    for stage in plan.stages:
        layers["+".join(host.cluster for host in stage.hosts)] += stage.layers
    shares = ", ".join(f"{count} on {pool}" for pool, count in sorted(layers.items()))
    return f"; layers: {shares}" * (len(layers) > 1)


def degree_words(plan: PipelinePlan, *, has_experts: bool, is_short: bool = False) -> str:
    """Return the degrees and the sharding of a plan; if `is_short`, without those of 1."""
    tensors = sorted({stage.tensor for stage in plan.stages})
    degrees = {
        "TP": "/".join(map(str, tensors)),
        "PP": str(len(plan.stages)),
        "VPP": str(plan.interleave),
        "CP": str(plan.context),
        "DP": str(plan.data),
    }
    if has_experts:
        degrees |= {"EP": str(plan.expert), "ETP": str(plan.expert_tensor)}
    optional = degrees if is_short else ("VPP",)
    words = [f"{name} {x}" for name, x in degrees.items() if x != "1" or name not in optional]
    replicas = plan.data * plan.context
    if replicas > 1:
        is_hybrid = plan.shard_group not in (None, replicas)
        words.append(_SHARDINGS[plan.effective_sharding] + f" over {plan.shard_group}" * is_hybrid)
    return ", ".join(words) or "one GPU"


def recomputation_words(plan: PipelinePlan) -> str:
    """Return what the stages of a plan recompute."""
    kinds = [stage.recompute for stage in plan.stages]
    if len(set(kinds)) > 1:
        return f"recomputation by stage: {_runs(kinds)}"
    return f"{'no' if kinds[0] == 'none' else kinds[0]} recomputation"


def _runs(values: Sequence[object]) -> str:
    """Return values with repeats counted: `3, 4 (x30), 3`."""
    words: list[str] = []
    for value, run in groupby(values):
        count = len(list(run))
        words += [f"{value} (x{count})"] if count > 2 else [str(value)] * count
    return ", ".join(words)


def setting_rows(iteration: Iteration) -> Iterator[Row]:
    """Yield the settings of a plan that its headline does not name."""
    view, plan = iteration.view, iteration.plan
    if trainer_settings(view.training, plan):
        return

    settings = []
    last = iteration.layouts[-1]
    if last.has_outer_sharding and last.shards < last.replicas:
        settings.append(f"optimizer sharded over {last.replicas}")
    if view.transformer.moe_layers and plan.expert * plan.stages[0].tensor > 1:
        settings.append(f"ETP {plan.expert_tensor}")
    batches = "1 micro-batch" if iteration.batches == 1 else f"{iteration.batches:,} micro-batches"
    settings.append(f"{batches} of size {plan.micro_batch} per step")
    settings.append(recomputation_words(plan))
    if last.follows_torchtitan and last.chunks_loss:
        settings.append("chunked loss")
    yield "settings", ", ".join(settings)


def layout_rows(iteration: Iteration) -> Iterator[Row]:
    """Yield the settings of a plan, and the layers of its stages."""
    view, plan = iteration.view, iteration.plan
    yield from setting_rows(iteration)
    if len(plan.stages) == 1 and len(view.alive) == 1:
        return
    pools = [cluster_names(view, place) for place in iteration.places]
    lines = []
    for pool, run in groupby(enumerate(pools), key=lambda stage: stage[1]):
        stages = [at for at, _ in run]
        which = f"stages {stages[0]}-{stages[-1]}" if len(stages) > 1 else f"stage {stages[0]}"
        layers = _runs([plan.stages[at].layers for at in stages])
        lines.append(f"{layers} in {which} on {pool}")
    yield from under("layers", lines)


def host_memory(result: Result) -> str:
    """Return the host memory that offloading needs."""
    return f"{figure(result, 'host_memory') / GIB:,.0f} GiB of host memory per node"
