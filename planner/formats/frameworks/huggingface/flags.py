"""Rewrites the change of a setting as the argument, variable or key that the user's script has.

Changes are computed on dotted names, as if all settings stood in one YAML file. For a script, they
are rewritten as in these examples:

    gradient_checkpointing: true           ->  --gradient_checkpointing true
    env.ACCELERATE_USE_FSDP: true          ->  export ACCELERATE_USE_FSDP=true
    deepspeed.zero_optimization.stage: 3   ->  --deepspeed '{"zero_optimization": {"stage": 3}}'

The *root* of a dotted name is its first part. A `Change` has a setting's name, its `old` and `new`
text (`None` if absent), and the file and line to edit. `settings.program` names the trainer that
reads the settings; "Trainer" stands for a user's own program that uses Hugging Face's class.
"""

import json
import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from planner.formats.frameworks.configuration import Change
from planner.formats.frameworks.huggingface.command import COMMANDS, Command
from planner.formats.frameworks.huggingface.edits import FSDP_OPTIONS, OFFLOADING_FSDP_OPTIONS
from planner.formats.frameworks.huggingface.implied_lora import full_training_flags
from planner.formats.frameworks.huggingface.own_doubts import is_set_in_code
from planner.formats.frameworks.huggingface.settings import KEYS, MAPPING, Settings

NEW_YAML = "a new YAML file, which must replace all flags"
"""The place of a setting that the command line cannot hold."""


def restyled(settings: Settings, name: str, change: Change, wanted: Mapping[str, str]) -> Change:
    """Return the change of the setting `name`; `wanted` holds all settings after the edits."""
    command = settings.command  # `None` if the user gave only a YAML file.
    root = name.partition(".")[0]
    is_nested = root != name
    flags = command.flag_of if command else {}

    # Only the user knows which value of such a flag selects LoRA.
    if name in full_training_flags(settings):
        note = f"check that {settings.program_name} then trains with LoRA"
        change = change.model_copy(update={"note": note})

    if name == settings.name_for("sync") and change.new == "true":
        change = change.model_copy(update={"note": "needs transformers 5.2 or later"})

    # In a script, a variable of the environment is exported.
    if command and (root == "env" or name.isupper()):
        return change.model_copy(update={"name": name.removeprefix("env.")})

    # A key of a linked file, such as DeepSpeed's JSON, is edited there, unless a flag overrides it.
    is_in_linked_file = is_nested and name not in flags and settings.files.get(root)
    if is_in_linked_file:
        return change

    if is_set_in_code(settings, root):
        return change.model_copy(update={"name": name, "file": settings.program_name})

    # A setting goes on the command line if it is there already, or if there is no YAML file.
    if command and (name in flags or root in flags or not settings.config_file):
        argument, value = _as_argument(settings, name, value=change.new, wanted=wanted)
        return _flag_change(settings, command, change, name=argument, value=value, root=root)

    # The YAML file of ms-swift holds command-line arguments, so it takes no dotted names either.
    if settings.program == "ms-swift":
        argument, value = _as_argument(settings, name, value=change.new, wanted=wanted)
        update = _old_value_and_place(settings, argument) | {"name": argument, "new": value}
        return change.model_copy(update=update)

    file = settings.program_name if _is_foreign_key(settings, root) else settings.config_file
    return change.model_copy(update={"name": name, "file": file})


def _is_foreign_key(settings: Settings, key: str) -> bool:
    """Return whether a user's program would stop at a new key of its file, or ignore it."""
    program = settings.own_program
    if program is None or not program.has_only_own_flags or program.forwards_settings:
        return False

    # A program that declares few of these keys passes its file on in some other way.
    in_file = [name for name, each in settings.written.items() if each.file == settings.config_file]
    keys = {name for name in in_file if "." not in name}
    declares_most = 2 * len(keys & program.flags.keys()) > len(keys)
    return declares_most and key not in keys and key not in program.flags


def _as_argument(
    settings: Settings, name: str, value: str | None, wanted: Mapping[str, str]
) -> tuple[str, str | None]:
    """Return the argument that holds a setting, and its whole new value; `None` removes it."""
    root = name.partition(".")[0]

    # ms-swift has one argument for both `fsdp` and `fsdp_config`.
    if settings.program == "ms-swift" and root.startswith("fsdp"):
        config = _nested("fsdp_config", wanted)
        offloads = isinstance(config, dict) and config.get(settings.traits.fsdp_offload_key)
        options = OFFLOADING_FSDP_OPTIONS if offloads else FSDP_OPTIONS
        both = {"fsdp": options, "fsdp_config": config}
        return "fsdp", json.dumps(both) if "fsdp" in wanted else None

    # Unlike the key of a YAML file, Trainer's flag takes no truth value.
    if name == "fsdp" and value == "true":
        return name, FSDP_OPTIONS

    # A nested setting is part of its root's argument. Only Accelerate has a flag for each key.
    if root != name and root != "accelerate":
        return root, _inline(settings, root, wanted)
    return name, value


def _flag_change(
    settings: Settings, command: Command, change: Change, *, name: str, value: str | None, root: str
) -> Change:
    """Return the change of the argument `name` on the command line."""
    # The standard flags are common fields of `TrainingArguments`, such as `bf16`, except those that
    # the program is known not to accept.
    is_standard = re.fullmatch(COMMANDS["training_arguments"], name) and settings.accepts(name)
    program = settings.own_program
    declared = program.flags.get(name) if program else None
    is_declared_for_trl = declared and settings.resembles_trl  # Such as `--use_peft`.
    has_flag = is_standard or is_declared_for_trl or root == "accelerate" or name in command.flag_of
    # A user's own program may have no flag for the setting, so its code must be changed.
    if (program or settings.program == "Trainer") and not has_flag:
        return change.model_copy(update={"file": settings.program_name})

    # LLaMA-Factory's launcher splits arguments at spaces, and takes no flags beside a YAML file.
    if command.entry.startswith(("llamafactory-cli", "lmf ")) and " " in (value or ""):
        place = {"old": None, "line": None, "file": NEW_YAML}
        return change.model_copy(update=place | {"name": name, "new": value})

    spelling = declared.spelling if declared else f"--{name.rpartition('.')[2]}"
    flag = command.flag_of.get(name, spelling)
    is_switch = declared is not None and declared.is_switch
    if declared and is_switch and declared.default and value == "false":
        return change.model_copy(update={"file": settings.program_name})  # No flag turns it off.

    valueless_flags = "--no[-_]|--use.(fsdp|deepspeed)"  # Such as `--no_bf16` and `--use_fsdp`.
    if value is None or re.match(valueless_flags, flag):
        new = None  # Remove the flag, which is the only way to change one without a value.
    elif is_switch:
        new = None if value == "false" else ""
    elif value.startswith("["):  # The list `[a, b]` becomes the words `a b`.
        new = shlex.join(value[1:-1].split(", "))
    else:
        new = shlex.quote(value.strip("'"))
    return change.model_copy(
        update=_old_value_and_place(settings, name) | {"name": flag, "new": new}
    )


def _old_value_and_place(settings: Settings, name: str) -> dict[str, object]:
    """Return the fields of a `Change` that give the old value of a setting and where it stands."""
    if name not in settings.written:
        return {"old": None, "line": None, "file": settings.config_file}
    setting = settings.written[name]
    return {"old": setting.value, "line": setting.line, "file": setting.file}


def _inline(settings: Settings, name: str, wanted: Mapping[str, str]) -> str:
    """Return a mapping as one argument: the name of the preset that equals it, or JSON."""
    # A preset is a short name for a mapping: {"deepspeed=zero3": {"deepspeed": {...}}}.
    for setting, preset in settings.program_table("presets").items():
        if preset == {name: _nested(name, _with_bucket_of(preset, settings, wanted))}:
            return setting.partition("=")[2]

    # The JSON replaces a whole mapping, so it must repeat what was implied before. With "auto",
    # DeepSpeed takes a value such as `gradient_clipping` from Trainer.
    implied = {f"deepspeed.{key}": "auto" for key in KEYS["automatic"]}
    implied |= settings.traits.inline_defaults
    return json.dumps(_nested(name, {**implied, **wanted}))


def _with_bucket_of(
    preset: Mapping[str, Any], settings: Settings, wanted: Mapping[str, str]
) -> Mapping[str, str]:
    """Return the wanted values with a preset's bucket, unless the edits ask for another size."""
    name = settings.name_for("bucket")
    keeps_bucket = wanted.get(name) in (None, settings.value(name))
    if "deepspeed" not in preset or not keeps_bucket:
        return wanted
    return {**wanted, name: str(preset["deepspeed"]["zero_optimization"]["reduce_bucket_size"])}


def _nested(name: str, values: Mapping[str, str]) -> Any:
    """Return the JSON value of a setting: for `a`, {"a.b": "1"} gives {"b": 1}."""
    text = values.get(name, MAPPING)  # `MAPPING` is the placeholder "{...}", which is not JSON.
    with suppress(ValueError):
        return json.loads(text)

    # It is no JSON literal. So it is a mapping if there are settings below it, and else plain text.
    prefix = f"{name}."
    paths = [each.removeprefix(prefix) for each in values if each.startswith(prefix)]
    keys = dict.fromkeys(path.split(".")[0] for path in paths)
    if not keys:
        return text
    return {key: _nested(prefix + key, values) for key in keys}
