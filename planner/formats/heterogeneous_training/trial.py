"""A trial: the launch script of a plan, cut to a few steps on test data, that marks its log."""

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
from planner.formats.frameworks.megatron.shape import NOT_IMPORTED
from planner.formats.heterogeneous_training import sbatch, torchtitan, trl
from planner.formats.options import Options
from planner.formats.registry import format_for

if TYPE_CHECKING:
    from planner.models.heterogeneous_training import Instance
    from planner.results.result import Result

_TORCHTITAN = f"""

# The trial reads the test data in TorchTitan's checkout.
TOKENIZER, DATASET, STEPS = "./tests/assets/tokenizer", DATASETS["c4_test"], {TRIAL_STEPS}


def trial():
    config = plan()
    config.metrics.log_freq = 1
    return config
"""
_TRAINER = {
    "max_steps": TRIAL_STEPS,
    "logging_steps": 1,
    "include_num_input_tokens_seen": "true",  # Trainer then logs the time of each step.
    "save_strategy": "no",
}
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
    """Write a script, and beside it what the framework reads; raises as the exports do."""
    kind = format_for(result.problem, instance.launch_format)
    launcher = format_for(result.problem, "sbatch" if slurm else "megatron")
    options = Options(replace(kind, options={**kind.options, **launcher.options}), given)
    launch = Launch(result, instance, "A trial", options)
    if launch.model and (own := launch.model.settings) and NOT_IMPORTED in own.unsupported:
        # A trial keeps no weights, so defaults may stand in for settings that no price depends on.
        priced = own.model_dump(include={"qk_norm", "attention_sinks"}, exclude_defaults=True)
        defaults = type(own)(**priced, activation="silu" if launch.model.gated else "gelu")
        launch.model = launch.model.model_copy(update={"settings": defaults if priced else None})
    command = sbatch.command_of(launch, options)
    settings, prologue = command.settings, f"echo topoplan trial {identity}\n"
    if kind.name == "torchtitan":
        (recipe,) = torchtitan.write(result, instance, path.with_suffix(".py"), options)
        save(recipe, recipe.read_text(encoding="utf-8") + _TORCHTITAN)
        settings = {"module": path.stem, "config": "trial"}
        prologue += f'export PYTHONPATH={shlex.quote(str(path.parent))}:"$PYTHONPATH"\n'
    elif kind.name == "trl":
        if "dataset" not in options:
            options = options.extended({"dataset": _random_texts(launch, path.parent / "data")})
        (config,) = trl.write(result, instance, path.with_suffix(".yaml"), options)
        if "\nmodel_name_or_path:" not in config.read_text(encoding="utf-8"):
            raise options.refuse("model", "no checkpoint is known", "Give `--option model=NAME`.")
        settings = {"config": str(config), "output_dir": str(path.parent / "output"), **_TRAINER}
        prologue += "" if command.uses_torchrun else _FIRST_GPU
    else:
        # An untrained router would overload some experts.
        balance = " --moe-router-force-load-balancing" if "num_experts" in settings else ""
        prologue += f'set -- --train-iters {TRIAL_STEPS} {TRIAL_ARGUMENTS}{balance} "$@"\n'
    notes = [f"This trial ends after {TRIAL_STEPS} steps; `planner measured` reads its output."]
    command = command._replace(settings=settings, prologue=prologue, notes=notes)
    if slurm:
        sbatch.write_job(launch, command, path, options)
    else:
        save(path, launch_script(launch, command))


def _random_texts(launch: Launch, folder: Path) -> Path:
    """Write a data set of one batch, in which every text fills a sequence."""
    letters = random.Random(0).choices(string.ascii_letters, k=launch.sequence or 0)
    folder.mkdir(exist_ok=True)
    save(folder / "train.jsonl", f"{json.dumps({'text': ' '.join(letters)})}\n" * launch.batch)
    return folder
