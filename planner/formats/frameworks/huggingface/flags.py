"""Spells an edit of a setting as the argument, variable or key that a script has for it."""

import json
import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from planner.formats.frameworks.configuration import Change
from planner.formats.frameworks.huggingface.command import COMMANDS
from planner.formats.frameworks.huggingface.settings import KEYS, MAPPING, Settings


def restyled(settings: Settings, name: str, change: Change, wanted: Mapping[str, str]) -> Change:
    """Return the change of the setting `name`; `wanted` holds all settings after the edits."""
    command, root = settings.command, name.partition(".")[0]
    spelled = command.spelled if command else {}
    if command and (root == "env" or name.isupper()):
        return change.model_copy(update={"name": name.removeprefix("env.")})
    is_swift = settings.program == "ms-swift"
    is_flag = command and (name in spelled or root in spelled or not settings.config_file)
    if root != name and name not in spelled and settings.files.get(root):
        return change
    if not (is_flag or is_swift):
        return change.model_copy(update={"name": name, "file": settings.config_file})
    new = change.new
    if is_swift and root.startswith("fsdp"):  # One argument holds both settings.
        both = {"fsdp": "full_shard auto_wrap", "fsdp_config": _nested("fsdp_config", wanted)}
        name, new = "fsdp", json.dumps(both) if "fsdp" in wanted else None
    elif root != name and root != "accelerate":
        name, new = root, _inline(settings, root, wanted)
    old, line, file = settings.written.get(name, (None, None, settings.config_file))
    place = {"old": old, "line": line, "file": file}
    if not (command and is_flag):
        return change.model_copy(update=place | {"name": name, "new": new})
    is_standard = re.fullmatch(COMMANDS["training_arguments"], name) and settings.accepts(name)
    if settings.program == "Trainer" and not (
        is_standard or root == "accelerate" or name in spelled
    ):
        return change.model_copy(update={"file": command.name or "your program"})
    flag = spelled.get(name, f"--{name.rpartition('.')[2]}")
    if re.match("--no[-_]|--use.(fsdp|deepspeed)", flag):  # These take no value.
        new = None
    elif new is not None:
        new = shlex.join(new[1:-1].split(", ") if new.startswith("[") else [new.strip("'")])
    return change.model_copy(update=place | {"name": flag, "new": new})


def _inline(settings: Settings, name: str, wanted: Mapping[str, str]) -> str:
    """Return a mapping as one argument: the name of the preset that equals it, or JSON."""
    for setting, preset in settings.table("presets").items():
        if preset == {name: _nested(name, wanted)}:
            return setting.partition("=")[2]
    implied = {f"deepspeed.{key}": "auto" for key in KEYS["automatic"]}
    if settings.program == "ms-swift":  # Its default, which an argument replaces as a whole.
        implied["accelerator_config.dispatch_batches"] = "false"
    return json.dumps(_nested(name, {**implied, **wanted}))


def _nested(name: str, values: Mapping[str, str]) -> Any:
    """Return the JSON value of a setting, from those with dotted names below it."""
    text, prefix = values.get(name, MAPPING), f"{name}."
    with suppress(ValueError):
        return json.loads(text)
    keys = [each.removeprefix(prefix).split(".")[0] for each in values if each.startswith(prefix)]
    return {key: _nested(prefix + key, values) for key in dict.fromkeys(keys)} or text
