"""Reads the axes of a study. Each axis becomes a list of levels: labelled changes to the instance.

    axes:
      topology.spines: [2, 4, 8]                                  # Values of one field.
      link.bandwidth: {from: 1 Gbit/s, to: 64 Gbit/s, factor: 2}  # A range of values.
      design:                                                     # Labelled sets of changes.
        small: {topology.leaves: 4, topology.hosts_per_leaf: 8}
        large: {topology.leaves: 16}
      failure: {scenario: single_link_failures}                   # A scenario.

A scenario is a function of the problem that generates levels from an instance, such as one for
each link that may fail. It is given the instance as the axes before it have changed it.
"""

import inspect
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from pydantic import TypeAdapter, ValidationError

from planner.catalog.problem import Problem, resolve
from planner.loading.changes.overrides import Override
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, parse_path
from planner.loading.validation.graphs import is_node_link
from planner.loading.validation.tables import is_table
from planner.loading.words import quote, suggest
from planner.models.base.errors import InputError
from planner.models.base.instance import Instance
from planner.studies.definition.values import RANGE_KEYS, expand_range, label_of

INPUT_ERRORS = {
    "axis-form": (
        "An axis has no values, a duplicate value, or a reserved name.",
        "`link.bandwidth: []`",
        "Give a list, a range, labels with their fields, or a scenario.",
    ),
    "axis-range": (
        "A range has no end, too many values, or incompatible units.",
        "`{from: 1, to: 8, factor: 1}`",
        "Give `from`, `to` and one of `step`, `factor` and `points`.",
    ),
    "scenario-unusable": (
        "The scenario is unknown, or does not support these arguments or this instance.",
        "`{scenario: link_failure}`",
        "Use a scenario that `planner methods` lists.",
    ),
}

UNCHANGED = "none"
"""Label of the case of a scenario in which nothing happens."""

_RESERVED_NAMES = {
    "method": "methods",
    "seed": "seeds",
    "instance": "instance",
    "problem": "instance",
}
"""Names that no axis may have, each with the key of the study file to use instead."""
_FORMS = "Give a list, a range, `label: {path: value}` entries, or `{scenario: NAME}`."


@dataclass(frozen=True, slots=True)
class Level:
    """One value of an axis: its label, what it changes, and its place in the study file."""

    label: str
    changes: tuple[Override, ...]
    """Pairs of the path of a field in the instance and its new value."""
    place: Path
    """The keys and list positions that lead to the level in the study file."""
    is_from_scenario: bool = False
    """Whether a scenario generated it, so that its changes depend on the earlier axes."""
    scenario_error: InputError | None = None
    """The error that kept a scenario from running: the earlier axes give an invalid instance.

    This level then changes nothing, and is the only one of its axis.
    """


@dataclass(frozen=True, slots=True)
class Axis:
    """An axis with its levels, or with the scenario that generates them."""

    name: str
    levels: tuple[Level, ...] = ()
    scenario: Callable[[Instance], Iterator[Level]] | None = None


def read_axis(document: Document, name: str, problem: Problem, max_values: int) -> Axis:
    """Return an axis of a study; raises `InputError`, also for a range of over `max_values`."""
    written = document.data["axes"][name]
    place = ("axes", name)
    if name in _RESERVED_NAMES:
        fix = f"List them under `{_RESERVED_NAMES[name]}`, beside `axes`."
        if name == "problem":
            fix = "Change `problem` in a copy of the instance, and study that."
        raise document.error("axis-form", place, f"`{name}` is not a valid axis name", fix)

    if isinstance(written, dict) and isinstance(written.get("scenario"), str):
        return Axis(name, scenario=_scenario(document, place, written, problem))

    if isinstance(written, dict) and _is_range(written):
        try:
            written = expand_range(written, max_values)
        except ValueError as error:
            fix = "Write it as `{from: 1 Gbit/s, to: 64 Gbit/s, factor: 2}`."
            raise document.error("axis-range", place, str(error), fix) from None

    levels = _listed_levels(document, name, written)
    if not levels:
        raise document.error("axis-form", place, "the axis has no values", _FORMS)
    label, count = Counter(level.label for level in levels).most_common(1)[0]
    if count > 1:
        raise document.error("axis-form", place, f"{quote(label)} stands twice", "Keep one.")
    return Axis(name, tuple(levels))


def _listed_levels(document: Document, name: str, written: Any) -> list[Level]:
    """Return the levels of an axis that has labelled entries, a list of values, or one value."""
    place = ("axes", name)
    if written is None:
        return []

    if isinstance(written, dict):
        levels = []
        for label, entry in written.items():
            fields = {name: entry} if _is_value(entry) else entry
            levels.append(_level(document, (*place, label), label, fields))
        return levels

    values = written if isinstance(written, list) else [written]
    return [
        _level(document, (*place, index), label_of(value), {name: value})
        for index, value in enumerate(values)
    ]


def _is_range(written: Mapping[str, Any]) -> bool:
    """Return whether a mapping is a range, such as `{from: 1, to: 8, step: 1}`.

    A key of a range may also be the label of a set of changes; its value is then a mapping.
    """
    return any(not isinstance(written[key], dict) for key in RANGE_KEYS & written.keys())


def _is_value(entry: Any) -> bool:
    """Return whether a labelled entry is one value (a list, graph or table) for the axis's field.

    Any other entry is read as a mapping from the paths of fields to their values.
    """
    return isinstance(entry, list) or is_node_link(entry) or is_table(entry)


def _level(document: Document, place: Path, label: str, fields: Any) -> Level:
    """Return the level that sets `fields`, a mapping from paths to values; `None` sets nothing."""
    if not isinstance(fields, dict | None):
        raise document.error("axis-form", place, f"{quote(label)} names no fields", _FORMS)

    changes = []
    for text, value in (fields or {}).items():
        path, unparsed = parse_path(text)
        # The whole key must be a path, and all cases of a study must be of the same problem.
        if unparsed or not path or path == ("problem",):
            fix = "Name a field by its path, for example `topology.link_rate`."
            raise document.error(
                "axis-form", place, f"{quote(text)} is not a field that can be varied", fix
            )
        changes.append((path, value))
    return Level(label, tuple(changes), place)


def _scenario(
    document: Document, place: Path, written: Mapping[str, Any], problem: Problem
) -> Callable[[Instance], Iterator[Level]]:
    """Validate a scenario axis, and return the function that yields its levels for an instance."""
    name = written["scenario"]
    if name not in problem.scenarios:
        fix = suggest(name, problem.scenarios, "scenarios") if problem.scenarios else _FORMS
        message = f"`{problem.name}` has no scenario {quote(name)}"
        raise document.error("scenario-unusable", (*place, "scenario"), message, fix)

    # The other keys are arguments of the scenario's function, whose first parameter is the
    # instance. They are validated against its type annotations.
    generate = resolve(problem.scenarios[name])  # Imports the function from `module:function`.
    signature = inspect.signature(generate, eval_str=True)
    parameters = dict(list(signature.parameters.items())[1:])
    arguments = {key: value for key, value in written.items() if key != "scenario"}
    fix = f"`planner methods {problem.name}` lists its arguments."
    for key, value in arguments.items():
        if key not in parameters:
            message = f"`{name}` has no argument {quote(key)}"
            raise document.error("scenario-unusable", (*place, key), message, fix)
        annotation = parameters[key].annotation
        if annotation is inspect.Parameter.empty:
            continue
        try:
            arguments[key] = TypeAdapter(annotation).validate_python(value)
        except ValidationError as error:
            message = f"{quote(value)} is invalid: {error.errors()[0]['msg'].lower()}"
            raise document.error("scenario-unusable", (*place, key), message, fix) from None

    def levels(instance: Instance) -> Iterator[Level]:
        yield Level(UNCHANGED, (), place)
        try:
            for label, fields in generate(instance, **arguments):
                yield replace(_level(document, place, label, fields), is_from_scenario=True)
        except InputError as error:
            finding = error.findings[0]
            raise document.error("scenario-unusable", place, finding.message, finding.fix) from None
        except ValueError as error:
            raise document.error("scenario-unusable", place, str(error).rstrip("."), fix) from None

    return levels
