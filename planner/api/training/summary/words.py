"""Phrases for training jobs, layouts and predicted values, in the terms of their frameworks.

A layout is named by its degrees of parallelism: tensor (TP), pipeline (PP), virtual pipeline (VPP),
context (CP), data (DP), expert (EP) and expert tensor (ETP). A job for Hugging Face's Trainer has
only data parallelism, and is described by that program's settings instead (`trainer_settings`).
A *pool* is a group of identical nodes; instances and plans call it a `cluster`. An `Iteration` is
the predicted training step of one plan.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import cast

from planner.loading.changes.written import for_result
from planner.loading.words import printable
from planner.models.costs import adapters
from planner.models.descriptions.job import Adapter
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

FRAMEWORK_NAMES = {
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
_PREFERENCE_SAMPLES = {"dpo": " DPO pairs x 2", "reference_free": " pairs x 2", None: ""}
"""What follows the batch size if a sample is a pair of sequences."""


def short_count(count: float) -> str:
    """Return a number of parameters or tokens, as in `70.6B`."""
    for factor, letter in ((1e12, "T"), (1e9, "B"), (1e6, "M")):
        if count >= 0.9995 * factor:  # In three digits, 999.5B rounds to 1T.
            three_digits = float(f"{count / factor:.3g}")
            return f"{three_digits:g}{letter}"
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
    for pool in instance.clusters:
        if pool.nodes:
            gpus[pool.gpu.name] = gpus.get(pool.gpu.name, 0) + pool.gpus
    return " + ".join(f"{count:,} {name}" for name, count in gpus.items()) or "no GPUs"


def model_words(instance: HeterogeneousTraining) -> str:
    """Return the model's name as the user wrote it, or else the name of the instance."""
    # The user wrote either a name, or a mapping that may name a base model or an architecture.
    written = for_result(instance).get("model")
    name = written
    if isinstance(written, dict):
        name = written.get("base") or written.get("architecture")

    # A name with a slash is a path or a repository.
    return name if isinstance(name, str) and "/" not in name else instance.name


def method_words(view: View) -> str:
    """Return which parameters are trained."""
    if view.training.adapter is None:
        return "Full fine-tuning (training all parameters)"
    return {"nf4": "QLoRA", "int8": "8-bit LoRA", "bf16": "LoRA"}[view.training.frozen_precision]


def head_lines(
    instance: HeterogeneousTraining, step: Iteration | None = None, *, is_fp16: bool = False
) -> Iterator[str]:
    """Yield the model, the GPUs and the job; it is in fp16 if `is_fp16` or `step`'s GPUs say so."""
    view = instance.view
    model = view.transformer
    training = view.training

    size = f"{short_count(model.parameters)} parameters"
    if model.moe_layers:
        size += f", {short_count(model.active_parameters)} active"
    yield f"{model_words(instance)} ({size}) on {gpu_words(instance)}"

    replaces_bf16 = is_fp16 and training.precision == "bf16"
    precision = "fp16" if replaces_bf16 or trains_in_fp16(view, step) else training.precision
    framework = FRAMEWORK_NAMES.get(training.effective_framework, training.effective_framework)
    yield f"{_batch_words(view)}, {precision}, {framework}"

    if training.adapter:
        yield printable(_adapter_words(instance, training.adapter))

    has_16_bit_experts = model.moe_layers and not training.quantised_experts
    if training.uses_trainer and training.is_quantised and has_16_bit_experts:
        yield (
            "Routed experts stay in 16 bits, as in TRL and LLaMA-Factory. Axolotl can quantise "
            "them (`quantize_moe_experts`): plan that with `--set job.quantised_experts=true`."
        )


def _batch_words(view: View) -> str:
    """Return the tokens of a step, as in `batch 64 x 4,096 = 262,144 tokens per step`."""
    training = view.training
    samples = f"{training.global_batch:,}{_PREFERENCE_SAMPLES[training.preference]}"

    mean_length = view.sample_tokens // training.sequences_per_sample  # Without padding.
    max_length = view.prices.sequence  # The job's sequence length.
    length = f"{mean_length:,}"
    if mean_length < max_length:
        length += f" on average (at most {max_length:,})"

    tokens = short_count(training.global_batch * view.sample_tokens)
    return f"batch {samples} x {length} = {tokens} tokens per step"


def _adapter_words(instance: HeterogeneousTraining, adapter: Adapter) -> str:
    """Return the rank of a LoRA adapter, what it is applied to, and how much it trains."""
    view = instance.view
    model = view.transformer
    training = view.training

    # The user's `target_modules` are names or one regular expression. Without them, list the kinds
    # of matrix that the adapter reaches.
    modules = adapters.module_names(model, adapter) or adapters.reached_targets(model, training)
    targets: list[str] = [modules] if isinstance(modules, str) else list(modules)
    targets += adapter.target_parameters
    scope = f"{method_words(view)} of rank {adapter.rank} on {', '.join(targets)}"
    if model.moe_layers:
        reach = "including" if adapters.adapts_experts(model, training) else "but not on"
        scope += f", {reach} routed experts"
    if fully_trained := " and ".join([*adapter.also_trained, *adapter.modules_to_save]):
        scope += f", with the whole {fully_trained}"

    count = f"{adapters.trainable_parameters(model, training):,} trainable parameters"
    # `frozen_encoder` counts the parameters of a vision encoder; `-VL` means vision-language.
    is_vision_model = training.frozen_encoder or "-vl" in model_words(instance).lower()
    if is_vision_model:
        count += " outside the vision encoder"
    if adapter.modules_to_save:
        count += ", not counting norms and biases"
    return f"{scope}: {count}"


def layout_words(view: View, plan: PipelinePlan) -> str:
    """Return a plan in one line, without the settings that are off."""
    if settings := trainer_settings(view.training, plan):
        words = [settings]
    else:
        words = [degree_words(plan, has_experts=bool(view.transformer.moe_layers), is_short=True)]
        if plan.micro_batch > 1:
            words.append(f"micro-batch {plan.micro_batch}")
        if any(stage.recompute != "none" for stage in plan.stages):
            words.append(recomputation_words(plan))
        if (plan.loss_chunks or 1) > 1:
            words.append("chunked loss")

    if plan.spread:  # In some pools, each stage has GPUs on as many nodes as possible.
        words.append("stages spread")
    if plan.gpus < view.gpus:
        words.append(f"on {plan.gpus:,} of the GPUs")
    return ", ".join(words)


def partition_words(plan: PipelinePlan) -> str:
    """Return the layers in each pool, to follow a layout; nothing for a plan within one pool."""
    # A stage has one entry in `hosts` for each pool that it runs on.
    layers: Counter[str] = Counter()
    for stage in plan.stages:
        layers["+".join(host.cluster for host in stage.hosts)] += stage.layers
    if len(layers) <= 1:
        return ""

    shares = ", ".join(f"{count} on {pool}" for pool, count in sorted(layers.items()))
    return f"; layers: {shares}"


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

    omitted_if_1 = set(degrees) if is_short else {"VPP"}
    words = []
    for name, degree in degrees.items():
        if degree != "1" or name not in omitted_if_1:
            words.append(f"{name} {degree}")

    # The state is sharded over the DP x CP replicas, or under hybrid sharding over groups of them.
    replicas = plan.data * plan.context
    if replicas > 1:
        sharding = _SHARDINGS[plan.effective_sharding]
        if plan.shard_group not in (None, replicas):
            sharding += f" over {plan.shard_group}"
        words.append(sharding)
    return ", ".join(words) or "one GPU"


def recomputation_words(plan: PipelinePlan) -> str:
    """Return what the stages of a plan recompute."""
    kinds = [stage.recompute for stage in plan.stages]
    if len(set(kinds)) > 1:
        return f"recomputation by stage: {_with_repeat_counts(kinds)}"
    return "no recomputation" if kinds[0] == "none" else f"{kinds[0]} recomputation"


def _with_repeat_counts(values: Sequence[object]) -> str:
    """Return values with repeats counted: `3, 4 (x30), 3`."""
    words: list[str] = []
    for value, run in groupby(values):
        count = len(list(run))
        words += [f"{value} (x{count})"] if count > 2 else [str(value)] * count
    return ", ".join(words)


def setting_rows(iteration: Iteration) -> Iterator[Row]:
    """Yield the settings of a plan that its headline does not name."""
    view, plan = iteration.view, iteration.plan
    if trainer_settings(view.training, plan):  # The headline has given Trainer's settings.
        return

    settings = []
    last = iteration.layouts[-1]  # The layout of the last stage, which computes the loss.
    # Under hybrid sharding, groups of `shards` GPUs divide the weights. Outer sharding still
    # divides the optimizer state among all replicas.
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
    has_one_pool = len(view.nonempty_clusters) == 1
    if len(plan.stages) == 1 and has_one_pool:
        return

    # Consecutive stages on the same pools share a line.
    stage_pools = [cluster_names(view, place) for place in iteration.places]
    lines = []
    for pool, indices in groupby(range(len(stage_pools)), key=stage_pools.__getitem__):
        stages = list(indices)
        which = f"stages {stages[0]}-{stages[-1]}" if len(stages) > 1 else f"stage {stages[0]}"
        layers = _with_repeat_counts([plan.stages[stage].layers for stage in stages])
        lines.append(f"{layers} in {which} on {pool}")
    yield from under("layers", lines)


def host_memory(result: Result) -> str:
    """Return the host memory that offloading needs."""
    return f"{figure(result, 'host_memory') / GIB:,.0f} GiB of host memory per node"
