"""From a filled form to the request for a solve or, with several values, for a study.

A *case* picks one value for each field of the form. Each case becomes an instance, which is
validated at once. One case gives a solve. Several give a study whose axes reproduce their
instances. A *sizing*, which asks how many GPUs a training job needs, is always a study.

A field has a *label*, which the user sees, and a *path*, which it sets in the instance. Some fields
are visible only with certain values of earlier ones.
"""

import math
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import Any

from pydantic import Field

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
from planner.service.form_axes import axes_of, axis_name
from planner.service.form_choice import check_needs, choose_of
from planner.service.form_errors import form_error
from planner.service.form_training import TRAINING, arguments, training_data
from planner.service.form_workloads import with_derived_values
from planner.service.forms import Case, FormField, cases_of, example, forms, is_hidden, visible
from planner.service.intake import StudyBody, load
from planner.service.training import sizing_request
from planner.service.training_bodies import ShortText
from planner.studies.definition.values import expand_range

MAX_CASES = 100
"""The most cases of one form; every case is loaded while the request waits."""
_SUBJECTS = ("Model", "Operation", "Algorithm", "Network")
"""A job is named after the first of these fields that its form has."""


class EarlierForm(Record):
    """The `form` and the `form_changes` of a job whose form is being edited."""

    form: Filled
    form_changes: list[str]


class FormBody(UploadBody):
    """A filled form."""

    values: dict[str, list[ShortText] | dict[str, ShortText]]
    """By label: one or more values, or a range as in a study. Other fields keep their defaults."""
    changes: list[str] = Field(default=[])
    """`path=value` texts as for `--set`, for what the form has no field for."""
    earlier: EarlierForm | None = None
    """Its changes are kept too, except where an edited field now sets another value."""


class Posed(Record):
    """The body of `POST /solves`, or of `POST /studies` if it has the key `study`."""

    request: SolveBody | StudyBody
    notes: tuple[str, ...] = ()


def posed(problem: str, body: FormBody) -> Posed:
    """Return the request for a form; raises `InputError` with one error, whose path is a label."""
    filled = _distinct_values(problem, body)
    varied = [label for label, values in filled.items() if len(values) > 1]
    cases = cases_of(filled)
    is_sizing = any(_is_sizing(problem, case, body.files) for case in cases)
    if is_sizing and varied:
        fix = "Give one value, or plan for your GPUs."
        raise refuse("axis-form", "a sizing varies only the GPUs", fix, varied[0])
    changes = _all_changes(problem, cases, body)
    if is_sizing and changes:
        fix = f"Solve without {quote(changes[0])} first."
        raise refuse("axis-form", "a sizing takes only the fields of the form", fix, "Question")
    body = body.model_copy(update={"changes": changes})

    given = _single_values(problem, filled, lambda field: field.decides)
    scenarios = _single_values(problem, filled, lambda field: field.is_scenario)
    built = _build_cases(problem, cases, varied, body)
    first, notes = built[0]
    axes = axes_of(varied, cases, [data for data, _ in built])
    name = f"Comparison by {' and '.join([*axes, *map(axis_name, scenarios)])}"
    for label, scenario in scenarios.items():
        axes[forms()[problem][label].path.removeprefix("axes.")] = {"scenario": scenario}

    choose = choose_of(problem, given, varied, axes)
    check_needs(filled, choose)
    if isinstance(first, StudyBody):  # A sizing.
        return Posed(request=first.model_copy(update={"form": filled}))
    if not axes:
        solve = SolveBody(instance=instance_text(first), form=filled, form_changes=body.changes)
        return Posed(request=solve, notes=notes)

    study = {"study": 1, "name": name, "instance": first, "axes": axes}
    if choose:
        study["choose"] = choose
    return Posed(request=StudyBody(study=study_text(study), form=filled, form_changes=body.changes))


def _is_sizing(problem: str, case: Case, files: Files) -> bool:
    return bool(_values_by_path(problem, case, files).get("is_sizing"))


def _all_changes(problem: str, cases: list[Case], body: FormBody) -> list[str]:
    """Return the changes of a request, after those of its earlier job that hide no edited field."""
    if body.earlier is None or not body.earlier.form_changes:
        return body.changes

    unchanged = FormBody(values={}, files=body.files)
    instances = []
    for case in (*cases_of(body.earlier.form)[:1], *cases):
        with suppress(InputError):  # It is reported when the case is built with its changes.
            data, _ = _build(problem, case, unchanged)
            instances.append(data)

    new_paths = [path for path, _ in parse_overrides(body.changes)]
    kept = []
    for change in body.earlier.form_changes:
        ((path, _),) = parse_overrides([change])
        is_edited = any(at(data, path) != at(instances[0], path) for data in instances)
        if not is_edited and path not in new_paths:
            kept.append(change)
    return [*kept, *body.changes]


def _single_values(
    problem: str, filled: Filled, is_wanted: Callable[[FormField], bool]
) -> dict[str, Any]:
    """Return the values of some filled fields that belong to the study as a whole, by label."""
    given = {}
    for label, field in forms()[problem].items():
        if not is_wanted(field) or label not in filled:
            continue

        text, *others = filled[label]
        if others:
            raise refuse("axis-form", "this field cannot vary", "Give one value.", label)
        _require_offered(problem, label, text, cases_of(filled))
        value = _read_field(field, label, text, files={})
        if value not in (None, ""):
            given[label] = value
    return given


def _require_offered(problem: str, label: str, text: str, cases: list[Case]) -> None:
    """Refuse a choice that applies in none of the cases."""
    unless = forms()[problem][label].choices_unless.get(text, {})
    if all(is_hidden(unless, visible(problem, case)) for case in cases):
        message = f"{quote(text)} does not apply with this {quote(next(iter(unless)))}"
        raise refuse("choice-unsupported", message, "Choose another.", label)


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
        if field.decides or field.is_scenario:
            continue

        _require_offered(problem, label, text, [case])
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
    if field.is_count and not (text.isdecimal() and int(text) > 0):
        raise refuse(
            "out-of-range", f"{quote(text)} is not a positive integer", "Give at least 1.", label
        )

    if field.path.endswith("sequence") and re.fullmatch(r"\d{1,6}[kK]", text):
        text = str(1024 * int(text[:-1]))  # As in "a 4k context".
    if re.fullmatch(r"\d+(\.\d+)?", text):
        # A plain number such as `8` or `0.5` is parsed as on the command line.
        _, number = parse_overrides([f"value={text}"])[0]
        return number
    return choices.get(text, text)  # The loader reads other texts, such as `400 Gbit/s`.


def _build(problem: str, case: Case, body: FormBody) -> tuple[Any, tuple[str, ...]]:
    """Return the valid data of a case's instance, or the request for a sizing; and notes."""
    values = _values_by_path(problem, case, body.files)
    if values.get("is_sizing"):
        return sizing_request(arguments(values, body.files)), ()

    if problem == TRAINING:
        data, notes = training_data(values, body.files)
        data = override(data, body.changes)
        load(InstanceBody(instance=data))  # Validates the data.
        return data, notes

    # Other forms start from the problem's example instance, and replace values in it.
    values = with_derived_values(values)
    data = override(override(example(problem), values), body.changes)
    fields = visible(problem, case)
    data["name"] = next(fields[label] for label in _SUBJECTS if label in fields)
    changed = [change.partition("=")[0] for change in body.changes]
    return _without_unused_fields(data, set_by_user=[*values, *changed]), ()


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
    problem: str, cases: list[Case], varied: list[str], body: FormBody
) -> list[tuple[Any, tuple[str, ...]]]:
    """Return what `_build` does for each case, or raise the first error."""
    built = []
    failures = []
    for case in cases:
        try:
            built.append(_build(problem, case, body))
        except InputError as error:
            failures.append((case, error.findings[0]))
    if not failures:
        return built

    def findings_of(case: Case) -> Sequence[Finding]:
        try:
            _build(problem, case, body)
        except InputError as error:
            return error.findings
        return ()

    case, finding = failures[0]
    raise form_error(problem, case, finding, varied if built else [], findings_of)
