"""The arguments of Megatron-LM, as one line or inside a script that starts torchrun."""

# For example:
#
#     --tensor-model-parallel-size 4 --pipeline-model-parallel-size 2 --micro-batch-size 1 ...

import logging
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format, Target
from planner.formats.frameworks.launch import transports
from planner.formats.frameworks.launch.features import FeatureName
from planner.formats.frameworks.launch.packages import install_note, megatron_packages
from planner.formats.frameworks.launch.ranks import (
    GID_OPTION,
    HOSTS_OPTION,
    OPTIONS,
    PROBLEMS,
    Launch,
    save,
)
from planner.formats.frameworks.launch.script import launch_script
from planner.formats.frameworks.megatron.architecture import BALANCING_COEFFICIENT
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.frameworks.megatron.job import VERSION, MegatronJob
from planner.formats.frameworks.megatron.layer_execution import expert_capacity
from planner.formats.frameworks.megatron.layout import arguments
from planner.formats.frameworks.megatron.model import has_sinks, has_window, model_notes, program
from planner.formats.options import Options

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="megatron",
    summary=(
        "Megatron-LM 0.21 arguments for the model, precision and parallelism; FILE.sh is a "
        "torchrun script."
    ),
    problems=PROBLEMS,
    suffixes=(".txt", ".sh"),
    write="planner.formats.heterogeneous_training.megatron:write",
    options=OPTIONS | HOSTS_OPTION | GID_OPTION,
    target=Target(
        program="Megatron-LM",
        loaded_in=("Megatron-Core 0.21.0",),
        test="test_megatron_logits.py::test_logits_equal_those_of_transformers",
        note=(
            "Told of the planned GPU, it builds Transformer Engine's layers and runs them on "
            "shapes, with FP8 parameters off. Logits are checked with fusions and grouped GEMM "
            "off. GPU kernels, DeepEP, graph capture and AMD's fork did not run."
        ),
    ),
)

log = logging.getLogger(__name__)

_FEATURES: tuple[FeatureName, ...] = (
    "selective_recompute",
    "interleave",
    "multi_cluster_stage",
    "context",
    "fsdp",
    "experts",
    "software",  # Settings such as FP8, CUDA graphs and overlapped TP communication.
    "muon",
    "spread_stages",
)
"""The features of a plan that Megatron-LM can run; a plan with any other is refused."""


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write one file; raises `CapabilityError` for a plan that stock Megatron-LM cannot run."""
    launch = Launch(result, instance, "Megatron-LM", options)
    command = command_of(launch, options)

    if path.suffix.lower() == ".sh":
        written = save(path, launch_script(launch, command))
        usage = f"A script for {VERSION}; its first lines say how to start it."
    else:
        # The line cannot hold a comment: it is pasted, or read by `xargs`. Python code that must
        # run before Megatron-LM (`patches`) goes into FILE.py, which is then started instead.
        beside = {"py": command.entry_point()} if command.patches else {}
        written = save(path, arguments(command.settings), **beside)
        variables = " ".join(f"{name}={value}" for name, value in command.environment.items())
        usage = f"Arguments for {command.program} of {VERSION}. Set {variables}."
        if command.patches:
            usage += f" In its checkout, start {path.name}.py instead of {command.program}."
        for name in HOSTS_OPTION | GID_OPTION:
            if name in options:
                usage += f" The option `{name}` is not used, as only a `.sh` script can hold it."

    for note in (usage, *command.notes):
        log.warning("%s", note)

    # Without `model.settings`, the export does not know the loss that balances the experts.
    if launch.model and launch.model.moe_layers and launch.model.settings is None:
        log.warning(
            "Time and memory assume evenly loaded experts: add --moe-aux-loss-coeff %g, or give "
            "`model.settings`.",
            BALANCING_COEFFICIENT,
        )
    return written


def command_of(launch: Launch, options: Options) -> Command:
    """Return what every rank runs; raises `CapabilityError` as `write` does."""
    from planner.models.heterogeneous_training.evaluation.conditions import trains_in_fp16

    # Training falls back to fp16 if a GPU of the plan lacks bf16. Only the cost model that prices a
    # framework's kernels (`prices_layouts`) takes this into account.
    in_fp16 = launch.view.costs.prices_layouts and trains_in_fp16(launch.view, launch.costs)
    job = MegatronJob(
        layout=launch.layout(),
        chunks=launch.layers_per_chunk(options),
        model=launch.model,
        sequence=launch.sequence,
        in_fp16=in_fp16,
        pools=launch.used_pools,
        can_store_scores=launch.view.training.head_limit is not False,
    )

    # Refuse the plan if its layout or its model has anything that Megatron-LM cannot express.
    obstacles = [*launch.broken_rules("megatron", job.layout), *job.obstacles()]
    launch.allow_only(*_FEATURES, obstacles=obstacles)

    # Each patch is Python source that runs before Megatron-LM, and is empty if it is not needed.
    notes = [*_notes(job), *launch.run.notes(), *launch.framework_notes("megatron")]
    group_patch = transports.group_patch(launch, options, notes)  # It may add to the notes.
    send_patch = transports.send_patch(launch)
    patches = [patch for patch in (launch.renumbering(), group_patch, send_patch) if patch]
    patches += job.patches()

    pool_environment = transports.pool_variables(launch, options)
    return Command(
        program=program(job.model),
        settings=job.settings(),
        environment=job.environment(),
        notes=notes,
        patches=patches,
        pool_environment=pool_environment,
    )


def _notes(job: MegatronJob) -> list[str]:
    """Return sentences on what the user must still add or check."""
    model = job.model
    notes = [
        install_note(megatron_packages(job)),
        "Add your data, tokenizer, learning rate and number of steps.",
    ]
    if model is None or job.sequence is None:
        return [*notes, "Add the model, sequence length and kernels that were profiled."]

    notes += model_notes(model)
    if model.moe_layers and not job.has_grouped_gemm:
        notes.append(
            "Experts run one by one on these GPUs; the predicted time is for grouped GEMM."
        )
    if job.layout.recipe.cuda_graphs == "full" and model.moe_layers:
        notes.append(
            f"A step runs twice if a GPU gets over {expert_capacity(job.layout):g} times its share "
            "of tokens; adjust --moe-expert-rank-capacity-factor."
        )

    # Sparse attention has an indexer that selects tokens (`index_heads`). With attention sinks,
    # context-parallel ranks exchange heads instead of keys, so the note does not apply.
    gathers_keys = model.index_heads or has_window(model, job.sequence)
    if job.layout.context > 1 and gathers_keys and not has_sinks(model):
        notes.append(
            "Windowed and sparse attention gather keys and values instead of passing them round "
            "a ring, which may take longer than predicted."
        )
    return notes
