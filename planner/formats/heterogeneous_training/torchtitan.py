"""A recipe of TorchTitan 0.4 for a file named `.py`, otherwise the flags of TorchTitan 0.3."""

# A recipe is a Python module whose function `plan` returns the whole configuration, including the
# model. The flags only override settings of a recipe that the user already has:
#
#     --training.local-batch-size 2 --parallelism.tensor-parallel-degree 2 ...

import json
import logging
import re
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch.features import FeatureName
from planner.formats.frameworks.launch.packages import install_note, torchtitan_packages
from planner.formats.frameworks.launch.ranks import OPTIONS, PROBLEMS, Launch, save
from planner.formats.frameworks.launch.transports import group_patch
from planner.formats.frameworks.obstacles import Obstacle
from planner.formats.frameworks.torchtitan.layout import TorchTitanJob, needs_flex_attention
from planner.formats.frameworks.torchtitan.model import model_notes
from planner.formats.frameworks.torchtitan.recipe import INSTALL_COMMAND, VERSION, recipe
from planner.formats.frameworks.torchtitan.recipe_obstacles import recipe_obstacles
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="torchtitan",
    summary="A TorchTitan 0.4 recipe for a .py file; TorchTitan 0.3 flags for any other file name.",
    problems=PROBLEMS,
    suffixes=(".txt", ".py"),
    write="planner.formats.heterogeneous_training.torchtitan:write",
    options=OPTIONS,
    target=Target(
        program="TorchTitan",
        loaded_in=("TorchTitan 0.4.0", "TorchTitan 0.3.0"),
        test="test_training_launch.py::test_torchtitan_recipes",
        note=(
            "Told of the planned GPU, version 0.4 builds the recipes' models; 0.3 parses the "
            "flags. FlashAttention, torchao, DeepEP and graph capture did not run."
        ),
    ),
)

log = logging.getLogger(__name__)

_FEATURES: tuple[FeatureName, ...] = (
    "selective_recompute",
    "interleave",
    "multi_cluster_stage",
    "spread_stages",
    "context",
    "fsdp",
    "experts",
    "software",  # Settings such as a precision other than bf16.
)
"""The features of a plan that TorchTitan can run; a plan with any other is refused."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one file; raises `CapabilityError` for a plan that TorchTitan cannot run."""
    is_recipe = path.suffix == ".py"
    # `VERSION` is the name of the release that recipes are written for.
    launch = Launch(result, instance, VERSION if is_recipe else "TorchTitan 0.3")
    if launch.in_fp16:
        fix = "solve with `--set training.framework=megatron`"
        raise launch.refusal("fp16, which GPUs without bf16 need", fix)

    layout = launch.layout()
    notes = launch.framework_notes("torchtitan")

    # The layout's own `recipe` is no file, but the training settings with which it was priced.
    # ZeRO-1 (sharding `optimizer`) is kept only in a Python recipe, and only if these settings
    # describe the exported file (`as_exported`). Otherwise it becomes ZeRO-2 (`gradients`).
    keeps_zero_1 = is_recipe and layout.recipe.as_exported
    if layout.sharding == "optimizer" and not keeps_zero_1:
        layout = replace(layout, sharding="gradients")
        if layout.replicas > 1:
            notes.append("The sharded optimizer becomes FSDP that keeps its gathered parameters.")
    if not layout.recipe.flash_attention:
        notes.append(
            "TorchTitan never stores attention scores; the plan includes time and memory for "
            "storing them."
        )

    layers_per_chunk = launch.layers_per_chunk(options) if launch.stage_count > 1 else ()
    job = TorchTitanJob(layout, layers_per_chunk, launch.used_pools)

    # Some plans need Python code to renumber ranks or choose networks, which flags cannot hold.
    # `patch` is that code, and is empty for other plans.
    patch = launch.renumbering() + group_patch(launch, options, notes)
    if is_recipe:
        text, usage = _recipe(launch, job, path, notes)
        if patch:
            text += f"\n{patch}"
    elif patch:
        what = "renumbered ranks" if launch.renumbering() else "an NCCL network per process group"
        raise launch.refusal(what, "name the output FILE.py")
    else:
        text, usage = _flags(launch, job, notes)

    written = save(path, text)
    for note in (usage, *notes):
        log.warning("%s", note)
    return written


def _flags(launch: Launch, job: TorchTitanJob, notes: list[str]) -> tuple[str, str]:
    """Return the flags and how to use them, and add to the notes."""
    # Refuse a plan that breaks TorchTitan's rules, or that needs more than the flags can express.
    obstacles = [*launch.broken_rules("torchtitan", job.layout), *job.flag_obstacles()]
    if launch.model and launch.sequence and needs_flex_attention(launch.model, launch.sequence):
        # The recipes of version 0.3 select `varlen`, and no flag reaches the model.
        what = "FlexAttention by flags, without which attention sinks give wrong gradients"
        obstacles.append(Obstacle(what, advice="name the output FILE.py"))
    launch.allow_only(*_FEATURES, obstacles=obstacles)

    usage = (
        "Flags for TorchTitan 0.3: put them last, after the --module and --config of a recipe "
        f"that has the planned model and no quantisation. For {VERSION}, name the output FILE.py."
    )

    is_priced_for_recipe = job.layout.follows_torchtitan
    if is_priced_for_recipe:
        notes.append(
            f"Time and memory were predicted for {VERSION}. Version 0.3 has its own loss and "
            "recomputation, and without a pipeline reduces in every micro-batch, which can make "
            "ZeRO-1, DDP and HSDP several times slower. To plan for it, solve with `--set "
            "training.as_exported=false --set search.sharding=parameters`."
        )
    if launch.model:  # An instance that gives only profiled layers has no model.
        notes.append(_base_recipe_note(launch.model))
    if job.dtypes.reduction != "float32":
        notes.append(
            "TorchTitan 0.3 reduces gradients in 4 bytes, which takes longer than the planned 2; "
            f"{VERSION} can use 2."
        )
    notes.extend(launch.run.notes())
    return job.flags(launch.sequence), usage


def _base_recipe_note(model: "Transformer") -> str:
    """Return what the recipe that the flags override must build."""
    labels = {"name", "source", "weight_format", "vision_encoder"}
    fields = model.model_dump(mode="json", exclude_defaults=True, exclude=labels)
    note = f"The flags hold no model. The recipe must build this one: {json.dumps(fields)}."
    if model.settings:  # RoPE, norms, biases, activation and router, where these are known.
        note += " Settings that are not listed are those of Llama 2."
    if model.moe_layers:
        note += " It must balance its router, since time and memory assume even loads."
    return note


def _recipe(launch: Launch, job: TorchTitanJob, path: Path, notes: list[str]) -> tuple[str, str]:
    """Return the recipe and how to use it, and add to the notes."""
    model, sequence = launch.model, launch.sequence
    if model is None or sequence is None:
        raise CapabilityError(
            f"A recipe of {VERSION} builds the model, and `profiles` do not describe one; "
            "name the output FILE.txt for the flags of TorchTitan 0.3"
        )
    launch.allow_only(
        *_FEATURES,
        obstacles=[
            *launch.broken_rules("torchtitan", job.layout),
            *recipe_obstacles(job, model, sequence),
        ],
    )

    # The file's stem, such as `llama-8b`, must be importable and must not hide a needed package.
    module = path.stem
    if not re.fullmatch(r"\w[\w-]*", module) or module in ("torch", "torchtitan"):
        module = "recipe"
        notes.append("Rename the file to `recipe.py`: TorchTitan imports it as a Python module.")

    gpus = job.layout.stage_gpus * job.layout.pipeline
    run = launch.run
    to_set = "data and learning rate" if run.steps else "data, learning rate and steps"
    usage = (
        f"A recipe for {VERSION} and a world size of {gpus}. Set its tokenizer, {to_set}. "
        "Then, in its folder on host I of the export `hostfile`, counted from 0: "
        "PYTORCH_ALLOC_CONF=expandable_segments:True "
        "torchrun --nnodes NODES --nproc-per-node GPUS --node-rank I --master-addr FIRST_HOST "
        f"-m torchtitan.train --module {module} --config plan (not with --rdzv-backend c10d, "
        "which sorts the nodes by name)"
    )
    notes.insert(0, install_note(torchtitan_packages(job, model, sequence)))
    notes.insert(1, f"Install TorchTitan with: {INSTALL_COMMAND}")
    notes.extend(model_notes(model, sequence))

    # The recipe holds the steps, but writes no checkpoints.
    left_to_user = run._replace(steps=None, epochs=None) if run.steps else run
    notes.extend(left_to_user.notes())
    return recipe(job, model, sequence, [usage, *notes], run.steps), usage
