"""The axes of a study: values of one field, named sets of changes, or a problem's scenario."""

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

_OWN_KEYS = {"method": "methods", "seed": "seeds", "instance": "instance", "problem": "instance"}
_FORMS = "Give a list, a range, `label: {path: value}` entries, or `{scenario: NAME}`."


@dataclass(frozen=True, slots=True)
class Level:
    """One value of an axis: its label, what it changes, and its place in the study file."""

    label: str
    changes: tuple[Override, ...]
    place: Path
    builds_on_earlier: bool = False
    """Whether a scenario made the changes from what the axes before it had set."""
    obstacle: InputError | None = None
    """Why a scenario has only this level: the axes before it give an invalid instance."""


@dataclass(frozen=True, slots=True)
class Axis:
    """An axis with its levels, or with what makes them from the instance so far."""

    name: str
    levels: tuple[Level, ...] = ()
    scenario: Callable[[Instance], Iterator[Level]] | None = None


def read_axis(document: Document, name: str, problem: Problem, most: int) -> Axis:
    """Return an axis of a study; raises `InputError` with a code of `INPUT_ERRORS`."""
    written, place = document.data["axes"][name], ("axes", name)
    if name in _OWN_KEYS:
        fix = f"List them under `{_OWN_KEYS[name]}`, beside `axes`."
        if name == "problem":
            fix = "Change `problem` in a copy of the instance, and study that."
        raise document.error("axis-form", place, f"`{name}` is not a valid axis name", fix)
    if isinstance(written, dict) and isinstance(written.get("scenario"), str):
        return Axis(name, scenario=_scenario(document, place, written, problem))
    if isinstance(written, dict) and _is_range(written):
        try:
            written = expand_range(written, most)
        except ValueError as error:
            fix = "Write it as `{from: 1 Gbit/s, to: 64 Gbit/s, factor: 2}`."
            raise document.error("axis-range", place, str(error), fix) from None
    if isinstance(written, dict):
        levels = [
            _level(document, (*place, label), label, {name: own} if _is_value(own) else own)
            for label, own in written.items()
        ]
    else:
        values = written if isinstance(written, list) else [] if written is None else [written]
        levels = [
            _level(document, (*place, at), label_of(value), {name: value})
            for at, value in enumerate(values)
        ]
    if not levels:
        raise document.error("axis-form", place, "the axis has no values", _FORMS)
    label, times = Counter(level.label for level in levels).most_common(1)[0]
    if times > 1:
        raise document.error("axis-form", place, f"{quote(label)} stands twice", "Keep one.")
    return Axis(name, tuple(levels))


def _is_range(written: Mapping[str, Any]) -> bool:
    return any(not isinstance(written[key], dict) for key in RANGE_KEYS & written.keys())


def _is_value(labelled: Any) -> bool:
    """Return whether a label names a value of the axis's own field, and not a set of changes."""
    return isinstance(labelled, list) or is_node_link(labelled) or is_table(labelled)


def _level(document: Document, place: Path, label: str, fields: Any) -> Level:
    if not isinstance(fields, dict | None):
        raise document.error("axis-form", place, f"{quote(label)} names no fields", _FORMS)
    changes = []
    for text, value in (fields or {}).items():
        path, rest = parse_path(text)
        if rest or not path or path == ("problem",):
            fix = "Name a field as `--set` does, for example `topology.link_rate`."
            raise document.error(
                "axis-form", place, f"{quote(text)} is not a field that can be varied", fix
            )
        changes.append((path, value))
    return Level(label, tuple(changes), place)


def _scenario(
    document: Document, place: Path, written: Mapping[str, Any], problem: Problem
) -> Callable[[Instance], Iterator[Level]]:
    name = written["scenario"]
    if name not in problem.scenarios:
        fix = suggest(name, problem.scenarios, "scenarios") if problem.scenarios else _FORMS
        message = f"`{problem.name}` has no scenario {quote(name)}"
        raise document.error("scenario-unusable", (*place, "scenario"), message, fix)
    generate = resolve(problem.scenarios[name])
    known = dict(list(inspect.signature(generate, eval_str=True).parameters.items())[1:])
    given = {key: value for key, value in written.items() if key != "scenario"}
    fix = f"`planner methods {problem.name}` lists its arguments."
    for key, value in given.items():
        if key not in known:
            message = f"`{name}` has no argument {quote(key)}"
            raise document.error("scenario-unusable", (*place, key), message, fix)
        if known[key].annotation is not inspect.Parameter.empty:
            try:
                given[key] = TypeAdapter(known[key].annotation).validate_python(value)
            except ValidationError as error:
                message = f"{quote(value)} is invalid: {error.errors()[0]['msg'].lower()}"
                raise document.error("scenario-unusable", (*place, key), message, fix) from None

    def levels(instance: Instance) -> Iterator[Level]:
        yield Level(UNCHANGED, (), place)
        try:
            for label, fields in generate(instance, **given):
                yield replace(_level(document, place, label, fields), builds_on_earlier=True)
        except InputError as error:
            found = error.findings[0]
            raise document.error("scenario-unusable", place, found.message, found.fix) from None
        except ValueError as error:
            raise document.error("scenario-unusable", place, str(error).rstrip("."), fix) from None

    return levels
