"""Error recovery: reports all errors of a file at once, in the terms of the problem's template.

As a compiler does, it applies each suggestion to a copy and validates again. That finds the errors
inside a misnamed section, and drops those that only follow from a wrong name.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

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

_ROUNDS = 5
"""Validations after the first; each reaches one level deeper into misnamed sections."""
_MANY = 3
"""Different unknown or missing keys from which the template is shown."""
_LISTED = 20
"""Fields that an error lists."""
_GUESSED_SECTIONS: dict[str, Path] = {"clusters": ("cluster", "pools"), "training": ("job",)}
_MODEL_FORMS = (
    "Name the model, as in `model: llama-2-13b` or `model: {file: config.json}`, or give its "
    "shape: `model: {kind: transformer, layers: 40, hidden: 5120, heads: 40, vocabulary: 32000}`."
)
_ENDS = "Name the two pools, as in `links: [{a: east, b: west, trunk: 50 Gbit/s}]`."
_MISSING: dict[Path, str] = {
    ("cluster", "links", "a"): _ENDS,
    ("cluster", "links", "b"): _ENDS,
    ("topology", "links", "capabilities", "rate"): (
        "Add the measured `rate` beside `fidelity`, as in `rate: 100 Hz`. Or give neither, and "
        "derive both from the link's `length` with `hardware.single_click`."
    ),
}
"""Fixes for missing fields that no template shows."""


def guided(
    findings: Sequence[Finding],
    document: Document,
    problem: Problem,
    sidecars: SidecarReader | None,
) -> list[Finding]:
    """Return the errors of a document, given those of its first validation."""
    if len(findings) > FINDINGS:
        return list(findings)
    template = Template(problem, document.data)
    unknown: list[Finding] = []
    for _ in range(_ROUNDS):
        document, corrected = _one_round(in_our_spelling(document, problem), findings, template)
        if not corrected:
            break
        unknown += corrected
        findings = _errors(document, problem, sidecars)
    others = _asking_for_descriptions(findings, document, template, len(unknown) >= _MANY)
    found = document.report(unknown + [_with_sample(each, document, template) for each in others])
    wrong_keys = {each.message for each in found if each.code in ("unknown-key", "missing-key")}
    if unknown and len(wrong_keys) >= _MANY and document.file is not None:
        message = f"much of this file is not in the form of `{problem.name}`"
        fix = template.outline()
        found.append(Finding(code="unknown-layout", message=message, fix=fix, file=document.file))
    return found


def _one_round(
    document: Document, findings: Sequence[Finding], template: Template
) -> tuple[Document, list[Finding]]:
    """Correct the names and shapes that one validation refused, and return their errors too."""
    keys = list(_unknown_keys(findings, document, template))
    if len(keys) > FINDINGS:
        return document, []
    errors = []
    for path, target, message in _misnamed_sections(document.data, keys, template):
        fix = f"Did you mean `{format_path(target)}`?"
        errors.append(document.finding("unknown-layout", path, message, fix))
        document = _corrected(document, path, target)
    for path in keys:
        if exists(document.data, path):
            document, finding = _recovered(document, path, template)
            errors.append(finding)
    for finding in findings:
        if listed := _with_named_entries(document, finding, template):
            errors.append(_with_sample(finding, document, template))
            document = listed
    return document, errors


def _errors(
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
    data: Any, keys: Sequence[Path], template: Template
) -> Iterator[tuple[Path, Path, str]]:
    """Yield each section whose name means something else here, its proper path, and why."""
    has_many = len({key[-1] for key in keys}) >= _MANY
    for section, target in _GUESSED_SECTIONS.items():
        is_guessed = section in template.derived and any(key[0] == section for key in keys)
        if has_many and is_guessed and target[0] not in data:
            yield (section,), target, f"these settings do not belong under `{section}`"
    if "job" in template.descriptions and isinstance(data.get("precision"), str):
        yield ("precision",), ("job", "precision"), "the number format belongs to the job"
    if template.problem.name == "flow_splitting" and "topology" in template.data:
        for path in (("flows",), ("traffic",), ("workload", "flows")):
            if _has_rate(at(data, (*path, 0))):
                yield path, ("workload", "demands"), "these are steady rates, and flows have sizes"


def _has_rate(entry: Any) -> bool:
    if not isinstance(entry, dict):
        return False
    texts = (f"{value} {unit_in(key) or ''}".strip() for key, value in entry.items())
    return any(dimension.name == "rate" for dimension in filter(None, map(dimension_of, texts)))


def _with_named_entries(
    document: Document, finding: Finding, template: Template
) -> Document | None:
    """Turn a refused mapping of names into the expected list, so that its entries are checked."""
    path = document.path_of(finding)
    given = at(document.data, path)
    if finding.code != "wrong-type" or not isinstance(given, dict):
        return None
    are_entries = bool(given) and all(isinstance(entry, dict) for entry in given.values())
    if not are_entries or "name" not in template.fields((*path, 0), document.data):
        return None
    entries = [{"name": name} | entry for name, entry in given.items()]
    moves = tuple(((*path, name), (*path, index)) for index, name in enumerate(given))
    return replace(document, data=put(document.data, path, entries), moves=document.moves + moves)


def _recovered(document: Document, path: Path, template: Template) -> tuple[Document, Finding]:
    """Return the document with an unknown key corrected or removed, and the error."""
    data = document.data
    message = f"there is no field {quote(path[-1])} here"
    meant = template.meant(path, data)
    is_size_of_model = path[:-1] == ("model",) and meant in (None, ("model", "parameters"))
    if is_size_of_model and _lacks_shape(data, template):
        message = "the model has neither a name nor `kind: transformer` with a full shape"
        fix = _MODEL_FORMS
        corrected = document.changed(data | {"model": template.data["model"]})
    elif meant is not None:
        corrected, shown = _renamed(document, path, meant, template)
        where = " at the top of the file" if len(meant) == 1 < len(path) else ""
        fix = f"Did you mean `{shown}`{where}?"
    else:
        corrected = document
        moves = []
        if isinstance(section := at(data, path), dict):
            for key in section:
                if target := template.meant((*path, key), corrected.data):
                    corrected, shown = _renamed(corrected, (*path, key), target, template)
                    moves.append(f"{quote(key)} as `{shown}`")
        fix = _translation(path, data, template) or _alternatives(path[:-1], data, template)
        if moves:
            fix = f"Write its {', '.join(moves)}. {fix}"
        corrected = corrected.changed(remove(corrected.data, path))
    return corrected, document.finding("unknown-key", path, message, fix, at_key=True)


def _renamed(
    document: Document, path: Path, meant: Path, template: Template
) -> tuple[Document, str]:
    """Return the corrected document and the suggestion; a key's unit moves to its value."""
    shown = format_path(meant[-1:] if meant[:-1] == path[:-1] else meant)
    value = at(document.data, path)
    unit = unit_in(str(path[-1]))
    is_quantity = any(kind.dimension for kind in template.kinds(meant, document.data))
    if unit and is_quantity and isinstance(value, int | float):
        document = document.changed(put(document.data, path, f"{value} {unit}"))
        shown += f": {value} {unit}"
    return _corrected(document, path, meant), shown


def _corrected(document: Document, path: Path, meant: Path) -> Document:
    """Move a value to its field; drop it where that would replace a value."""
    without = remove(document.data, path)
    is_vacant = not exists(without, meant)
    for depth, step in enumerate(meant):
        container = list if isinstance(step, int) else dict
        is_vacant &= isinstance(at(without, meant[:depth]), container | None)
    return document.moved(path, meant) if is_vacant else document.changed(without)


def _lacks_shape(data: Any, template: Template) -> bool:
    """Return whether `model` is in a form without layers, from which no `job` can be priced."""
    has_own_machine = "topology" in data and "job" not in data
    takes_job = "job" in template.descriptions and not has_own_machine
    return takes_job and "layers" not in template.fields(("model",), data)


def _translation(path: Path, data: Any, template: Template) -> str:
    """Return how to state a known quantity that has no field of its own, or ""."""
    context = [*template.data, *template.fields(path[:-1], data)]
    if path[:-2] == ("cluster", "pools") or (len(path) == 1 and "cluster" in template.data):
        context.append("pools")
    return translation(str(path[-1]), context)


def _alternatives(parent: Path, data: Any, template: Template) -> str:
    """Return the fix for an unknown key of the mapping at `parent` that means no field."""
    is_derived = len(parent) == 1 and parent[0] in template.derived
    if is_derived and shared_paths(data, template.problem):
        source = DERIVED_FROM[str(parent[0])]
        return f"`{parent[0]}` is derived from `{source}`, as in `{template.sample((source,))}`."
    fields = template.fields(parent, data)
    if not parent:
        fields = [name for name in fields if name not in template.derived or name in data]
    rest = f", which `planner schema {template.problem.name}` prints" if fields[_LISTED:] else ""
    return f"The fields are {choices(fields, _LISTED)}{rest}."


def _asking_for_descriptions(
    findings: Sequence[Finding], document: Document, template: Template, is_guessed: bool
) -> list[Finding]:
    """Replace the demand for a derived section by one for each description that the file lacks."""
    data = document.data
    sections = {*template.derived, *template.descriptions} - data.keys()
    kept = [each for each in findings if each.code != "missing-key" or each.path not in sections]
    demanded = {each.path for each in findings if each not in kept}
    replaced = {DERIVED_FROM[key] for key in template.derived if data.get(key)} - demanded
    absent = [key for key in template.descriptions if key not in data and key not in replaced]
    if not absent or not (demanded or is_guessed):
        return list(findings)
    return kept + [
        document.finding("missing-key", (key,), f"`{key}` is missing", "") for key in absent
    ]


def _with_sample(finding: Finding, document: Document, template: Template) -> Finding:
    """Show the template's value for a key that is missing or has the wrong shape."""
    path = document.path_of(finding)
    sample = template.sample(path) if path else ""
    field = tuple(step for step in path if isinstance(step, str))
    if finding.code == "missing-key" and field in _MISSING:
        return replace(finding, fix=_MISSING[field])
    if not sample:
        # The template does without this key, as a NIC with a `profile` needs no `protocol`.
        around = template.sample(path[:-1]) if path[1:] else ""
        if finding.code == "missing-key" and around:
            return replace(finding, fix=f"{finding.fix} Or follow `{around}`.")
        return finding
    if finding.code == "missing-key" and path[-1] != "kind" and not exists(document.data, path):
        fix = f"Add it, as in `{sample}`."
        if path == ("cluster", "pools"):
            fix += " Or name a known machine, as in `cluster: {base: dgx_h100, nodes: 2}`."
        elif path[:-2] == ("cluster", "pools"):
            fix += f" A whole pool is `{template.sample(path[:-1])}`."
        return replace(finding, fix=fix)
    expected = template.value_at(path)
    given = at(document.data, path)
    is_other_shape = isinstance(expected, dict | list) and type(given) is not type(expected)
    if finding.code == "wrong-type" and is_other_shape and finding not in document.findings:
        return replace(finding, fix=f"Write it as in `{sample}`.")
    return finding
