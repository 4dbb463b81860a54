"""Applies the changes of a diagnosis to a user's files, as the user would."""

import json
import re
import shlex
from pathlib import Path

import yaml

from planner.formats.frameworks.configuration import LAUNCHER, PROCESSES
from planner.formats.frameworks.huggingface.flags import NEW_YAML

_VALUES = (
    r"""(?:(?:=|[ \t]+)(?:\$\((?:[^()]|\([^()]*\))*\)"""
    r"""|'[^']*'|"[^"\n]*"|(?!-|\d?>)[^\s\\"|&]+))*"""
)
_COUNT = re.compile(r"--(nproc.per.node|nnodes|num.(processes|machines|gpus|nodes)|include)")


def apply_changes(path, changes):
    """Edit the files; the requirement to start processes is left to the caller."""
    edits = [change for change in changes if change.name != PROCESSES]
    for change in sorted(edits, key=lambda change: change.file == NEW_YAML):
        file = _yaml_for_flags(Path(path)) if change.file == NEW_YAML else Path(change.file or path)
        if change.name == LAUNCHER:
            file.write_text(file.read_text().replace(f"{change.old} ", f"{change.new} ", 1))
            continue
        is_argument = change.name.startswith("--") or change.name.endswith("=")
        edit = _edited_script if is_argument or change.name.isupper() else _edited_mapping
        file.write_text(edit(file.read_text(), change))


def _yaml_for_flags(script):
    """Move the flags of `llamafactory-cli train` to a file beside the script, and return that."""
    file = script.with_name("flags.yaml")
    start, command, flags = script.read_text().partition("llamafactory-cli train")
    words = shlex.split(flags.replace("\\\n", " "))
    if words != [file.name]:
        names = [flag.removeprefix("--") for flag in words[::2]]
        values = map(yaml.safe_load, words[1::2])
        file.write_text(yaml.safe_dump(dict(zip(names, values, strict=True))))
        script.write_text(f"{start}{command} {file.name}\n")
    return file


def _edited_script(text, change):
    setting = "" if change.new is None else change.setting
    if change.name.isupper() and not change.name.endswith("="):
        return f"{setting}\n{text}"
    if change.old is None:
        first_option = r"(?=--(model|model_name_or_path|num-layers)[ =])"
        return re.sub(first_option, lambda _: f"{setting} ", text)
    if change.name.isupper() or _COUNT.fullmatch(change.name):  # The program's name may follow.
        return re.sub(rf"(?<![\w-]){change.name.rstrip('=')}[= ]\S+", lambda _: setting, text)
    return re.sub(rf"{change.name.rstrip('=')}\b{_VALUES}", lambda _: setting, text)


def _edited_mapping(text, change):
    data = inner = yaml.safe_load(text)
    *parents, key = change.name.split(".")
    for parent in parents:
        inner[parent] = inner.get(parent) or {}
        inner = inner[parent]
    inner.pop(key, None)
    if change.new is not None:
        inner[key] = yaml.safe_load(change.new)
    return json.dumps(data, indent=1)
