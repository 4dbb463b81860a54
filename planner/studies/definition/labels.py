"""Display names of axes and cases. Study files, exports and `case.labels` keep the field paths."""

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
_CONTAINERS = {"cluster", "pool", "fabrics", "topology", "hardware"}
_CONTAINERS |= {"job", "training", "workload", "policy"}
"""Parts of a path that add nothing to the name of the field."""
_STEP_SEPARATOR = re.compile(r"\.(?![^][]*\])")
"""A dot outside brackets, in which it is part of a name."""
_FABRIC = re.compile(r"(?<=fabrics\.)\w+\.")
_ACRONYM = re.compile(r"\b(gpu|cpu|nic|mtbf)(?=s?\b)")


def axis_titles(axes: Iterable[str], written: Mapping[str, Any] | None = None) -> dict[str, str]:
    """Return for each axis the shortest title that no other axis has, or else its path."""
    named = {name: _with_entry_name(name, written or {}) for name in axes}
    titles = {name: (_title(_FABRIC.sub("", x)), _title(x)) for name, x in named.items()}
    uses = Counter(title for own in titles.values() for title in set(own))
    return {name: next((x for x in own if uses[x] == 1), name) for name, own in titles.items()}


def _with_entry_name(path: str, written: Mapping[str, Any]) -> str:
    """Return `roce.speed` for `cluster.pools[1].speed`, if the user has named several pools.

    The index 0 becomes `*`, which titles omit, unless the list is known to have further entries.
    """
    if " " in path:
        return path
    unnumbered = path.replace("[0].", "[*].")
    if not (found := re.fullmatch(r"([\w.]+)\[(\d+)\](\..+)", path)):
        return unnumbered
    entries = given_at(written, found[1])
    if not isinstance(entries, list) or len(entries) < 2:
        return unnumbered
    name = inside(inside(entries, int(found[2])), "name")
    is_word = isinstance(name, str) and re.fullmatch(r"[\w-]+", name)
    entry = name if is_word else f"{found[1]}[{found[2]}]"
    return entry + found[3].replace("[0].", "[*].")


def _title(path: str) -> str:
    """Return `NIC profile` for `cluster.pools[*].nics[*].profile`."""
    if " " in path:
        return path
    *parents, field = _STEP_SEPARATOR.split(path)
    parents = [_entry_name(each) for each in parents]
    parents = [each for each in parents if each not in _CONTAINERS]
    words = [field, "limit"] if parents == ["limits"] else [*parents, field]
    return _ACRONYM.sub(lambda match: match[0].upper(), " ".join(words).replace("_", " "))


def _entry_name(step: str) -> str:
    """Return `activity 2` for `activities[2]`, and `class` for `classes[*]`."""
    step = step.replace("ies[", "y[")
    return re.sub(r"(?:(?<=ss|ch)es|s)?\[(.+)\]", r" \1", step).removesuffix(" *")


def scenario_axes(study: Definition) -> list[str]:
    """Return the axes whose scenario lists what can go wrong, rather than alternatives."""
    written = ((name, x) for name, x in study.fields.axes.items() if isinstance(x, Mapping))
    scenarios = {name: x["scenario"] for name, x in written if isinstance(x.get("scenario"), str)}
    return [name for name, x in scenarios.items() if x not in study.problem.choice_scenarios]


def intact_labels(study: Definition) -> dict[str, str]:
    """Return the axes of failures, each with the label of its value at which nothing fails."""
    found = dict.fromkeys(scenario_axes(study), UNCHANGED)
    for axis in study.fields.axes.keys() - found.keys():
        levels = {x.label: x for case in study.cases if (x := case.variant.levels.get(axis))}
        fields = {path[-1] for level in levels.values() for path, _ in level.changes}
        intact = [x.label for x in levels.values() if not any(value for _, value in x.changes)]
        if intact and fields and fields <= set(study.problem.failure_fields):
            found[axis] = intact[0]
    return found


def intact_cases(study: Definition) -> dict[int, int]:
    """Return, for each case with a failure, the case that differs only by having none."""
    intact = intact_labels(study)
    if not intact:
        return {}
    numbers = {tuple(case.labels.items()): case.number for case in study.cases}
    found = {}
    for case in study.cases:
        number = numbers.get(tuple((case.labels | intact).items()))
        if number is not None and number != case.number:
            found[case.number] = number
    return found


def readable_label(label: str, *, is_failure: bool) -> str:
    """Return `intact` for an empty list of failures, and `a - b, c - d` for a list of pairs."""
    if label == "[]":
        return "intact" if is_failure else UNCHANGED
    if _PAIRS.fullmatch(label):
        return ", ".join(pair.replace(", ", " - ") for pair in label[2:-2].split("], ["))
    return label


def case_name(
    labels: Mapping[str, str],
    axes: Iterable[str],
    titles: Mapping[str, str],
    titled: Collection[str] = (),
) -> str:
    """Return `H200, 16 nodes`: numbers and truth values need the title of their axis.

    So does any value on the `titled` axes.
    """
    words = []
    for axis in axes:
        label, title = labels[axis], titles[axis]
        if label == "1" and re.search(r"(node|spine|slot|qubit|link|GPU|NIC)s$", title):
            words.append(f"1 {title[:-1]}")
        elif label.isdecimal() and label != "1" and re.search(r"[^isu]s$", title):
            words.append(f"{label} {title}")
        elif (
            label in ("true", "false", "null", "none")
            or label[:1] == "["
            or axis in titled
            or " - " in label
            or magnitude(label)
        ):
            words.append(f"{title} {label}")
        elif label != "-":
            words.append(label)
    return ", ".join(words) or labels["method"]


def capitalised(text: str) -> str:
    """Return a text with a capital first letter; unlike `str.capitalize`, it keeps acronyms."""
    return text[:1].upper() + text[1:]
