"""Turns the options `--vary` and `--set` into a study file.

For `fabric.yaml --vary topology.spines=2,4,8`, the file `fabric.study-1.yaml` holds these keys:

    study: 1
    instance: fabric.yaml
    axes:
      topology.spines: [2, 4, 8]
    store: fabric.results.db
"""

import os
from collections.abc import Iterable, Sequence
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

_TOP_LEVEL_KEYS = {"method": "methods", "seed": "seeds"}
"""The axes that a study file lists under a key of their own, instead of under `axes`."""


def varied(file: Path, options: Sequence[str], fixed: Sequence[str] = ()) -> Study:
    """Validate, save and return a study that adds axes to `file`: an instance, result or study.

    `options` are those of `--vary`. Each of `fixed`, from `--set`, is an axis with one value.
    The study gets the first name `NAME.study-N.yaml` that is free or holds the same text. All
    studies of one file share a store. Raises `InputError`.
    """
    document = load_document(file)
    folder = file.parent
    stem = file.stem
    # Instances and results have the key `problem`.
    is_study = isinstance(document.data, dict) and "problem" not in document.data
    if not is_study:
        # The new study goes into the working directory, to which the path `file` is relative.
        document = from_data({"study": 1, "instance": file.as_posix()})
        folder = Path()
        stem = stem.removesuffix(".result")

    new_axes = _set_and_varied_axes(options, fixed)
    data, touched = _with_axes(document.data, new_axes)
    data.setdefault("store", f"{stem}.results.db")
    # Write the study as YAML, one top-level key at a time.
    text = "".join(instance_text({key: value}) for key, value in data.items())
    path = _study_path(folder, stem, text)

    # Errors in the new keys are attributed to the options that set them.
    flags = []
    if fixed:
        flags.append("--set")
    if options:
        flags.append("--vary")
    study = Study(document.changed(data, touched=touched, touched_by=" or ".join(flags)), path)

    if not path.exists():
        study.check()  # An invalid study is not saved.
        _refuse_shadowed_positions(study, new_axes)
        try:
            write_file(path, text)
        except OSError as error:
            raise unwritable(path, error) from None
    return study


def _refuse_shadowed_positions(study: Study, axes: Iterable[str]) -> None:
    """Refuse an option whose real name of a switch the study would read as another's position."""
    for name in axes:
        path, _ = parse_path(name)
        if any(place[: len(path)] == path for place in study._shadowed_positions):
            message = f"a switch's real name in {quote(name)} would mean another switch"
            fix = "Import the fabric again, or write the position, such as `pod0/spine1`."
            raise refuse("axis-form", message, fix)


def _set_and_varied_axes(options: Sequence[str], fixed: Sequence[str]) -> dict[str, Any]:
    """Return the axes of `--set`, and then those of `--vary`."""
    axes = {format_path(path): [value] for path, value in parse_overrides(fixed, "--set")}
    for name, values in _axes(options).items():
        if name in axes:
            fix = "Give it to either `--set` or `--vary`."
            raise refuse("axis-form", f"{quote(name)} is both set and varied", fix)
        axes[name] = values
    return axes


def _with_axes(
    data: dict[str, Any], given: dict[str, Any]
) -> tuple[dict[str, Any], tuple[tuple[str, ...], ...]]:
    """Return the data of a study with the `given` axes, and the paths that these have changed."""
    top_level = {key: given[name] for name, key in _TOP_LEVEL_KEYS.items() if name in given}
    axes = {name: values for name, values in given.items() if name not in _TOP_LEVEL_KEYS}
    touched = (*((key,) for key in top_level), *(("axes", name) for name in axes))

    old_axes = data.get("axes") or {}
    if isinstance(old_axes, dict):  # Anything else is left for validation to report.
        # A *scenario* axis generates its values, such as link failures, from the instance as the
        # axes before it have changed it. So new axes come first. An axis that the study has already
        # keeps its position, and gets the given values.
        new_axes = {name: values for name, values in axes.items() if name not in old_axes}
        top_level["axes"] = new_axes | old_axes | axes
    return data | top_level, touched


def _study_path(folder: Path, stem: str, text: str) -> Path:
    """Return the first path `STEM.study-N.yaml` that is free or already holds `text`."""
    number = 1
    while True:
        path = folder / f"{stem}.study-{number}.yaml"
        if not os.path.lexists(path):
            return path
        if path.is_file() and path.read_bytes() == text.encode():
            return path
        number += 1


def _axes(options: Sequence[str]) -> dict[str, Any]:
    """Parse the options of `--vary`: `a.b=2,4` gives the axis `{"a.b": [2, 4]}`."""
    axes: dict[str, Any] = {}
    for option in options:
        path, rest = parse_path(option)  # `rest` is the text after the path, such as `=2,4`.
        name = format_path(path)
        texts = _split(rest.removeprefix("="))

        fix = "Give each path once, with all its values: `--vary topology.spines=2,4,8`."
        if not (path and rest.startswith("=") and all(texts)):
            raise refuse("axis-form", f"{quote(option)} is not `PATH=VALUE,VALUE,...`", fix)
        if name in axes:
            raise refuse("axis-form", f"{quote(name)} is varied twice", fix)

        assignments = [f"{name}={text}" for text in texts]
        values = [value for _, value in parse_overrides(assignments, "--vary")]
        # A single list or mapping, such as `{scenario: ...}`, is the whole axis, as in a study.
        is_whole_axis = len(values) == 1 and isinstance(values[0], list | dict)
        axes[name] = values[0] if is_whole_axis else values
    return axes


def _split(text: str) -> list[str]:
    """Split at the commas outside brackets and quotes, so that `gpu[01-04,09]` is one value."""
    values = [""]
    depth = 0
    open_quote: str | None = None
    for character in text:
        if open_quote:
            if character == open_quote:
                open_quote = None
        elif character in "\"'":
            open_quote = character
        elif character in "[{":
            depth += 1
        elif character in "]}":
            depth -= 1

        if character == "," and not depth and not open_quote:
            values.append("")
        else:
            values[-1] += character
    return [value.strip() for value in values]
