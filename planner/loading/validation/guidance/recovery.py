"""Error recovery: reports all errors of a file at once, in the terms of the problem's template.

As a compiler does, `guided` applies each suggested fix to a copy and validates again. That finds
the errors inside a misnamed section, and drops those that only follow from a wrong name.

The *template* is the problem's example file, which supplies suggestions and sample values. It often
has the shared *descriptions* `cluster`, `model` and `job` in place of sections such as `topology`,
which are then *derived*. The fixes steer the user towards the descriptions.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from planner.catalog import Problem
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at, exists, put
from planner.loading.limits import MAX_FINDINGS
from planner.loading.shared.expand import in_standard_spelling
from planner.loading.validation.guidance.samples import asking_for_descriptions, with_sample
from planner.loading.validation.guidance.unknown_keys import correct_unknown_key, moved_or_dropped
from planner.loading.validation.notes import without_notes
from planner.loading.validation.synonyms import unit_in
from planner.loading.validation.template import DERIVED_FROM, Template
from planner.loading.validation.validate import validate_document
from planner.models.base.errors import Finding, InputError
from planner.models.base.instance import Origin
from planner.models.base.quantities import dimension_of
from planner.models.base.sidecar import SidecarReader

INPUT_ERRORS = {
    "unknown-layout": (
        "Several fields are unknown or missing; the message shows the problem's template.",
        "`num_gpus: 8` and `seq_len: 4096` at the top of a file",
        "Follow the template, which `planner new PROBLEM` writes.",
    ),
}

_MAX_ROUNDS = 5
"""Validations after the first; each reaches one level deeper into misnamed sections."""
_MANY_WRONG_KEYS = 3
"""From this many wrong keys on, the user is taken to have guessed the layout."""
_GUESSED_SECTIONS: dict[str, Path] = {"clusters": ("cluster", "pools"), "training": ("job",)}
"""Derived sections whose names users also guess, and where such guessed content belongs."""


class _SectionMove(NamedTuple):
    """A section that belongs at another path, and the message that says why."""

    path: Path
    target: Path
    message: str


def guided(
    findings: Sequence[Finding],
    document: Document,
    problem: Problem,
    sidecars: SidecarReader | None,
) -> list[Finding]:
    """Return the errors of a document, given the `findings` of its first validation."""
    if len(findings) > MAX_FINDINGS:
        return list(findings)  # The report is already cut short.
    template = Template(problem, document.data)

    corrected_errors: list[Finding] = []
    remaining_errors = findings
    for _ in range(_MAX_ROUNDS):
        document = in_standard_spelling(document, problem)
        document, round_errors = _correct_layout(document, remaining_errors, template)
        if not round_errors:
            break
        corrected_errors += round_errors
        remaining_errors = _validation_errors(document, problem, sidecars)

    is_guessed = len(corrected_errors) >= _MANY_WRONG_KEYS
    remaining_errors = asking_for_descriptions(remaining_errors, document, template, is_guessed)
    remaining_errors = [with_sample(error, document, template) for error in remaining_errors]
    report = document.report(corrected_errors + remaining_errors)

    # If many different keys are wrong, a last error shows the whole template.
    wrong_keys = {error.message for error in report if error.code in ("unknown-key", "missing-key")}
    if corrected_errors and len(wrong_keys) >= _MANY_WRONG_KEYS and document.file is not None:
        message = f"much of this file is not in the form of `{problem.name}`"
        fix = template.outline()
        report.append(Finding(code="unknown-layout", message=message, fix=fix, file=document.file))
    return report


def _correct_layout(
    document: Document, findings: Sequence[Finding], template: Template
) -> tuple[Document, list[Finding]]:
    """Correct the names and shapes that one validation refused.

    Returns the corrected document, and an error for each correction.
    """
    unknown_keys = list(_unknown_keys(findings, document, template))
    if len(unknown_keys) > MAX_FINDINGS:
        return document, []

    errors = []
    for move in _misnamed_sections(document.data, unknown_keys, template):
        fix = f"Did you mean `{format_path(move.target)}`?"
        errors.append(document.finding("unknown-layout", move.path, move.message, fix))
        document = moved_or_dropped(document, move.path, move.target)

    for path in unknown_keys:
        if exists(document.data, path):  # An earlier correction may have moved it.
            document, error = correct_unknown_key(document, path, template)
            errors.append(error)

    for finding in findings:
        if converted := _with_named_entries(document, finding, template):
            errors.append(with_sample(finding, document, template))
            document = converted
    return document, errors


def _validation_errors(
    document: Document, problem: Problem, sidecars: SidecarReader | None
) -> Sequence[Finding]:
    try:
        with without_notes():
            validate_document(document, problem, sidecars, Origin())
    except InputError as error:
        return error.findings
    return ()


def _unknown_keys(
    findings: Sequence[Finding], document: Document, template: Template
) -> Iterator[Path]:
    """Yield the paths of unknown keys, also in mappings that validation has not reached."""
    data = document.data

    # Validation accepts any key in a fabric at first, and skips a mapping without a valid `kind`.
    fabrics = at(data, ("cluster", "fabrics"))
    unchecked: list[Path] = []
    if isinstance(fabrics, dict):
        unchecked += [("cluster", "fabrics", name) for name in fabrics]
    for finding in findings:
        path = document.path_of(finding)
        if finding.code == "unknown-key" and path and exists(data, path):
            yield path
        elif finding.code in ("missing-key", "not-one-of") and path[-1:] == ("kind",):
            unchecked.append(path[:-1])

    for parent in unchecked:
        mapping = at(data, parent)
        fields = template.fields(parent, data)
        if isinstance(mapping, dict) and fields:
            yield from ((*parent, key) for key in mapping if key not in fields)


def _misnamed_sections(
    data: Any, unknown_keys: Sequence[Path], template: Template
) -> Iterator[_SectionMove]:
    """Yield the sections whose name is valid or plausible, but not for their content."""
    # If a file has many unknown keys and some are under `clusters` or `training`, the user has
    # probably made up that section without knowing that the problem has one of the same name.
    has_many_unknown = len({path[-1] for path in unknown_keys}) >= _MANY_WRONG_KEYS
    for section, target in _GUESSED_SECTIONS.items():
        has_unknown = any(path[0] == section for path in unknown_keys)
        is_guessed = has_many_unknown and has_unknown and section in template.derived
        description = DERIVED_FROM[section]
        if is_guessed and description not in data:
            message = f"these settings do not belong under `{section}`"
            yield _SectionMove((section,), target, message)

    if "job" in template.descriptions and isinstance(data.get("precision"), str):
        message = "the number format belongs to the job"
        yield _SectionMove(("precision",), ("job", "precision"), message)

    # On a graph, a list whose first entry has a rate holds demands, whatever it is called.
    is_routing_on_graph = template.problem.name == "flow_splitting" and "topology" in template.data
    if is_routing_on_graph:
        for path in (("flows",), ("traffic",), ("workload", "flows")):
            if _has_rate(at(data, (*path, 0))):
                message = "these are steady rates, and flows have sizes"
                yield _SectionMove(path, ("workload", "demands"), message)


def _has_rate(entry: Any) -> bool:
    """Return whether a mapping has a data rate, such as `x: 10 Gbit/s` or `x_gbps: 10`."""
    if not isinstance(entry, dict):
        return False

    for key, value in entry.items():
        unit = unit_in(key) or ""
        dimension = dimension_of(f"{value} {unit}".strip())
        if dimension and dimension.name == "rate":
            return True
    return False


def _with_named_entries(
    document: Document, finding: Finding, template: Template
) -> Document | None:
    """Turn a refused `{NAME: {...}}` into `[{name: NAME, ...}]`, so that its entries are checked.

    Returns `None` if the finding is not about such a mapping.
    """
    path = document.path_of(finding)
    given = at(document.data, path)
    if finding.code != "wrong-type" or not isinstance(given, dict):
        return None
    holds_records = bool(given) and all(isinstance(entry, dict) for entry in given.values())
    if not holds_records or "name" not in template.fields((*path, 0), document.data):
        return None

    # Recording the moves lets later errors name the lines of the original entries.
    entries = [{"name": name} | entry for name, entry in given.items()]
    moves = tuple(((*path, name), (*path, index)) for index, name in enumerate(given))
    return replace(document, data=put(document.data, path, entries), moves=document.moves + moves)
