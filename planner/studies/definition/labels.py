"""Display names of axes and cases, and the cases in which nothing fails.

An axis is usually named after the path of the field that it sets, such as
`cluster.pools[*].nics[*].profile`. Tables show a shorter title instead, here `NIC profile`; study
files, exports and `case.labels` keep the path. A label is the text of one value of an axis.

On an axis that lists failures, the value without any is called intact. The cost of a failure is
measured against the intact case.
"""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from planner.loading.documents.tree import inside
from planner.models.descriptions.expansion import given_at
from planner.studies.definition.axes import UNCHANGED
from planner.studies.definition.definition import Definition
from planner.studies.definition.values import magnitude

MAX_VALUE_LENGTH = 60
"""A list or mapping with more characters is shown by its position on its axis."""

_CONTAINERS = {"cluster", "pool", "fabrics", "topology", "hardware"}
_CONTAINERS |= {"job", "training", "workload", "policy"}
"""Parts of a path that add nothing to the name of the field."""

# Patterns in paths.
_STEP_SEPARATOR = re.compile(r"\.(?![^][]*\])")
"""A dot outside brackets: the second in `pools[a.b].speed`, but not the first."""
_FABRIC_NAME = re.compile(r"(?<=fabrics\.)\w+\.")
"""Matches `roce.` in `fabrics.roce.bandwidth`."""
_INDEXED_PATH = re.compile(r"(?P<list>[\w.]+)\[(?P<index>\d+)\](?P<rest>\..+)")
"""Splits `cluster.pools[1].speed` into `cluster.pools`, `1` and `.speed`."""
_PLURAL_AND_INDEX = re.compile(
    r"(?:(?<=ss|ch)es|s)?"  # A plural ending, if any: `es` after `ss` or `ch`, or else `s`.
    r"\[(.+)\]"  # The index in its brackets.
)

# Patterns in titles.
_ACRONYM = re.compile(r"\b(gpu|cpu|nic|mtbf)(?=s?\b)")
"""A word that a title writes in capitals, such as `gpu` in `gpus per node`."""
_REGULAR_PLURAL = re.compile(r"(node|spine|slot|qubit|link|GPU|NIC)s$")
"""Titles whose singular is known to be the same without the `s`."""
_PLURAL = re.compile(r"[^isu]s$")
"""Titles that look like a plural: `nodes`, but not `axis`, `loss` or `radius`."""

# Patterns in labels.
_PAIR = r"\[[^][,]+, [^][,]+\]"
"""Matches `[a, b]`."""
_PAIRS = re.compile(rf"\[({_PAIR}(, )?)+\]")
"""Matches `[[a, b], [c, d]]`."""


def axis_titles(axes: Iterable[str], written: Mapping[str, Any] | None = None) -> dict[str, str]:
    """Return for each axis the shortest title that no other axis has, or else its path.

    For `fabrics.roce.bandwidth`, the candidates are `bandwidth` and `roce bandwidth`.
    `written` is the instance as the user wrote it, which supplies the names of list entries.
    """
    candidates = {}
    for axis in axes:
        path = _with_entry_name(axis, written or {})
        short_title = _title(_FABRIC_NAME.sub("", path))
        full_title = _title(path)
        candidates[axis] = (short_title, full_title)

    axes_per_title = Counter(title for titles in candidates.values() for title in set(titles))
    chosen = {}
    for axis, titles in candidates.items():
        unique_titles = [title for title in titles if axes_per_title[title] == 1]
        chosen[axis] = unique_titles[0] if unique_titles else axis
    return chosen


def _with_entry_name(path: str, written: Mapping[str, Any]) -> str:
    """Return a path that identifies its list entry in the way that a title should.

    For `cluster.pools[0].speed`, the result depends on the pools in `written`:

        several pools, the first named `east`    east.speed
        several pools without names              cluster.pools[0].speed
        one pool                                 cluster.pools[*].speed
    """
    if _is_free_text(path):
        return path
    match = _INDEXED_PATH.fullmatch(path)
    if not match:
        return _hide_index_zero(path)

    list_path, index = match["list"], match["index"]
    entries = given_at(written, list_path)
    has_several_entries = isinstance(entries, list) and len(entries) > 1
    if not has_several_entries:
        return _hide_index_zero(path)

    entry = inside(entries, int(index))
    name = inside(entry, "name")
    is_word = isinstance(name, str) and re.fullmatch(r"[\w-]+", name)
    prefix = name if is_word else f"{list_path}[{index}]"
    return prefix + _hide_index_zero(match["rest"])


def _is_free_text(axis: str) -> bool:
    """Return whether the name of an axis is a phrase that the user chose, rather than a path."""
    return " " in axis


def _hide_index_zero(path: str) -> str:
    """Replace the index 0 by `*`, which titles leave out."""
    return path.replace("[0].", "[*].")


def _title(path: str) -> str:
    """Return `NIC profile` for `cluster.pools[*].nics[*].profile`."""
    if _is_free_text(path):
        return path

    *steps, field = _STEP_SEPARATOR.split(path)
    parents = [parent for parent in map(_singular, steps) if parent not in _CONTAINERS]
    words = [*parents, field]
    if parents == ["limits"]:  # `limits.memory` becomes `memory limit`.
        words = [field, "limit"]

    title = " ".join(words).replace("_", " ")
    return _ACRONYM.sub(lambda acronym: acronym[0].upper(), title)


def _singular(step: str) -> str:
    """Return `activity 2` for `activities[2]`, and `class` for `classes[*]`."""
    step = step.replace("ies[", "y[")
    noun_and_index = _PLURAL_AND_INDEX.sub(r" \1", step)  # `classes[2]` becomes `class 2`.
    return noun_and_index.removesuffix(" *")


def scenario_axes(study: Definition) -> list[str]:
    """Return the axes whose scenario lists what can go wrong, rather than alternatives.

    An axis written as `{scenario: NAME}` has its values generated by the problem. The problem's
    `choice_scenarios` are those that generate alternatives.
    """
    axes = []
    for axis, written in study.fields.axes.items():
        scenario = written.get("scenario") if isinstance(written, Mapping) else None
        if isinstance(scenario, str) and scenario not in study.problem.choice_scenarios:
            axes.append(axis)
    return axes


def intact_labels(study: Definition) -> dict[str, str]:
    """Return the axes of failures, each with the label of its value at which nothing fails."""
    # In a scenario, the value at which nothing happens has the label `UNCHANGED`.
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
    # Each value of the axis changes the instance by some pairs (path of a field, new content).
    changes_by_label = {}
    for case in study.cases:
        axis_value = case.variant.levels.get(axis)
        if axis_value is not None:
            changes_by_label[axis_value.label] = axis_value.changes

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


def display_labels(labels: Sequence[str], title: str, *, is_failure: bool) -> dict[str, str]:
    """Return how each label of an axis is shown; a long list or mapping reads `topology 1`."""
    texts = {}
    for number, label in enumerate(labels, start=1):
        text = readable_label(label, is_failure=is_failure)
        is_long_value = label.startswith(("[", "{")) and len(text) > MAX_VALUE_LENGTH
        texts[label] = f"{title} {number}" if is_long_value else text
    return texts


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
            words.append(f"1 {title[:-1]}")  # `1 node`
        elif label.isdecimal() and label != "1" and _PLURAL.search(title):
            words.append(f"{label} {title}")  # `16 nodes`
        elif label.startswith(f"{title} "):
            words.append(label)  # `topology 1`
        elif axis in titled or _is_unclear_alone(label):
            words.append(f"{title} {label}")  # `memory limit 80 GB`
        elif label != "-":  # `-` is the seed label of a method that uses no seed.
            words.append(label)  # `H200`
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
