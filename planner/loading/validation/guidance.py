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
from planner.loading.documents.tree import at, exists, put, remove
from planner.loading.limits import FINDINGS
from planner.loading.shared.expand import in_our_spelling
from planner.loading.shared.keys import shared_paths
from planner.loading.validation.notes import without_notes
from planner.loading.validation.synonyms import translation, unit_in
from planner.loading.validation.template import DERIVED_FROM, Template
from planner.loading.validation.validate import validate_document
from planner.loading.words import choices, quote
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
"""From this many wrong keys on, the user is taken to have guessed the layout. A tuning value."""
_MAX_LISTED_FIELDS = 20
"""Fields that an error lists."""
_GUESSED_SECTIONS: dict[str, Path] = {"clusters": ("cluster", "pools"), "training": ("job",)}
"""Derived sections whose names users also guess, and where such guessed content belongs."""
_MODEL_FORMS = (
    "Name the model, as in `model: llama-2-13b` or `model: {file: config.json}`, or give its "
    "shape: `model: {kind: transformer, layers: 40, hidden: 5120, heads: 40, vocabulary: 32000}`."
)
_LINK_ENDS_FIX = "Name the two pools, as in `links: [{a: east, b: west, trunk: 50 Gbit/s}]`."
_MISSING_FIELD_FIXES: dict[Path, str] = {
    ("cluster", "links", "a"): _LINK_ENDS_FIX,
    ("cluster", "links", "b"): _LINK_ENDS_FIX,
    ("topology", "links", "capabilities", "rate"): (
        "Add the measured `rate` beside `fidelity`, as in `rate: 100 Hz`. Or give neither, and "
        "derive both from the link's `length` with `hardware.single_click`."
    ),
}
"""Fixes for missing fields that no template shows."""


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
    if len(findings) > FINDINGS:
        return list(findings)  # The report is already cut short.
    template = Template(problem, document.data)

    corrected_errors: list[Finding] = []
    remaining_errors = findings
    for _ in range(_MAX_ROUNDS):
        document = in_our_spelling(document, problem)
        document, round_errors = _correct_layout(document, remaining_errors, template)
        if not round_errors:
            break
        corrected_errors += round_errors
        remaining_errors = _validation_errors(document, problem, sidecars)

    is_guessed = len(corrected_errors) >= _MANY_WRONG_KEYS
    remaining_errors = _asking_for_descriptions(remaining_errors, document, template, is_guessed)
    remaining_errors = [_with_sample(error, document, template) for error in remaining_errors]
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
    if len(unknown_keys) > FINDINGS:
        return document, []

    errors = []
    for path, target, message in _misnamed_sections(document.data, unknown_keys, template):
        fix = f"Did you mean `{format_path(target)}`?"
        errors.append(document.finding("unknown-layout", path, message, fix))
        document = _moved_or_dropped(document, path, target)

    for path in unknown_keys:
        if exists(document.data, path):  # An earlier correction may have moved it.
            document, error = _correct_unknown_key(document, path, template)
            errors.append(error)

    for finding in findings:
        if converted := _with_named_entries(document, finding, template):
            errors.append(_with_sample(finding, document, template))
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
        if is_guessed and DERIVED_FROM[section] not in data:
            message = f"these settings do not belong under `{section}`"
            yield _SectionMove((section,), target, message)

    if "job" in template.descriptions and isinstance(data.get("precision"), str):
        message = "the number format belongs to the job"
        yield _SectionMove(("precision",), ("job", "precision"), message)

    # On a graph, a list whose first entry has a rate holds demands, whatever it is called.
    if template.problem.name == "flow_splitting" and "topology" in template.data:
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


def _correct_unknown_key(
    document: Document, path: Path, template: Template
) -> tuple[Document, Finding]:
    """Return the document with an unknown key corrected or removed, and the error."""
    data = document.data
    message = f"there is no field {quote(path[-1])} here"
    meant = template.meant(path, data)

    # A job needs the model's layers, so renaming a key to `parameters` would not help. The search
    # for further errors goes on with the template's model.
    is_size_of_model = path[:-1] == ("model",) and meant in (None, ("model", "parameters"))
    if is_size_of_model and _model_lacks_layers(data, template):
        message = "the model has neither a name nor `kind: transformer` with a full shape"
        fix = _MODEL_FORMS
        corrected = document.changed(data | {"model": template.data["model"]})
    elif meant is not None:
        corrected, suggestion = _renamed(document, path, meant, template)
        fix = f"Did you mean `{suggestion}`?"
        if len(meant) == 1 and len(path) > 1:
            fix = f"Did you mean `{suggestion}` at the top of the file?"
    else:
        corrected, fix = _without_unknown_key(document, path, template)
    return corrected, document.finding("unknown-key", path, message, fix, at_key=True)


def _without_unknown_key(
    document: Document, path: Path, template: Template
) -> tuple[Document, str]:
    """Return the document without a key that means no field, and the fix.

    If the key holds a mapping, the keys inside it that do mean a field are moved there first.
    """
    data = document.data
    section = at(data, path)
    moves = []
    if isinstance(section, dict):
        for key in section:
            if target := template.meant((*path, key), document.data):
                document, suggestion = _renamed(document, (*path, key), target, template)
                moves.append(f"{quote(key)} as `{suggestion}`")

    fix = _advice_on_quantity(path, data, template) or _alternatives(path[:-1], data, template)
    if moves:
        fix = f"Write its {', '.join(moves)}. {fix}"
    return document.changed(remove(document.data, path)), fix


def _renamed(
    document: Document, path: Path, meant: Path, template: Template
) -> tuple[Document, str]:
    """Return the document with the key at `path` moved to `meant`, and the text to suggest."""
    is_sibling = meant[:-1] == path[:-1]
    suggestion = format_path(meant[-1:] if is_sibling else meant)

    # A unit moves from the key to the value: `bandwidth_gbps: 100` is `bandwidth: 100 Gbit/s`.
    value = at(document.data, path)
    unit = unit_in(str(path[-1]))
    is_quantity = any(kind.dimension for kind in template.kinds(meant, document.data))
    if unit and is_quantity and isinstance(value, int | float):
        document = document.changed(put(document.data, path, f"{value} {unit}"))
        suggestion += f": {value} {unit}"
    return _moved_or_dropped(document, path, meant), suggestion


def _moved_or_dropped(document: Document, path: Path, target: Path) -> Document:
    """Move the value at `path` to `target`, or drop it if that would overwrite another value."""
    other_data = remove(document.data, path)
    if _is_vacant(other_data, target):
        return document.moved(path, target)
    return document.changed(other_data)


def _is_vacant(data: Any, path: Path) -> bool:
    """Return whether `path` is unused, and each value on the way is absent or can be entered."""
    for depth, step in enumerate(path):
        container = list if isinstance(step, int) else dict
        if not isinstance(at(data, path[:depth]), container | None):
            return False
    return not exists(data, path)


def _model_lacks_layers(data: Any, template: Template) -> bool:
    """Return whether the file needs a `job`, but its `model` is in a form without `layers`."""
    # A file with a `topology` and no `job` is in the problem's own fields, and needs no job.
    uses_own_fields = "topology" in data and "job" not in data
    needs_job = "job" in template.descriptions and not uses_own_fields
    return needs_job and "layers" not in template.fields(("model",), data)


def _advice_on_quantity(path: Path, data: Any, template: Template) -> str:
    """Return how to state a known quantity that has no field of its own, or ""."""
    # The advice depends on the fields around the key. Advice about `pools` also applies to a key
    # inside a pool, and to a top-level key if the template has a cluster.
    context = [*template.data, *template.fields(path[:-1], data)]
    if _is_key_of_pool(path) or (len(path) == 1 and "cluster" in template.data):
        context.append("pools")
    return translation(str(path[-1]), context)


def _is_key_of_pool(path: Path) -> bool:
    """Return whether a path has the form `cluster.pools[i].KEY`."""
    return path[:-2] == ("cluster", "pools")


def _alternatives(parent: Path, data: Any, template: Template) -> str:
    """Return the fix that says what the mapping at `parent` may hold."""
    is_derived = len(parent) == 1 and parent[0] in template.derived
    if is_derived and shared_paths(data, template.problem):  # The file has descriptions.
        source = DERIVED_FROM[str(parent[0])]
        return f"`{parent[0]}` is derived from `{source}`, as in `{template.sample((source,))}`."

    fields = template.fields(parent, data)
    if not parent:
        fields = [name for name in fields if name not in template.derived or name in data]
    fix = f"The fields are {choices(fields, _MAX_LISTED_FIELDS)}"
    if len(fields) > _MAX_LISTED_FIELDS:
        fix += f", which `planner schema {template.problem.name}` prints"
    return f"{fix}."


def _asking_for_descriptions(
    findings: Sequence[Finding], document: Document, template: Template, is_guessed: bool
) -> list[Finding]:
    """Replace errors such as "`topology` is missing" by one for each description that is absent.

    If the layout `is_guessed`, absent descriptions are asked for even without such an error.
    """
    data = document.data
    absent_sections = {*template.derived, *template.descriptions} - data.keys()
    reported_missing = set()
    other_findings = []
    for finding in findings:
        if finding.code == "missing-key" and finding.path in absent_sections:
            reported_missing.add(finding.path)
        else:
            other_findings.append(finding)
    if not reported_missing and not is_guessed:
        return list(findings)

    # A description is not needed if the file gives a section that would be derived from it, unless
    # validation has asked for that description.
    not_needed = {DERIVED_FROM[key] for key in template.derived if data.get(key)} - reported_missing
    needed = [key for key in template.descriptions if key not in data and key not in not_needed]
    if not needed:
        return list(findings)
    return other_findings + [
        document.finding("missing-key", (key,), f"`{key}` is missing", "") for key in needed
    ]


def _with_sample(finding: Finding, document: Document, template: Template) -> Finding:
    """Show the template's value in the fix for a key that is missing or has the wrong shape."""
    if finding.code == "missing-key":
        return replace(finding, fix=_fix_for_missing_key(finding, document, template))

    # The document's own findings come from the readers of tables and graphs, with specific fixes.
    path = document.path_of(finding)
    if finding.code != "wrong-type" or not path or finding in document.findings:
        return finding

    expected = template.value_at(path)
    given = at(document.data, path)
    if isinstance(expected, dict | list) and type(given) is not type(expected):
        return replace(finding, fix=f"Write it as in `{template.sample(path)}`.")
    return finding


def _fix_for_missing_key(finding: Finding, document: Document, template: Template) -> str:
    path = document.path_of(finding)
    field = tuple(step for step in path if isinstance(step, str))
    if field in _MISSING_FIELD_FIXES:
        return _MISSING_FIELD_FIXES[field]

    sample = template.sample(path) if path else ""
    if not sample:
        # The template does without this key, as a NIC with a `profile` needs no `protocol`.
        parent_sample = template.sample(path[:-1]) if len(path) > 1 else ""
        return f"{finding.fix} Or follow `{parent_sample}`." if parent_sample else finding.fix

    # The fix for `kind` already lists all choices. If the path exists, something in it is missing.
    if path[-1] == "kind" or exists(document.data, path):
        return finding.fix

    fix = f"Add it, as in `{sample}`."
    if path == ("cluster", "pools"):
        fix += " Or name a known machine, as in `cluster: {base: dgx_h100, nodes: 2}`."
    elif _is_key_of_pool(path):
        fix += f" A whole pool is `{template.sample(path[:-1])}`."
    return fix
