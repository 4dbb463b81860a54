"""From a filled form to the request for a solve or, with several values, for a study.

A *case* picks one value for each field of the form. Each case becomes an instance, which is
validated at once. One case gives a solve. Several give a study whose axes reproduce their
instances. A *sizing*, which asks how many GPUs a training job needs, is always a study.

A field has a *label*, which the user sees, and a *path*, which it sets in the instance. Some fields
are visible only with certain values of earlier ones.
"""

import math
import re
from collections.abc import Collection
from typing import Any

from planner.api.training.purchase import study_text
from planner.formats.yaml_writer import instance_text
from planner.loading import override
from planner.loading.changes.overrides import parse_overrides
from planner.loading.documents.paths import parse_path
from planner.loading.documents.tree import at, remove
from planner.loading.words import quote, suggest
from planner.models.base.errors import Finding, InputError, refuse
from planner.models.base.record import Record
from planner.service.bodies import Files, Filled, InstanceBody, SolveBody, UploadBody
from planner.service.form_axes import axes_of
from planner.service.form_choice import choose_of
from planner.service.form_training import TRAINING, arguments, form_fix, training_data
from planner.service.forms import Case, FormField, cases_of, example, forms, visible
from planner.service.intake import StudyBody, load
from planner.service.training import sizing_request
from planner.service.training_bodies import ShortText
from planner.studies.definition.values import expand_range

MAX_CASES = 100
"""The most cases of one form; every case is loaded while the request waits."""
_RAILS = "cluster.fabrics.eth.rails"
_NICS = "cluster.pools[0].nics[0].count"
_SUBJECTS = ("Model", "Operation", "Algorithm", "Network")
"""A job is named after the first of these fields that its form has."""


class FormBody(UploadBody):
    """A filled form."""

    values: dict[str, list[ShortText] | dict[str, ShortText]]
    """By label: one or more values, or a range as in a study. Other fields keep their defaults."""


class Posed(Record):
    """The body of `POST /solves`, or of `POST /studies` if it has the key `study`."""

    request: SolveBody | StudyBody
    notes: tuple[str, ...] = ()


def posed(problem: str, body: FormBody) -> Posed:
    """Return the request for a form; raises `InputError` with one error, whose path is a label."""
    filled = _distinct_values(problem, body)
    varied = [label for label, values in filled.items() if len(values) > 1]
    cases = cases_of(filled)
    if varied and any(_is_sizing(problem, case, body.files) for case in cases):
        fix = "Give one value, or plan for your GPUs."
        raise refuse("axis-form", "a sizing varies only the GPUs", fix, varied[0])

    built = _build_cases(problem, cases, varied, body.files)
    first, notes = built[0]
    axes = axes_of(varied, cases, [data for data, _ in built])
    choose = choose_of(problem, _goal_and_limits(problem, filled), varied, axes)
    if isinstance(first, StudyBody):  # A sizing.
        return Posed(request=first.model_copy(update={"form": filled}))
    if not varied:
        return Posed(request=SolveBody(instance=instance_text(first), form=filled), notes=notes)

    name = f"Comparison by {' and '.join(axes)}"
    study = {"study": 1, "name": name, "instance": first, "axes": axes}
    if choose:
        study["choose"] = choose
    return Posed(request=StudyBody(study=study_text(study), form=filled))


def _is_sizing(problem: str, case: Case, files: Files) -> bool:
    return bool(_values_by_path(problem, case, files).get("is_sizing"))


def _goal_and_limits(problem: str, filled: Filled) -> dict[str, Any]:
    """Return the values of the filled fields that decide among the cases, by label."""
    given = {}
    for label, field in forms()[problem].items():
        if not field.decides or label not in filled:
            continue

        text, *others = filled[label]
        if others:
            raise refuse("axis-form", "a goal or a limit cannot vary", "Give one value.", label)
        value = _read_field(field, label, text, files={})
        if value not in (None, ""):
            given[label] = value
    return given


def _distinct_values(problem: str, body: FormBody) -> Filled:
    """Return the distinct values of each field, with ranges written out."""
    filled = {}
    for label, given in body.values.items():
        try:
            values = expand_range(given, MAX_CASES) if isinstance(given, dict) else given
        except ValueError as error:
            fix = "Write it as in `2 to 8 step 2` or `1 to 64 GB factor 2`."
            raise refuse("axis-range", str(error), fix, label) from None
        filled[label] = list(dict.fromkeys(str(value).strip() for value in values)) or [""]

        case_count = math.prod(map(len, filled.values()))
        if case_count > MAX_CASES:
            fix = "Give fewer values, or write a study file."
            raise refuse("cases-too-many", f"a form takes at most {MAX_CASES} cases", fix, label)

    used = {label for case in cases_of(filled) for label in visible(problem, case)}
    if unused := sorted(filled.keys() - used):
        fix = suggest(unused[0], sorted(used), "fields")
        raise refuse("unknown-key", "this question has no such field", fix, unused[0])
    return filled


def _values_by_path(problem: str, case: Case, files: Files) -> dict[str, Any]:
    """Return the values that a case sets; an empty field, or a choice of `null`, sets none."""
    values = {}
    for label, text in visible(problem, case).items():
        field = forms()[problem][label]
        if field.decides:
            continue

        value = _read_field(field, label, text, files)
        if value not in (None, ""):
            values[field.path] = value
    return values


def _read_field(field: FormField, label: str, text: str, files: Files) -> Any:
    """Return the value that the text in a field stands for."""
    choices = dict(field.choices)  # The value behind each offered text; empty for a free field.
    if field.takes_file:
        choices |= {name: name for name in files}

    if choices and text not in choices:
        fix = suggest(text, choices, "choices")
        raise refuse("choice-unsupported", f"{quote(text)} is not offered", fix, label)
    if not choices and re.search(r"\d,\d", text):  # Such as `1,024` or `4,8`.
        fix = "Write `1024` or `0.5` for one, and `4, 8` with a space for several."
        raise refuse("number-ambiguous", f"{quote(text)} may be one or more values", fix, label)
    may_be_empty = bool(field.blank)  # Only an optional field has this placeholder text.
    if not text and not may_be_empty:
        raise refuse("missing-key", "there is no value", f"Try `{field.value}`.", label)

    if field.path.endswith("sequence") and re.fullmatch(r"\d{1,6}[kK]", text):
        text = str(1024 * int(text[:-1]))  # As in "a 4k context".
    if re.fullmatch(r"\d+(\.\d+)?", text):
        # A plain number such as `8` or `0.5` is parsed as on the command line.
        _, number = parse_overrides([f"value={text}"])[0]
        return number
    return choices.get(text, text)  # The loader reads other texts, such as `400 Gbit/s`.


def _build(problem: str, case: Case, files: Files) -> tuple[Any, tuple[str, ...]]:
    """Return the valid data of a case's instance, or the request for a sizing; and notes."""
    values = _values_by_path(problem, case, files)
    if values.get("is_sizing"):
        return sizing_request(arguments(values, files)), ()
    if _RAILS in values:  # The form offers either no rails, or as many as a node has NICs.
        values[_RAILS] = {"count": values[_NICS]}

    if problem == TRAINING:
        data, notes = training_data(values, files)
        load(InstanceBody(instance=data))  # Validates the data.
        return data, notes

    # Other forms start from the problem's example instance, and replace values in it.
    data = override(example(problem), values)
    fields = visible(problem, case)
    data["name"] = next(fields[label] for label in _SUBJECTS if label in fields)
    return _without_unused_fields(data, set_by_user=values), ()


def _without_unused_fields(data: Any, set_by_user: Collection[str]) -> Any:
    """Validate an edited example, and drop its fields that the edits have left without effect.

    They would cause a warning that the user cannot fix in the form.
    """
    instance, _ = load(InstanceBody(instance=data))
    for unused, _reason in instance._unused():
        path, _ = parse_path(unused)
        if unused not in set_by_user and at(data, path):
            is_section = len(path) == 1
            data = data | {unused: {}} if is_section else remove(data, path)
    return data


def _build_cases(
    problem: str, cases: list[Case], varied: list[str], files: Files
) -> list[tuple[Any, tuple[str, ...]]]:
    """Return what `_build` does for each case, or raise the first error."""
    built = []
    failures = []
    for case in cases:
        try:
            built.append(_build(problem, case, files))
        except InputError as error:
            failures.append((case, error.findings[0]))
    if not failures:
        return built

    case, finding = failures[0]
    label = _label_to_blame(finding, problem, visible(problem, case), files)
    fix = form_fix(finding.fix)
    if built and label not in varied:
        # All cases share the field, so a value that suits this one may break the others.
        values = " or ".join(f"{quote(case[name])} from {quote(name)}" for name in varied)
        fix = f"Remove {values}. For that case alone: {fix}"
    raise refuse(finding.code, finding.message, fix, label)


def _label_to_blame(finding: Finding, problem: str, case: Case, files: Files) -> str:
    """Return the label of the field that causes an error, or "" if none is found."""
    fields = forms()[problem]
    for label in case:
        if finding.path in (label, fields[label].path):
            return label

    # The error names no field. Reset one edited field at a time, until the error disappears.
    # Resetting a switch also drops the fields that depend on it, so switches are tried last.
    switches = {label for field in fields.values() for label in field.unless}
    for label in sorted(reversed(case), key=switches.__contains__):
        default = fields[label].value
        if case[label] == default:
            continue
        try:
            _build(problem, case | {label: default}, files)
        except InputError as error:
            if finding in error.findings:
                continue
        return label
    return ""
