"""Writes a recipe of TorchTitan 0.5: a Python module whose function `plan` returns the whole job.

    PARALLELISM = {"tensor_parallel_degree": 2, "data_parallel_shard_degree": 4, ...}

    def plan():
        parallelism = ParallelismConfig(**PARALLELISM)
        model = model_config(parallelism)
        return Trainer.Config(model=model, parallelism=parallelism, ...)

`recipe` fills a template with pieces, each a `Snippet`: text, and its imports as `module:name`.
`recipe_obstacles` lists what a recipe cannot express, and must be checked first. The attribute
`layout.recipe` is something else: the plan's choice of precision, kernels and overlap.
"""

import textwrap
from collections.abc import Sequence
from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron.layout import comment
from planner.formats.frameworks.torchtitan.attention import Snippet
from planner.formats.frameworks.torchtitan.imports import import_lines, imported_name
from planner.formats.frameworks.torchtitan.layout import TorchTitanJob
from planner.formats.frameworks.torchtitan.model import model_source
from planner.formats.frameworks.torchtitan.transforms import transforms_source

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer


VERSION = "TorchTitan 0.5"
INSTALL_COMMAND = "pip install torchtitan==0.5.0"
"""It leaves out PyTorch, since a pin could replace a ROCm build."""

_VERSION_CHECK = f"""\
import torchtitan.config

# Earlier versions lack this class. A checkout has no reliable `__version__`.
if not hasattr(torchtitan.config, "PrecisionConfig"):
    raise SystemExit(
        "This recipe needs {VERSION}, so check out that release or run: "
        "{INSTALL_COMMAND}"
    )
"""
_IMPORTS = (
    "torchtitan.components.data:ConcatThenSplitPackingConfig",
    "torchtitan.components.data:GrainDataLoader",
    "torchtitan.components.data.text_datasets:DATASETS",
    "torchtitan.components.optim:AdamW",
    "torchtitan.components.optim:Optim",
    "torchtitan.components.optim:OptimizersContainer",
    "torchtitan.config:PrecisionConfig",
    "torchtitan.config:TrainingConfig",
    "torchtitan.config.parallelism:ParallelismConfig",
    "torchtitan.trainer:Trainer",
    "torchtitan_recipes.data:c4_document_capacity",
)
_REMAT = {"selective": "DefaultActivationRematConfig", "full": "FullActivationRematConfig"}
"""TorchTitan's classes for the recomputation (rematerialisation) of activations."""


def recipe(
    job: TorchTitanJob, model: "Transformer", sequence: int, notes: Sequence[str], steps: int | None
) -> str:
    """Return the module for a job without obstacles; `notes` become its first comment."""
    layout = job.layout
    model_definition = model_source(model, sequence, job.attention_backend(model, sequence))
    parallelism = _parallelism(job)
    transforms = transforms_source(layout, model, sequence)
    loss = _loss(layout, model, sequence)
    imports = list(_IMPORTS)
    for source in (model_definition, parallelism, transforms, loss):
        imports += source.imports

    remat = "None"
    if layout.recompute in _REMAT:
        imports.append(f"torchtitan.distributed.activation_remat:{_REMAT[layout.recompute]}")
        remat = f"{_REMAT[layout.recompute]}()"

    predictions = ""
    if model.prediction_layers:
        predictions = f"            num_mtp_layers={model.prediction_layers},\n"
    moments = "bfloat16" if job.dtypes.has_16_bit_moments else "parameter"
    return f"""\
{comment(notes)}

{_VERSION_CHECK}
{import_lines(imports)}

# Adjust these to your run.
TOKENIZER = "./assets/hf/model"  # A folder with the tokenizer's files from Hugging Face.
DATASET = DATASETS["c4"]
LEARNING_RATE = 3e-4
STEPS = {steps or 1000}

# The predicted time and memory rest on the rest.
SEQUENCE = {sequence}
MICRO_BATCH = {layout.micro_batch}
GLOBAL_BATCH = {layout.global_batch}
{parallelism.text}

{model_definition.text}

def plan():
    parallelism = ParallelismConfig(**PARALLELISM)
    model = model_config(parallelism)
{transforms.text}\
    optimizer = AdamW.Config(pattern=".*", lr=LEARNING_RATE, moment_dtype="{moments}")
    return Trainer.Config(
        model=model,
        parallelism=parallelism,
        training=TrainingConfig(
            num_tokens_per_microbatch_per_dp_rank=MICRO_BATCH * SEQUENCE,
            num_tokens_per_train_step=GLOBAL_BATCH * SEQUENCE,
            steps=STEPS,
            disable_accelerator_graphs={layout.recipe.cuda_graphs == "none"},
        ),
        precision=PrecisionConfig(
            dtype="{job.dtypes.state}",
            param_dtype="bfloat16",
            reduce_dtype="{job.dtypes.reduction}",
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


def _loss(layout: "Layout", model: "Transformer", sequence: int) -> Snippet:
    """Return an expression for the loss, which may be computed in chunks to save memory."""
    function = "torchtitan.components.loss:CrossEntropyLoss"
    if model.prediction_layers:
        function = "torchtitan.models.common.mtp:MTPCrossEntropyLoss"
    plain_loss = f"{imported_name(function)}.Config(global_vocab_size=model.vocab_size)"
    if not layout.chunks_loss:
        return Snippet([function], plain_loss)

    text = f"""ChunkedLossWrapper.Config(
            num_chunks={layout.loss_chunks(sequence)},
            loss_fn={plain_loss},
        )"""
    return Snippet([function, "torchtitan.components.loss:ChunkedLossWrapper"], text)


def _parallelism(job: TorchTitanJob) -> Snippet:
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
    return Snippet(imports, f"PARALLELISM = {{\n{lines}}}\n")


def _module_lists(chunk_modules: list[list[str]]) -> str:
    """Return the modules of the pipeline chunks as a nested list; each chunk starts a line."""
    wrapper = textwrap.TextWrapper(width=100, initial_indent=" " * 8, subsequent_indent=" " * 9)
    lines = ""
    for modules in chunk_modules:
        quoted = ", ".join(f'"{module}"' for module in modules)
        lines += wrapper.fill(f"[{quoted}],") + "\n"
    return f"[\n{lines}    ]"
