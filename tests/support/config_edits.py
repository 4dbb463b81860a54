"""Applies the changes of a diagnosis to a user's files, as the user would."""

import json
import re
from pathlib import Path

import yaml

_VALUES = (
    r"""(?:(?:=|[ \t]+)(?:\$\((?:[^()]|\([^()]*\))*\)"""
    r"""|'[^']*'|"[^"\n]*"|(?!-|\d?>)[^\s\\"|&]+))*"""
)
_COUNT = re.compile(r"--(nproc.per.node|nnodes|num.(processes|machines|gpus|nodes)|include)")


def apply_changes(path, changes):
    for change in changes:
        file = Path(change.file or path)
        if change.name == "launcher":
            file.write_text(file.read_text().replace(f"{change.old} ", f"{change.new} ", 1))
            continue
        is_argument = change.name.startswith("--") or change.name.endswith("=")
        edit = _edited_script if is_argument or change.name.isupper() else _edited_mapping
        file.write_text(edit(file.read_text(), change))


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
