"""Derives the axes of a study from the instances that the cases of a form give.

A case has one text for each field of the form. An axis lists, for each text of one field, the
values that this text sets in the instance:

    {"nodes": {"2": {"cluster.nodes": 2}, "4": {"cluster.nodes": 4}}}
"""

import re
from collections.abc import Iterator
from typing import Any

from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at
from planner.service.forms import Case


def axes_of(varied: list[str], cases: list[Case], instances: list[Any]) -> dict[str, Any]:
    """Return an axis for each varied field, or one for all if they decide some value together.

    `varied` has the labels of the fields with several texts, and `instances` the data of each case.
    """
    axes: dict[str, Any] = {label: {case[label]: {} for case in cases} for label in varied}
    for path in _differing_paths(instances):
        values = [at(data, path) for data in instances]
        label = _deciding_field(varied, cases, values)
        if label is None:
            return _joint_axis(varied, cases, instances)

        for case, value in zip(cases, values, strict=True):
            axes[label][case[label]][format_path(path)] = value
    return {axis_name(label): axis for label, axis in axes.items()}


def _deciding_field(varied: list[str], cases: list[Case], values: list[Any]) -> str | None:
    """Return the first field whose text alone determines the value of each case, if any does."""
    pairs = list(zip(cases, values, strict=True))
    for label in varied:
        value_by_text = {case[label]: value for case, value in pairs}
        if all(value_by_text[case[label]] == value for case, value in pairs):
            return label
    return None


def _joint_axis(varied: list[str], cases: list[Case], instances: list[Any]) -> dict[str, Any]:
    """Return a single axis, by treating the varied fields as one field."""
    joint_label = ", ".join(map(axis_name, varied))
    joint_cases = [{joint_label: ", ".join(case[label] for label in varied)} for case in cases]
    return axes_of([joint_label], joint_cases, instances)


def axis_name(label: str) -> str:
    """Return a label as it stands within a sentence: `Nodes` becomes `nodes`, `GPU type` stays."""
    return re.sub(r"^[A-Z][a-z]+\b", lambda word: word[0].lower(), label)


def _differing_paths(values: list[Any], path: Path = ()) -> Iterator[Path]:
    """Yield the innermost paths at which the values, which stand at `path`, differ."""
    if all(value == values[0] for value in values):
        return

    # Iterating over a dictionary gives its keys; a list is replaced by its indices.
    key_sets = [list(range(len(value))) if isinstance(value, list) else value for value in values]
    have_same_keys = all(
        isinstance(keys, dict | list) and set(keys) == set(key_sets[0]) for keys in key_sets
    )
    # Values of different shapes are replaced as a whole, but the root has no path to set.
    if path and not have_same_keys:
        yield path
        return

    for key in dict.fromkeys(key for keys in key_sets for key in keys):
        yield from _differing_paths([at(value, (key,)) for value in values], (*path, key))
