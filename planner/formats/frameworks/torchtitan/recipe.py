"""Writes a recipe of TorchTitan 0.4: a Python module whose function `plan` returns the whole job.

    PARALLELISM = {"tensor_parallel_degree": 2, "data_parallel_shard_degree": 4, ...}

    def plan():
        parallelism = ParallelismConfig(**PARALLELISM)
        model = model_config(parallelism)
        return Trainer.Config(model=model, parallelism=parallelism, ...)

`recipe` fills a template with pieces, each a `Source`: text, and its imports as `module:name`.
`recipe_obstacles` lists what a recipe cannot express, and must be checked first. The attribute
`layout.recipe` is something else: the plan's choice of precision, kernels and overlap.
"""

import textwrap
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron.layout import comment
from planner.formats.frameworks.obstacles import Obstacle
from planner.formats.frameworks.torchtitan.attention import Source
from planner.formats.frameworks.torchtitan.layout import TorchTitanJob
from planner.formats.frameworks.torchtitan.model import model_obstacles, model_source

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer

VERSION = "TorchTitan 0.4"

_ATTENTION = "torchtitan.models.common.attention"
_TRANSFORM = "torchtitan.config.transform"
_IMPORTS = (
    "torchtitan.components.data:ConcatThenSplitPackingConfig",
    "torchtitan.components.data:GrainDataLoader",
    "torchtitan.components.data.text_datasets:DATASETS",
    "torchtitan.components.optim:AdamW",
    "torchtitan.components.optim:Optim",
    "torchtitan.components.optim:OptimizersContainer",
    "torchtitan.config:TrainingConfig",
    "torchtitan.config.parallelism:ParallelismConfig",
    "torchtitan.trainer:Trainer",
    "torchtitan_recipes.data:c4_document_capacity",
)
_REMAT = {"selective": "DefaultActivationRematConfig", "full": "FullActivationRematConfig"}
"""TorchTitan's classes for the recomputation (rematerialisation) of activations."""
_DISPATCHERS = {"deepep": "DeepEPTokenDispatcher", "hybridep": "HybridEPTokenDispatcher"}
_ALIGNMENT = {"mxfp8": 32, "nvfp4": 128}
"""The number that must divide the widths of a matrix for it to be quantised."""
_KEEP_TIED = """
def parallelize_and_tie(model, context, parallelize=Decoder._parallelize):
    # TorchTitan ties the embeddings again only after FSDP, which would then send them twice.
    parallelize(model, context)
    if model.enable_weight_tying:
        model.tok_embeddings.weight = model.lm_head.weight


Decoder._parallelize = parallelize_and_tie

"""


def recipe_obstacles(job: TorchTitanJob, model: "Transformer", sequence: int) -> Iterator[Obstacle]:
    """Yield what the prediction rests on and the recipe cannot set."""
    layout = job.layout
    yield from job.obstacles()
    yield from model_obstacles(model, sequence)
    yield from _shard_obstacles(layout, model)
    yield from _precision_obstacles(layout, model)
    if layout.recipe.cuda_graphs == "full" and layout.expert > 1:
        what = "CUDA graphs with expert parallelism, unless tokens may be dropped"
        yield Obstacle(what, ("training.cuda_graphs=none",))


def _shard_obstacles(layout: "Layout", model: "Transformer") -> Iterator[Obstacle]:
    """Yield an obstacle for the first weight that FSDP cannot divide into equal shards."""
    from planner.models.heterogeneous_training.input.framework_rules.torchtitan import (
        even_shard_rules,
    )

    broken_rule = next((rule for rule in even_shard_rules(model, layout) if rule.is_broken), None)
    if broken_rule is None:
        return

    # A new solve for TorchTitan keeps the shards even, unless one of two switches has been turned
    # off. A switch that is unset (`None`) is on in a new solve.
    changes = ["training.framework=torchtitan"]
    if layout.recipe.as_exported is False:
        changes.append("training.as_exported=true")
    if layout.recipe.even_shards is False:
        changes.append("training.even_shards=true")
    yield Obstacle(f"uneven shards ({broken_rule.text})", tuple(changes))


def _precision_obstacles(layout: "Layout", model: "Transformer") -> Iterator[Obstacle]:
    """Yield what prevents quantised training."""
    precision = layout.recipe.precision
    if precision == "bf16":
        return

    if precision == "fp8":
        yield Obstacle("`fp8` (it has only `mxfp8` and `nvfp4`)", ("training.precision=bf16",))
    elif layout.expert > 1 and layout.recipe.dispatcher == "deepep":
        yield Obstacle("quantised experts with DeepEP", ("training.dispatcher=hybridep",))

    multiple = _ALIGNMENT.get(precision, 1)
    if any(width % multiple for width in _attention_widths(layout, model)):
        what = f"`{precision}` on attention with widths that are no multiples of {multiple}"
        yield Obstacle(what, ("training.precision=bf16",))
    if layout.overlaps_tensor:
        yield Obstacle("`overlap_tensor` of quantised layers", ("training.overlap_tensor=false",))


def _attention_widths(layout: "Layout", model: "Transformer") -> list[int]:
    """Return the widths that the converters of `mxfp8` and `nvfp4` check, as one GPU has them.

    A matrix that the model lacks has the width 0, which passes the check.
    """
    local_heads = model.heads // layout.tensor
    head_size = model.effective_head_size
    output_width = local_heads * model.effective_value_size
    delta_net_gate_width = (model.linear_value_heads or 0) // layout.tensor
    widths = [model.hidden, output_width, delta_net_gate_width]

    if model.key_value_rank:
        # Latent attention projects down to two latents, and up again to the heads.
        rope_size = model.rope_size or 0
        widths += [model.query_rank or 0, model.key_value_rank, model.key_value_rank + rope_size]
        widths.append(local_heads * (head_size + rope_size))
    elif layout.recipe.precision == "mxfp8":
        widths.append(head_size)
    else:
        local_key_and_value_heads = 2 * model.effective_key_value_heads // layout.tensor
        widths.append(local_key_and_value_heads * head_size)
    return widths


def recipe(job: TorchTitanJob, model: "Transformer", sequence: int, notes: Sequence[str]) -> str:
    """Return the module for a job without obstacles; `notes` become its first comment."""
    layout = job.layout

    # Context parallelism that gathers keys and values is built on FlexAttention.
    backend = "flex" if layout.context > 1 else "varlen"
    model_definition = model_source(model, sequence, backend)
    parallelism = _parallelism(job)
    transforms = _transforms(layout, model, sequence)
    quantisation = _quantisation(layout, model)
    loss = _loss(layout, model, sequence)
    imports = list(_IMPORTS)
    for source in (model_definition, parallelism, transforms, quantisation, loss):
        imports += source.imports

    remat = "None"
    if layout.recompute in _REMAT:
        imports.append(f"torchtitan.distributed.activation_remat:{_REMAT[layout.recompute]}")
        remat = f"{_REMAT[layout.recompute]}()"

    # A plan with `as_exported` was priced with this patch, which sends tied embeddings only once.
    tying = ""
    if model.tied and layout.recipe.as_exported:
        imports.append("torchtitan.models.common.decoder:Decoder")
        tying = _KEEP_TIED

    predictions = ""
    if model.prediction_layers:
        predictions = f"            num_mtp_layers={model.prediction_layers},\n"
    moments = "bfloat16" if job.dtypes.has_16_bit_moments else "parameter"
    return f"""\
{comment(notes)}

{_import_lines(imports)}

# Adjust these to your run.
TOKENIZER = "./assets/hf/model"  # A folder with the tokenizer's files from Hugging Face.
DATASET = DATASETS["c4"]
LEARNING_RATE = 3e-4
STEPS = 1000

# The predicted time and memory rest on the rest.
SEQUENCE = {sequence}
MICRO_BATCH = {layout.micro_batch}
GLOBAL_BATCH = {layout.global_batch}
{parallelism.text}

{model_definition.text}
{tying}
def plan():
    parallelism = ParallelismConfig(**PARALLELISM)
    model = model_config(parallelism)
{transforms.text}\
{quantisation.text}\
    optimizer = AdamW.Config(pattern=".*", lr=LEARNING_RATE, moment_dtype="{moments}")
    return Trainer.Config(
        model=model,
        parallelism=parallelism,
        training=TrainingConfig(
            max_context_length=SEQUENCE,
            num_tokens_per_microbatch_per_dp_rank=MICRO_BATCH * SEQUENCE,
            num_tokens_per_train_step=GLOBAL_BATCH * SEQUENCE,
            steps=STEPS,
            dtype="{job.dtypes.state}",
            mixed_precision_param="bfloat16",
            mixed_precision_reduce="{job.dtypes.reduction}",
            disable_cuda_graphs={layout.recipe.cuda_graphs == "none"},
        ),
        activation_remat={remat},
        optim=Optim.Config(optimizer=OptimizersContainer.Config(optimizers=[optimizer])),
        loss={loss.text},
        hf_assets_path=TOKENIZER,
        dataloader=GrainDataLoader.Config(
            dataset=ConcatThenSplitPackingConfig(dataset=DATASET),
            max_num_documents=c4_document_capacity(MICRO_BATCH * SEQUENCE),
{predictions}\
        ),
    )
"""


def _import_lines(imports: Sequence[str]) -> str:
    """Return one sorted import statement for each module."""
    names_by_module: dict[str, set[str]] = {}
    for imported in imports:
        module, name = imported.split(":")
        names_by_module.setdefault(module, set()).add(name)

    lines = []
    for module, names in sorted(names_by_module.items()):
        lines.append(f"from {module} import {', '.join(sorted(names))}")
    return "\n".join(lines)


def _loss(layout: "Layout", model: "Transformer", sequence: int) -> Source:
    """Return an expression for the loss, which may be computed in chunks to save memory."""
    function = "torchtitan.components.loss:CrossEntropyLoss"
    if model.prediction_layers:
        function = "torchtitan.models.deepseek_v3.mtp:MTPLoss"
    plain_loss = f"{_name(function)}.Config(global_vocab_size=model.vocab_size)"
    if not layout.chunks_loss:
        return Source([function], plain_loss)

    text = f"""ChunkedLossWrapper.Config(
            num_chunks={layout.loss_chunks(sequence)},
            loss_fn={plain_loss},
        )"""
    return Source([function, "torchtitan.components.loss:ChunkedLossWrapper"], text)


def _parallelism(job: TorchTitanJob) -> Source:
    """Return the statement that defines `PARALLELISM`."""
    layout = job.layout
    imports = []
    values = {name: str(degree) for name, degree in job.degrees().items()}

    # With one tensor rank the switch has no effect, so it stays on.
    values["enable_sequence_parallel"] = str(layout.recipe.sequence_parallel or layout.tensor == 1)
    values["fsdp_reshard_after_forward"] = f'"{job.reshard}"'
    if layout.sharding == "optimizer":  # As in ZeRO-1, gradients are reduced once per step.
        values["fsdp_defer_gradient_reduction"] = "True"
    if layout.context > 1:
        imports.append("torchtitan.distributed.context_parallel:HeadTailCPLoadBalancer")
        values["context_parallel_load_balancer"] = "HeadTailCPLoadBalancer.Config()"
    if layout.pipeline > 1:
        values["pipeline_parallel_schedule"] = f'"{job.schedule}"'
        values["num_pp_microbatches"] = str(layout.micro_batches)
        values["pipeline_parallel_module_fqns_per_model_part"] = _module_lists(job.modules())

    lines = "".join(f'    "{name}": {value},\n' for name, value in values.items())
    return Source(imports, f"PARALLELISM = {{\n{lines}}}\n")


def _module_lists(chunk_modules: list[list[str]]) -> str:
    """Return the modules of the pipeline chunks as a nested list; each chunk starts a line."""
    wrapper = textwrap.TextWrapper(width=100, initial_indent=" " * 8, subsequent_indent=" " * 9)
    lines = ""
    for modules in chunk_modules:
        quoted = ", ".join(f'"{module}"' for module in modules)
        lines += wrapper.fill(f"[{quoted}],") + "\n"
    return f"[\n{lines}    ]"


def _transforms(layout: "Layout", model: "Transformer", sequence: int) -> Source:
    """Return the statement that swaps kernels of `model`, in the order that TorchTitan needs."""
    imports = []
    transforms = []
    if layout.context > 1:
        kernels = _context_parallel_kernels(model)
        imports += [*kernels, *kernels.values(), f"{_TRANSFORM}:ContextParallelTransform"]
        entries = ", ".join(f"{_name(old)}: {_name(new)}" for old, new in kernels.items())
        transforms.append(f"ContextParallelTransform(inner_attention_map={{{entries}}})")

    if layout.overlaps_tensor:
        imports.append(f"{_TRANSFORM}:AsyncTensorParallelTransform")
        transforms.append(
            "AsyncTensorParallelTransform("
            "enable_sequence_parallel=True, disable_inplace_wgrad_accum=True)"
        )

    if layout.expert > 1 and layout.recipe.dispatcher in _DISPATCHERS:
        dispatcher = _DISPATCHERS[layout.recipe.dispatcher]
        tokens = layout.micro_batch * sequence // (layout.context * layout.tensor)
        imports.append(f"torchtitan.models.common.moe.token_dispatcher:{dispatcher}")
        imports.append(f"{_TRANSFORM}:TokenDispatcherTransform")
        transforms.append(
            f"TokenDispatcherTransform(dispatcher={dispatcher}, num_max_tokens_per_rank={tokens})"
        )

    if not transforms:
        return Source([], "")
    imports.append(f"{_TRANSFORM}:transform_model_config_")
    lines = "".join(f"        {transform},\n" for transform in transforms)
    return Source(imports, f"    model = transform_model_config_(model, [\n{lines}    ])\n")


def _context_parallel_kernels(model: "Transformer") -> dict[str, str]:
    """Return the context-parallel replacement for each attention class that the model uses."""
    kernels = {}
    if model.key_value_rank:
        kernels[f"{_ATTENTION}:MLAAttention"] = f"{_ATTENTION}.cp_mla:AllGatherKVMLAFlexAttention"
    else:
        names = ["FlexInnerAttention"]
        if model.window_layers:
            names.append("SlidingWindowFlexInnerAttention")
        for name in names:
            kernels[f"{_ATTENTION}:{name}"] = f"{_ATTENTION}.cp_attention:AllGatherKV{name}"

    if model.linear_attention_layers:
        kernels[f"{_ATTENTION}.gdn:InnerGDN"] = f"{_ATTENTION}.cp_gdn:ContextParallelInnerGDN"
    return kernels


def _quantisation(layout: "Layout", model: "Transformer") -> Source:
    """Return the statements that quantise the layers; routers and the output layer are spared."""
    if layout.recipe.precision == "bf16":
        return Source([], "")

    prefix = layout.recipe.precision.upper()
    matrices = '["attention.", "feed_forward.w13", "feed_forward.w2", "shared_experts"]'
    converters = {f"{prefix}LinearConverter": f"fqns={matrices}"}
    if model.moe_layers:
        converters[f"{prefix}GroupedLinearConverter"] = "pad_multiple=128"

    imports = []
    text = ""
    for converter, options in converters.items():
        imports.append(f"{_TRANSFORM}:{converter}")
        text += f"    model = {converter}.Config({options}).build().convert(model)\n"
    return Source(imports, text)


def _name(imported: str) -> str:
    """Return the name in `module:name`."""
    return imported.partition(":")[2]
