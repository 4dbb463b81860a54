"""Changes single values of a document: `--set workload.splitting=free`, `replace`."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pydantic import BaseModel

from planner.loading.changes.entries import NoEntryError, selected_paths
from planner.loading.changes.links import into_capabilities
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path, parse_path
from planner.loading.documents.tree import at, exists, has, inside, put_all
from planner.loading.documents.values import check_values, plain
from planner.loading.documents.yaml_reader import read_yaml
from planner.loading.validation.forms import Form, form_of
from planner.loading.validation.schema import Kind, fitting, kinds_at, offered_names
from planner.loading.validation.spelling import respelled, respelled_path
from planner.loading.validation.synonyms import meant_field
from planner.loading.validation.wording import misplaced_field
from planner.loading.words import printable, shorten, show, suggest
from planner.models.base.errors import Finding, InputError

INPUT_ERRORS = {
    "override-syntax": (
        "The override is not of the form `path=value`.",
        "`--set workload.splitting`",
        "Write `path=value`.",
    ),
    "override-path": (
        "There is no field at that path.",
        "`--set workload.spliting=free`",
        "Use the suggested path.",
    ),
    "override-value": (
        "The value is not valid YAML, or has an unsupported type.",
        "`--set name=[`",
        "Write it as in a file, quoted for the shell.",
    ),
}

Override = tuple[Path, Any]
Overrides = Mapping[str, Any] | Sequence[str | tuple[str, Any]]
"""Changes as a user gives them: values by path, `path=value` texts, or pairs."""


def parse_overrides(overrides: Overrides | None, label: str = "--set") -> list[Override]:
    """Return overrides as paths and plain values; texts are `path=value`, the value YAML 1.2.

    Raises `InputError` with every error found: `override-syntax`, `override-value`.
    """
    parsed: list[Override] = []
    findings: list[Finding] = []
    if isinstance(overrides, str | None):
        overrides = [overrides] if overrides is not None else []
    for override in overrides.items() if hasattr(overrides, "items") else overrides:
        try:
            parsed.append(_parse(override))
        except InputError as error:
            findings += error.findings
    if findings:
        raise InputError(_labelled(finding, label) for finding in findings)
    return parsed


def _parse(override: str | tuple[str, Any]) -> Override:
    is_pair = isinstance(override, tuple | list) and len(override) == 2
    if not is_pair:
        override = str(override)
    text = override if isinstance(override, str) else str(override[0])
    path, rest = parse_path(text)
    is_whole = rest.startswith("=") if isinstance(override, str) else not rest
    if not path or not is_whole:
        fix = "Write `path=value`, as in `topology.failed_links[0].leaf=leaf2`."
        message = f"`{shorten(text)}` is not of the form `path=value`"
        raise InputError([Finding(code="override-syntax", message=message, fix=fix)])
    try:
        value = _read(rest[1:]) if isinstance(override, str) else plain(override[1])
        issues = check_values(value)
    except InputError as error:
        raise InputError([_bad_value(path, error.findings[0].message)]) from None
    if issues:
        raise InputError([_bad_value(path, issues[0].message)])
    return path, value


def _read(text: str) -> Any:
    reading = read_yaml(text)
    if reading.findings:
        raise InputError(reading.findings)
    return reading.data


def _bad_value(path: Path, message: str) -> Finding:
    fix = "Write the value as in a YAML file; quote it for your shell."
    return Finding(code="override-value", message=message, fix=fix, path=format_path(path))


def _labelled(finding: Finding, label: str) -> Finding:
    return Finding(
        code=finding.code,
        message=printable(finding.message),
        fix=finding.fix,
        path=printable(shorten(finding.path, 300)),
        file=label,
    )


def apply_overrides(
    document: Document, overrides: Sequence[Override], model: type[BaseModel], label: str
) -> Document:
    """Return the document with the values changed; unknown paths become findings of it.

    A field that the file leaves out can be set, and so can the entry after the last of a list.
    Entries can be selected by name or with `[*]`; see `entries.selected_paths`.
    """
    for path, value in overrides:
        if _leads_into_change(document, path):  # That value may be a table or a graph.
            document = respelled(document, model)
        try:
            spelled = respelled_path(path, model, document.data)
            data, targets = document.data, list(selected_paths(document.data, spelled))
            parent = functools.reduce(Form.at, targets[0][:-1], form_of(model))
            if spelled[-1] in parent.capability.fields:
                data, targets = into_capabilities(data, targets)
            # Entries of one shape allow the same fields, so one of them is checked for all.
            samples = {_shape(data, target): target for target in reversed(targets)}
            obstacles = (_obstacle(data, each, model) for each in samples.values())
            obstacle = next(filter(None, obstacles), None)
        except NoEntryError as error:
            obstacle = (error.message, error.fix)
        if obstacle is not None:
            message, fix = obstacle
            found = Finding(code="override-path", message=message, fix=fix, path=format_path(path))
            document = document.changed(document.data, findings=(_labelled(found, label),))
            continue
        touched = tuple(_first_change(document.data, target) for target in targets)
        data = put_all(data, targets, value)
        document = document.changed(data, touched=touched, touched_by=label)
    return document


def _leads_into_change(document: Document, path: Path) -> bool:
    """Return whether a path may lead into a mapping that an earlier override has set."""
    return any(
        len(changed) < len(path)
        and changed[0] == path[0]
        and isinstance(at(document.data, changed), dict)
        for changed in document.touched
    )


def _shape(data: Any, path: Path) -> tuple[object, ...]:
    """Return all that `_obstacle` depends on: the type and `kind` of each value along a path."""
    shape = []
    for step in path:
        is_present = isinstance(step, int) and has(data, step)
        shape.append((type(data), str(inside(data, "kind")), None if is_present else step))
        data = inside(data, step)
    return tuple(shape)


def _first_change(data: Any, path: Path) -> Path:
    """Return the shortest part of `path` that is new in `data`, or else all of it."""
    parts = (path[:length] for length in range(1, len(path)))
    return next((part for part in parts if not exists(data, part)), path)


def _obstacle(data: Any, path: Path, model: type[BaseModel]) -> tuple[str, str] | None:
    """Return why nothing can be set at `path`, and how to fix it; `None` where it can."""
    kinds: tuple[Kind, ...] = (Kind(model),)
    here = data
    for depth, step in enumerate(path):
        kinds = fitting(kinds, here)
        known = format_path(path[:depth]) or "the instance"
        if isinstance(step, int):
            if not (here is None or isinstance(here, list)) or not _may_hold(kinds, step):
                return f"`{known}` is {show(here)}, not a list", f"Set `{known}` as a whole."
            if step > len(here or ()):
                fix = (
                    f"Use an index from 0 to {len(here or ())}; the last of these appends an entry."
                )
                return f"`{known}` has no entry {step}", fix
        elif not (here is None or isinstance(here, dict)):
            return f"`{known}` is {show(here)} and has no fields", f"Set `{known}` as a whole."
        elif not _may_hold(kinds, step):
            return f"there is no field `{shorten(format_path(path[: depth + 1]), 200)}`", _hint(
                path, depth, model, data
            )
        kinds = tuple(child for kind in kinds for child in kind.child(step))
        here = inside(here, step)
    return None


def _may_hold(kinds: Sequence[Kind], step: str | int) -> bool:
    if not kinds or any(kind.is_open for kind in kinds):
        return True
    if isinstance(step, int):
        return any(kind.is_list for kind in kinds)
    return any(step in kind.fields or kind.is_mapping or kind.has_extras for kind in kinds)


def _hint(path: Path, depth: int, model: type[BaseModel], data: Any) -> str:
    """Name the field nearest to the one that does not exist: beside it, or anywhere."""
    parent, name = path[:depth], str(path[depth])
    if written := next(_written_as(name, at(data, parent), parent), None):
        return f"Did you mean `{format_path(written)}`?"
    if moved := misplaced_field(model, (*parent, name), data):
        return f"Did you mean `{moved}`?"
    beside = offered_names(kinds_at(model, parent, data))
    meant = meant_field((*parent, name), beside)
    if meant is not None:
        return f"Did you mean `{format_path((*parent, meant))}`?"
    elsewhere = {str(found[-1]): found for found in _all_fields((Kind(model),), data, ())}
    keys = (str(path[-1]), name)
    matches = (key if key in elsewhere else meant_field((key,), elsewhere) for key in keys)
    meant = next(filter(None, matches), None)
    if meant is not None:
        return f"Did you mean `{format_path(elsewhere[meant])}`?"
    return suggest("", beside, "fields")


def _written_as(name: str, data: Any, path: Path) -> Iterator[Path]:
    """Yield the paths of a key in nested mappings, and in the first entries of lists."""
    inner = dict(enumerate(data[:1])) if isinstance(data, list) else data
    for key, value in inner.items() if isinstance(inner, dict) else ():
        if isinstance(value, dict) and name in value:
            yield (*path, key, name)
        yield from _written_as(name, value, (*path, key))


def _all_fields(kinds: Sequence[Kind], data: Any, path: Path) -> list[Path]:
    """List the fields of an instance, those nearest to the root last."""
    found: list[Path] = []
    for kind in fitting(kinds, data):
        for name in offered_names([kind]):
            if len(path) < 4:
                found += _all_fields(kind.child(name), inside(data, name), (*path, name))
            found.append((*path, name))
    return found
