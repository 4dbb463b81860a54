"""`--vary PATH=2,4,8`: the study file that a what-if on the command line stands for."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from planner.formats.yaml_writer import instance_text
from planner.loading.changes.overrides import parse_overrides
from planner.loading.documents.document import from_data, load_document
from planner.loading.documents.paths import format_path, parse_path
from planner.loading.output import unwritable, write_file
from planner.loading.words import quote
from planner.models.base.errors import refuse
from planner.studies.study import Study

_OWN_KEYS = {"method": "methods", "seed": "seeds"}


def varied(file: Path, options: Sequence[str], fixed: Sequence[str] = ()) -> Study:
    """Validate and save the study of an instance, a result or a study with further axes.

    `options` are those of `--vary`. Each of `fixed`, from `--set`, is an axis with one value.
    The study gets the first name `NAME.study-N.yaml` that is free or holds the same text. All
    studies of one file share a store. Raises `InputError`.
    """
    document = load_document(file)
    folder = file.parent
    stem = file.stem
    if not isinstance(document.data, dict) or "problem" in document.data:
        document = from_data({"study": 1, "instance": file.as_posix()})
        folder = Path()
        stem = stem.removesuffix(".result")
    axes = {format_path(path): [value] for path, value in parse_overrides(fixed, "--set")}
    for name, values in _axes(options).items():
        if name in axes:
            fix = "Give it to either `--set` or `--vary`."
            raise refuse("axis-form", f"{quote(name)} is both set and varied", fix)
        axes[name] = values
    keys: dict[str, Any] = {key: axes.pop(name) for name, key in _OWN_KEYS.items() if name in axes}
    touched = (*((key,) for key in keys), *(("axes", name) for name in axes))
    if isinstance(written := document.data.get("axes") or {}, dict):
        # New axes come first, because a scenario must see what they change.
        keys["axes"] = {name: axes[name] for name in axes if name not in written} | written | axes
    data = document.data | keys
    data.setdefault("store", f"{stem}.results.db")
    text = "".join(instance_text({key: value}) for key, value in data.items())
    number = 1
    while os.path.lexists(path := folder / f"{stem}.study-{number}.yaml"):
        if path.is_file() and path.read_bytes() == text.encode():
            break
        number += 1
    flags = " or ".join(flag for flag, given in (("--set", fixed), ("--vary", options)) if given)
    study = Study(document.changed(data, touched=touched, touched_by=flags), path)
    if not path.exists():
        study.check()
        try:
            write_file(path, text)
        except OSError as error:
            raise unwritable(path, error) from None
    return study


def _axes(options: Sequence[str]) -> dict[str, Any]:
    axes: dict[str, Any] = {}
    for option in options:
        path, rest = parse_path(option)
        name, texts = format_path(path), _split(rest[1:])
        fix = "Give each path once, with all its values: `--vary topology.spines=2,4,8`."
        if not (path and rest.startswith("=") and all(texts)):
            raise refuse("axis-form", f"{quote(option)} is not `PATH=VALUE,VALUE,...`", fix)
        if name in axes:
            raise refuse("axis-form", f"{quote(name)} is varied twice", fix)
        values = [value for _, value in parse_overrides([f"{name}={x}" for x in texts], "--vary")]
        # A single list, range or scenario is the whole axis, as in a study file.
        is_whole = len(values) == 1 and isinstance(values[0], list | dict)
        axes[name] = values[0] if is_whole else values
    return axes


def _split(text: str) -> list[str]:
    """Split at the commas outside brackets and quotes, so that `gpu[01-04,09]` is one value."""
    values, depth, open_quote = [""], 0, ""
    for sign in text:
        if sign in "\"'" and open_quote in ("", sign):
            open_quote = "" if open_quote else sign
        elif not open_quote:
            depth += (sign in "[{") - (sign in "]}")
        if sign == "," and not depth and not open_quote:
            values.append("")
        else:
            values[-1] += sign
    return [value.strip() for value in values]
