"""A recipe of TorchTitan 0.5: a Python module whose function `plan` returns the whole job."""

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
from planner.formats.frameworks.torchtitan.layout import TorchTitanJob
from planner.formats.frameworks.torchtitan.model import model_notes
from planner.formats.frameworks.torchtitan.recipe import INSTALL_COMMAND, VERSION, recipe
from planner.formats.frameworks.torchtitan.recipe_obstacles import recipe_obstacles
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="torchtitan",
    summary="A recipe for TorchTitan 0.5: a Python module with the model and its parallel layout.",
    problems=PROBLEMS,
    suffixes=(".py",),
    write="planner.formats.heterogeneous_training.torchtitan:write",
    options=OPTIONS,
    target=Target(
        program="TorchTitan",
        loaded_in=("TorchTitan 0.5.0",),
        test="test_training_launch.py::test_torchtitan_recipes",
        note=(
            "Its trainer takes steps on a CPU, and builds the models when told of the planned GPU. "
            "FlashAttention, torchao, DeepEP and graph capture did not run."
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
    launch = Launch(result, instance, VERSION)
    if launch.in_fp16:
        fix = "solve with `--set training.framework=megatron`"
        raise launch.refusal("fp16, which GPUs without bf16 need", fix)

    layout = launch.layout()
    notes = launch.framework_notes("torchtitan")

    # The layout's own `recipe` is no file, but the training settings with which it was priced.
    # ZeRO-1 (sharding `optimizer`) is kept only if these settings describe the exported file
    # (`as_exported`). Otherwise it becomes ZeRO-2 (`gradients`).
    if layout.sharding == "optimizer" and not layout.recipe.as_exported:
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

    # Some plans need code that renumbers ranks or chooses networks.
    patch = launch.renumbering() + group_patch(launch, options, notes)
    text, usage = _recipe(launch, job, path, notes)
    if patch:
        text += f"\n{patch}"

    written = save(path, text)
    for note in (usage, *notes):
        log.warning("%s", note)
    return written


def _recipe(launch: Launch, job: TorchTitanJob, path: Path, notes: list[str]) -> tuple[str, str]:
    """Return the recipe and how to use it, and add to the notes."""
    model, sequence = launch.model, launch.sequence
    if model is None or sequence is None:
        raise CapabilityError(
            f"A recipe of {VERSION} builds the model, and `profiles` do not describe one; "
            "state the `model`, or try the export `megatron`"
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
    is_importable = path.suffix == ".py" and re.fullmatch(r"\w[\w-]*", module)
    if not is_importable or module in ("torch", "torchtitan"):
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
