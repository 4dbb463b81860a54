"""A recipe of TorchTitan 0.4: a Python module whose function `plan` returns the whole job."""

import textwrap
from collections.abc import Iterator, Sequence
from itertools import groupby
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
_DISPATCHERS = {"deepep": "DeepEPTokenDispatcher", "hybridep": "HybridEPTokenDispatcher"}
_ALIGNMENT = {"mxfp8": 32, "nvfp4": 128}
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
    from planner.models.heterogeneous_training.input.framework_rules.torchtitan import (
        even_shard_rules,
    )

    layout = job.layout
    yield from job.obstacles()
    yield from model_obstacles(model, sequence)
    if uneven := next((rule for rule in even_shard_rules(model, layout) if rule.is_broken), None):
        # A new solve for TorchTitan keeps the shards even, unless the user has switched that off.
        switches = {
            "as_exported": layout.recipe.as_exported,
            "even_shards": layout.recipe.even_shards,
        }
        undone = [f"training.{name}=true" for name, is_on in switches.items() if is_on is False]
        changes = ("training.framework=torchtitan", *undone)
        yield Obstacle(f"uneven shards ({uneven.text})", changes)
    precision = layout.recipe.precision
    is_quantised = precision != "bf16"
    if precision == "fp8":
        yield Obstacle("`fp8` (it has only `mxfp8` and `nvfp4`)", ("training.precision=bf16",))
    elif is_quantised and layout.expert > 1 and layout.recipe.dispatcher == "deepep":
        yield Obstacle("quantised experts with DeepEP", ("training.dispatcher=hybridep",))
    multiple = _ALIGNMENT.get(precision, 1)
    if any(width % multiple for width in _attention_widths(layout, model)):
        what = f"`{precision}` on attention with widths that are no multiples of {multiple}"
        yield Obstacle(what, ("training.precision=bf16",))
    if is_quantised and layout.overlaps_tensor:
        yield Obstacle("`overlap_tensor` of quantised layers", ("training.overlap_tensor=false",))
    if layout.recipe.cuda_graphs == "full" and layout.expert > 1:
        what = "CUDA graphs with expert parallelism, unless tokens may be dropped"
        yield Obstacle(what, ("training.cuda_graphs=none",))


def _attention_widths(layout: "Layout", model: "Transformer") -> list[int]:
    """Return the widths that the converters of `mxfp8` and `nvfp4` check, as one GPU has them."""
    heads = model.heads // layout.tensor
    head_size = model.effective_head_size
    widths = [model.hidden, heads * model.effective_value_size]
    widths.append((model.linear_value_heads or 0) // layout.tensor)  # The gates of DeltaNet.
    if rank := model.key_value_rank:
        rope = model.rope_size or 0
        return [*widths, model.query_rank or 0, rank, rank + rope, heads * (head_size + rope)]
    if layout.recipe.precision == "mxfp8":
        return [*widths, head_size]
    return [*widths, 2 * model.effective_key_value_heads // layout.tensor * head_size]


def recipe(job: TorchTitanJob, model: "Transformer", sequence: int, notes: Sequence[str]) -> str:
    """Return the module for a job without obstacles; `notes` become its first comment."""
    layout = job.layout
    # Context parallelism that gathers keys and values is built on FlexAttention.
    built = model_source(model, sequence, "flex" if layout.context > 1 else "varlen")
    parallelism = _parallelism(job)
    changes = _model_changes(layout, model, sequence)
    loss = _loss(layout, model, sequence)
    imports = [*_IMPORTS, *built.imports, *parallelism.imports, *changes.imports, *loss.imports]
    remat = "None"
    if layout.recompute in _REMAT:
        imports.append(f"torchtitan.distributed.activation_remat:{_REMAT[layout.recompute]}")
        remat = f"{_REMAT[layout.recompute]}()"
    tying = ""
    if model.tied and layout.recipe.as_exported:
        imports.append("torchtitan.models.common.decoder:Decoder")
        tying = _KEEP_TIED
    predictions = ""
    if model.prediction_layers:
        predictions = f"            num_mtp_layers={model.prediction_layers},\n"
    moments = "bfloat16" if job.dtypes.has_narrow_moments else "parameter"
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

{built.text}
{tying}
def plan():
    parallelism = ParallelismConfig(**PARALLELISM)
    model = model_config(parallelism)
{changes.text}\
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
    lines = []
    pairs = sorted({tuple(each.split(":")) for each in imports})
    for module, own in groupby(pairs, lambda pair: pair[0]):
        lines.append(f"from {module} import {', '.join(name for _, name in own)}")
    return "\n".join(lines)


def _loss(layout: "Layout", model: "Transformer", sequence: int) -> Source:
    function = "torchtitan.components.loss:CrossEntropyLoss"
    if model.prediction_layers:
        function = "torchtitan.models.deepseek_v3.mtp:MTPLoss"
    whole = f"{_name(function)}.Config(global_vocab_size=model.vocab_size)"
    if not layout.chunks_loss:
        return Source([function], whole)
    text = f"""ChunkedLossWrapper.Config(
            num_chunks={layout.loss_chunks(sequence)},
            loss_fn={whole},
        )"""
    return Source([function, "torchtitan.components.loss:ChunkedLossWrapper"], text)


def _parallelism(job: TorchTitanJob) -> Source:
    layout = job.layout
    imports = []
    values = {name: str(degree) for name, degree in job.degrees().items()}
    values["enable_sequence_parallel"] = str(layout.recipe.sequence_parallel or layout.tensor == 1)
    values["fsdp_reshard_after_forward"] = f'"{job.reshard}"'
    if layout.sharding == "optimizer":
        values["fsdp_defer_gradient_reduction"] = "True"
    if layout.context > 1:
        imports.append("torchtitan.distributed.context_parallel:HeadTailCPLoadBalancer")
        values["context_parallel_load_balancer"] = "HeadTailCPLoadBalancer.Config()"
    if layout.pipeline > 1:
        parts = (", ".join(f'"{module}"' for module in part) for part in job.modules())
        rows = "".join(
            textwrap.fill(f"[{part}],", 100, initial_indent=" " * 8, subsequent_indent=" " * 9)
            + "\n"
            for part in parts
        )
        values["pipeline_parallel_schedule"] = f'"{job.schedule}"'
        values["num_pp_microbatches"] = str(layout.micro_batches)
        values["pipeline_parallel_module_fqns_per_model_part"] = f"[\n{rows}    ]"
    lines = "".join(f'    "{name}": {value},\n' for name, value in values.items())
    return Source(imports, f"PARALLELISM = {{\n{lines}}}\n")


def _model_changes(layout: "Layout", model: "Transformer", sequence: int) -> Source:
    """Return the statements that swap kernels of `model`, in the order that TorchTitan needs."""
    imports = []
    transforms = []
    if layout.context > 1:
        kernels = [f"{_ATTENTION}:FlexInnerAttention"]
        if model.window_layers:
            kernels.append(f"{_ATTENTION}:SlidingWindowFlexInnerAttention")
        pairs = {
            kernel: f"{_ATTENTION}.cp_attention:AllGatherKV{_name(kernel)}" for kernel in kernels
        }
        if model.key_value_rank:
            pairs = {
                f"{_ATTENTION}:MLAAttention": f"{_ATTENTION}.cp_mla:AllGatherKVMLAFlexAttention"
            }
        if model.linear_attention_layers:
            pairs[f"{_ATTENTION}.gdn:InnerGDN"] = f"{_ATTENTION}.cp_gdn:ContextParallelInnerGDN"
        imports += [*pairs, *pairs.values(), f"{_TRANSFORM}:ContextParallelTransform"]
        entries = ", ".join(f"{_name(old)}: {_name(new)}" for old, new in pairs.items())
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
    rows = "".join(f"        {transform},\n" for transform in transforms)
    text = f"    model = transform_model_config_(model, [\n{rows}    ])\n" if transforms else ""
    for converter, options in _converters(layout, model):
        imports.append(f"{_TRANSFORM}:{converter}")
        text += f"    model = {converter}.Config({options}).build().convert(model)\n"
    if transforms:
        imports.append(f"{_TRANSFORM}:transform_model_config_")
    return Source(imports, text)


def _converters(layout: "Layout", model: "Transformer") -> Iterator[tuple[str, str]]:
    """Yield class and arguments of what quantises the layers; routers and the output stay."""
    if layout.recipe.precision == "bf16":
        return
    prefix = layout.recipe.precision.upper()
    matrices = '["attention.", "feed_forward.w13", "feed_forward.w2", "shared_experts"]'
    yield f"{prefix}LinearConverter", f"fqns={matrices}"
    if model.moe_layers:
        yield f"{prefix}GroupedLinearConverter", "pad_multiple=128"


def _name(imported: str) -> str:
    return imported.partition(":")[2]
