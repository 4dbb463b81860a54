"""The values that a Trainer program uses for the settings that a configuration leaves out.

They come from the source of a user's own program (called "Trainer"), from other settings, and from
the program's tables in `trainer_keys.toml`, which `settings.table` returns.

A *role*, such as `sequence`, stands for a setting whose name differs between programs. It has
*patterns*, which are regular expressions for those names. `settings.name(role)` is the name in this
program, and `settings.text(role)` is the value, or `None`.
"""

import math
from pathlib import Path

from planner.formats.frameworks.huggingface.command import (
    COMMANDS,
)
from planner.formats.frameworks.huggingface.files import (
    locate_file,
)
from planner.formats.frameworks.huggingface.own_defaults import (
    declared_defaults,
    has_only_own_flags,
)
from planner.formats.frameworks.huggingface.settings import KEYS, Settings, as_text
from planner.formats.source import Source


def add_defaults(settings: Settings) -> None:
    """Fill `defaults`. Each step sees those of the steps before it as settings."""
    is_users_program = settings.program == "Trainer"
    if is_users_program and settings.active(r"script=.*\.py"):
        if program := locate_file(settings, "script"):
            _add_declared_defaults(settings, program)

    # Some switches follow from other settings: a LoRA rank implies LoRA, for example.
    for name, rule in settings.table("implied").items():
        if settings.matching(rule["by"]) and not settings.matching(rule["unless"]):
            settings.defaults[name] = "true"

    prompt_length = settings.count("prompt_length")
    answer_length = settings.count("answer_length")
    if prompt_length and answer_length and not settings.text("sequence"):
        settings.defaults[settings.name("sequence")] = str(prompt_length + answer_length)

    default_by_role = settings.table("defaults")
    if is_users_program and settings.is_on("fp16") and not settings.is_on("lora"):
        default_by_role["dtype"] = "float32"  # Loss scaling cannot train fp16 weights.
    for role, value in default_by_role.items():
        if settings.text(role) is None:
            settings.defaults[settings.name(role)] = as_text(value)

    # By default, ms-swift accumulates until a step has `least_batch` samples.
    least_batch = KEYS["programs"][settings.program].get("least_batch")
    if least_batch and not settings.text("accumulation"):
        gpus_in_file = (settings.count("gpus_per_node") or 1) * (settings.count("nodes") or 1)
        samples = (settings.count("micro_batch") or 1) * (settings.supplied.gpus or gpus_in_file)
        settings.defaults[settings.name("accumulation")] = str(math.ceil(least_batch / samples))


def _add_declared_defaults(settings: Settings, program: Path) -> None:
    """Add the defaults in a user's program, for the roles that its command leaves open."""
    role_patterns = [settings.roles.get(role, "") for role in COMMANDS["declared"]]
    open_patterns = " ".join(each for each in role_patterns if not settings.named_by(each))

    source = Source(program).text
    declared = declared_defaults(source)
    settings.own_flags = set(declared) if has_only_own_flags(source) else None
    settings.source_of_defaults = f"{program.name} and Trainer"
    if ".backward(" in source and "Trainer(" not in source:
        settings.premise(f"the training loop of {program.name} is priced as Trainer's")

    # Add all defaults, so that the patterns can see them, and then keep those that match.
    settings.defaults = {
        name: as_text(value) for name, value in declared.items() if name not in settings.written
    }
    settings.defaults = {name: settings.value(name) for name in settings.named_by(open_patterns)}
