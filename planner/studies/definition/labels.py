"""Display names of axes and cases, and the cases in which nothing fails.

An axis is usually named after the path of the field that it sets, such as
`cluster.pools[*].nics[*].profile`. Tables show a shorter title instead, here `NIC profile`; study
files, exports and `case.labels` keep the path. A label is the text of one value of an axis.

On an axis that lists failures, the value without any is called intact. The cost of a failure is
measured against the intact case.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from planner.loading.documents.tree import inside
from planner.models.descriptions.expansion import given_at
from planner.studies.definition.axes import UNCHANGED
from planner.studies.definition.definition import Definition
from planner.studies.definition.values import magnitude

_PAIRS = re.compile(r"\[(\[[^][,]+, [^][,]+\](, )?)+\]")
"""A list of pairs, such as `[[a, b], [c, d]]`."""
_CONTAINERS = {"cluster", "pool", "fabrics", "topology", "hardware"}
_CONTAINERS |= {"job", "training", "workload", "policy"}
"""Parts of a path that add nothing to the name of the field."""
_STEP_SEPARATOR = re.compile(r"\.(?![^][]*\])")
"""A dot outside brackets, in which it is part of a name."""
_FABRIC = re.compile(r"(?<=fabrics\.)\w+\.")
"""The name of a fabric in a path, such as `roce.` in `fabrics.roce.bandwidth`."""
_ACRONYM = re.compile(r"\b(gpu|cpu|nic|mtbf)(?=s?\b)")
_INDEXED_PATH = re.compile(r"([\w.]+)\[(\d+)\](\..+)")
"""The list, the index and the rest of a path such as `cluster.pools[1].speed`."""
_PLURAL_AND_INDEX = re.compile(r"(?:(?<=ss|ch)es|s)?\[(.+)\]")
"""The plural ending of a list's name with the index after it, such as `es[2]` in `classes[2]`."""
_REGULAR_PLURAL = re.compile(r"(node|spine|slot|qubit|link|GPU|NIC)s$")
"""Titles whose singular is known to be the same without the `s`."""
_PLURAL = re.compile(r"[^isu]s$")
"""Titles that look like a plural: `nodes`, but not `axis`, `loss` or `radius`."""


def axis_titles(axes: Iterable[str], written: Mapping[str, Any] | None = None) -> dict[str, str]:
    """Return for each axis the shortest title that no other axis has, or else its path.

    `written` is the instance as the user wrote it, which supplies the names of list entries.
    """
    candidates = {}
    for axis in axes:
        path = _with_entry_name(axis, written or {})
        candidates[axis] = (_title(_FABRIC.sub("", path)), _title(path))  # The shorter one first.

    uses = Counter(title for titles in candidates.values() for title in set(titles))
    return {
        axis: next((title for title in titles if uses[title] == 1), axis)
        for axis, titles in candidates.items()
    }


def _with_entry_name(path: str, written: Mapping[str, Any]) -> str:
    """Return `roce.speed` for `cluster.pools[1].speed`, if the user has named several pools.

    The index 0 becomes `*`, which titles omit, unless the list is known to have further entries.
    """
    if " " in path:  # This is a name that the user chose, not a path.
        return path
    match = _INDEXED_PATH.fullmatch(path)
    if not match:
        return _without_index_zero(path)

    list_path, index, rest = match.groups()
    entries = given_at(written, list_path)
    if not isinstance(entries, list) or len(entries) < 2:
        return _without_index_zero(path)

    name = inside(inside(entries, int(index)), "name")
    is_word = isinstance(name, str) and re.fullmatch(r"[\w-]+", name)
    entry = name if is_word else f"{list_path}[{index}]"
    return entry + _without_index_zero(rest)


def _without_index_zero(path: str) -> str:
    return path.replace("[0].", "[*].")


def _title(path: str) -> str:
    """Return `NIC profile` for `cluster.pools[*].nics[*].profile`."""
    if " " in path:
        return path

    *steps, field = _STEP_SEPARATOR.split(path)
    parents = [parent for parent in map(_entry_name, steps) if parent not in _CONTAINERS]
    words = [*parents, field]
    if parents == ["limits"]:  # `limits.memory` becomes `memory limit`.
        words = [field, "limit"]

    title = " ".join(words).replace("_", " ")
    return _ACRONYM.sub(lambda acronym: acronym[0].upper(), title)


def _entry_name(step: str) -> str:
    """Return `activity 2` for `activities[2]`, and `class` for `classes[*]`."""
    step = step.replace("ies[", "y[")
    return _PLURAL_AND_INDEX.sub(r" \1", step).removesuffix(" *")


def scenario_axes(study: Definition) -> list[str]:
    """Return the axes whose scenario lists what can go wrong, rather than alternatives."""
    axes = []
    for axis, written in study.fields.axes.items():
        scenario = written.get("scenario") if isinstance(written, Mapping) else None
        if isinstance(scenario, str) and scenario not in study.problem.choice_scenarios:
            axes.append(axis)
    return axes


def intact_labels(study: Definition) -> dict[str, str]:
    """Return the axes of failures, each with the label of its value at which nothing fails."""
    intact = dict.fromkeys(scenario_axes(study), UNCHANGED)
    for axis in study.fields.axes.keys() - intact.keys():
        label = _label_without_failures(study, axis)
        if label is not None:
            intact[axis] = label
    return intact


def _label_without_failures(study: Definition, axis: str) -> str | None:
    """Return the intact label of an axis that lists failures by hand; `None` for any other axis.

    Such an axis sets only fields like `failed_links`, and one of its values leaves them empty.
    """
    changes_by_label = {}
    for case in study.cases:
        level = case.variant.levels.get(axis)
        if level is not None:
            changes_by_label[level.label] = level.changes

    field_names = {path[-1] for changes in changes_by_label.values() for path, _ in changes}
    if not field_names or not field_names.issubset(study.problem.failure_fields):
        return None

    for label, changes in changes_by_label.items():
        if not any(failed_parts for _, failed_parts in changes):
            return label
    return None


def intact_cases(study: Definition) -> dict[int, int]:
    """Map the number of each case with a failure to that of the same case without any."""
    intact = intact_labels(study)
    if not intact:
        return {}

    number_by_labels = {tuple(case.labels.items()): case.number for case in study.cases}
    intact_of = {}
    for case in study.cases:
        labels_if_intact = case.labels | intact
        number = number_by_labels.get(tuple(labels_if_intact.items()))
        if number is not None and number != case.number:
            intact_of[case.number] = number
    return intact_of


def readable_label(label: str, *, is_failure: bool) -> str:
    """Return `intact` for an empty list of failures, and `a - b, c - d` for a list of pairs."""
    if label == "[]":
        return "intact" if is_failure else UNCHANGED
    if _PAIRS.fullmatch(label):
        pairs = label[2:-2].split("], [")  # The slice drops `[[` and `]]`.
        return ", ".join(pair.replace(", ", " - ") for pair in pairs)
    return label


def case_name(
    labels: Mapping[str, str],
    axes: Iterable[str],
    titles: Mapping[str, str],
    titled: Collection[str] = (),
) -> str:
    """Return the name of a case, such as `H200, 16 nodes`, from its labels on some axes.

    A label is shown with the title of its axis if it is unclear alone, or if the axis is in
    `titled`. A case without any such label is named after its method.
    """
    words = []
    for axis in axes:
        label = labels[axis]
        title = titles[axis]
        if label == "1" and _REGULAR_PLURAL.search(title):
            words.append(f"1 {title[:-1]}")
        elif label.isdecimal() and label != "1" and _PLURAL.search(title):
            words.append(f"{label} {title}")
        elif axis in titled or _is_unclear_alone(label):
            words.append(f"{title} {label}")
        elif label != "-":  # This is the seed of a method that uses none.
            words.append(label)
    return ", ".join(words) or labels["method"]


def _is_unclear_alone(label: str) -> bool:
    """Return whether a label is a truth value, an empty value, a list, a pair or a quantity."""
    return (
        label in ("true", "false", "null", "none")
        or label.startswith("[")
        or " - " in label
        or magnitude(label) is not None
    )


def capitalised(text: str) -> str:
    """Return a text with a capital first letter; unlike `str.capitalize`, it keeps acronyms."""
    return text[:1].upper() + text[1:]
