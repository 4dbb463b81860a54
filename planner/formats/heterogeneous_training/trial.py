"""A trial: the launch script of a plan, cut to a few steps on test data, that marks its log.

The script is that of the plan's usual export, for Megatron-LM, TorchTitan or TRL. It first prints
`topoplan trial IDENTITY`, by which `planner measured` matches the log to the plan.
"""

import json
import random
import shlex
import string
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.frameworks.launch.ranks import Launch, save
from planner.formats.frameworks.launch.script import TRIAL_ARGUMENTS, launch_script
from planner.formats.frameworks.logs import TRIAL_STEPS
from planner.formats.frameworks.megatron.entry import Command
from planner.formats.frameworks.megatron.shape import NOT_IMPORTED
from planner.formats.heterogeneous_training import sbatch, torchtitan, trl
from planner.formats.options import Options
from planner.formats.registry import format_for

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

# Source that is appended to a TorchTitan recipe, which defines `plan` and `DATASETS`.
_TORCHTITAN = f"""

# The trial reads the test data in TorchTitan's checkout.
TOKENIZER, DATASET, STEPS = "./tests/assets/tokenizer", DATASETS["c4_test"], {TRIAL_STEPS}


def trial():
    config = plan()
    config.metrics.log_freq = 1
    return config
"""
# The arguments that turn a run of Hugging Face's Trainer, which TRL uses, into a trial.
_TRAINER = {
    "max_steps": TRIAL_STEPS,
    "logging_steps": 1,
    "include_num_input_tokens_seen": "true",  # Trainer then logs the time of each step.
    "save_strategy": "no",
}
# Shell lines that leave only the first of the visible GPUs visible.
_FIRST_GPU = 'visible=${CUDA_VISIBLE_DEVICES:-0}\nexport CUDA_VISIBLE_DEVICES="${visible%%,*}"\n'


def write_trial(
    result: "Result",
    instance: "Instance",
    path: Path,
    identity: str,
    given: Mapping[str, Any] | None,
    *,
    slurm: bool,
) -> None:
    """Write a script, and beside it what the framework reads; raises as the exports do.

    `given` holds the user's options, for the framework's export or for the launch script.
    """
    # Two formats take part, and the options of both are accepted: `export` is that of the plan's
    # framework, and `launcher` that of the script. `megatron` has the options of a plain script.
    export = format_for(result.problem, instance.launch_format)
    launcher = format_for(result.problem, "sbatch" if slurm else "megatron")
    options = Options(replace(export, options={**export.options, **launcher.options}), given)
    launch = Launch(result, instance, "A trial", options)
    if launch.model:  # An instance that gives only profiled layers has no model.
        launch.model = _with_default_settings(launch.model)

    command = sbatch.command_of(launch, options)
    if export.name == "torchtitan":
        (recipe,) = torchtitan.write(result, instance, path.with_suffix(".py"), options)
        command = _torchtitan_trial(command, recipe, path)
    elif export.name == "trl":
        if "dataset" not in options:
            options = options.extended({"dataset": _random_texts(launch, path.parent / "data")})
        (config,) = trl.write(result, instance, path.with_suffix(".yaml"), options)
        if "\nmodel_name_or_path:" not in config.read_text(encoding="utf-8"):
            raise options.refuse("model", "no checkpoint is known", "Give the option `model`.")
        command = _trl_trial(command, config, path)
    else:
        command = _megatron_trial(command)

    # The prologue holds the lines of the script that run directly before the program.
    prologue = f"echo topoplan trial {identity}\n{command.prologue}"
    notes = [f"This trial ends after {TRIAL_STEPS} steps; `planner measured` reads its output."]
    command = command._replace(prologue=prologue, notes=notes)
    if slurm:
        sbatch.write_job(launch, command, path, options)
    else:
        save(path, launch_script(launch, command))


def _with_default_settings(model: "Transformer") -> "Transformer":
    """Return the model with defaults for RoPE, norms and router, if its import left these out.

    A trial keeps no weights, so defaults may stand in for settings on which no cost depends.
    """
    # An import that left them out has put the marker `NOT_IMPORTED` into `unsupported`.
    settings = model.settings
    if not settings or NOT_IMPORTED not in settings.unsupported:
        return model

    # Keep the two settings on which the cost depends. If both are defaults, no settings are needed.
    priced = settings.model_dump(include={"qk_norm", "attention_sinks"}, exclude_defaults=True)
    defaults = type(settings)(**priced, activation="silu" if model.gated else "gelu")
    return model.model_copy(update={"settings": defaults if priced else None})


def _torchtitan_trial(command: Command, recipe: Path, script: Path) -> Command:
    """Append the configuration `trial` to the exported recipe, and return the command for it."""
    save(recipe, recipe.read_text(encoding="utf-8") + _TORCHTITAN)
    prologue = f'export PYTHONPATH={shlex.quote(str(script.parent))}:"$PYTHONPATH"\n'
    return command._replace(settings={"module": script.stem, "config": "trial"}, prologue=prologue)


def _trl_trial(command: Command, config: Path, script: Path) -> Command:
    """Return the command that runs a few steps of an exported configuration."""
    settings = {"config": str(config), "output_dir": str(script.parent / "output"), **_TRAINER}
    # Without torchrun, TRL would use every visible GPU.
    prologue = "" if command.uses_torchrun else _FIRST_GPU
    return command._replace(settings=settings, prologue=prologue)


def _megatron_trial(command: Command) -> Command:
    """Return the command with the arguments of a trial before those of the user."""
    arguments = f"--train-iters {TRIAL_STEPS} {TRIAL_ARGUMENTS}"
    if "num_experts" in command.settings:  # An untrained router would overload some experts.
        arguments += " --moe-router-force-load-balancing"
    return command._replace(prologue=f'set -- {arguments} "$@"\n')


def _random_texts(launch: Launch, folder: Path) -> Path:
    """Write a data set of one batch, in which every text fills a sequence."""
    # The text has one single-letter word for each token of a sequence.
    letters = random.Random(0).choices(string.ascii_letters, k=launch.sequence or 0)
    folder.mkdir(exist_ok=True)
    save(folder / "train.jsonl", f"{json.dumps({'text': ' '.join(letters)})}\n" * launch.batch)
    return folder
