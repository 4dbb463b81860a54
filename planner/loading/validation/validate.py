"""Turns plain data into a validated instance, or into every fault that it has."""

import logging
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

from pydantic import BaseModel, ValidationError
from pydantic_core import PydanticCustomError

from planner.catalog import Problem
from planner.loading.changes.written import abridged
from planner.loading.data_files.columns import Columns
from planner.loading.data_files.sidecars import FolderReader
from planner.loading.documents.document import Document, from_data
from planner.loading.documents.tree import remove
from planner.loading.limits import FINDINGS
from planner.loading.validation import faults
from planner.loading.validation.spelling import respelled, respelled_head, spelling_note
from planner.loading.validation.versions import migrate, problem_of
from planner.loading.validation.wording import word
from planner.loading.words import choices, quote
from planner.models.base.errors import Finding, InputError, Issue
from planner.models.base.instance import Instance, Origin
from planner.models.base.sidecar import SidecarReader
from planner.models.descriptions.tables import Edition, reading

FAULTS = {
    "text-invalid": (
        "A text holds half of a surrogate pair.",
        '`"\\ud800"` in JSON',
        "Write the character itself.",
    ),
}

log = logging.getLogger(__name__)

Model = TypeVar("Model", bound=BaseModel)


def validate(
    data: Mapping[str, Any],
    *,
    folder: Path | None = None,
    sidecars: SidecarReader | None = None,
    origin: Origin | None = None,
    edition: Edition = "current",
) -> Instance:
    """Return the instance that `data` describe.

    `folder` is where side-cars are looked for, unless `sidecars` reads them. Data of an older
    schema version are migrated. Stored data gives the `edition` of the tables that it reads, and
    keeps the costs that it was solved with. Raises `InputError` with every fault found.
    """
    document = respelled_head(from_data(data))
    problem = problem_of(document)
    document = migrate(document, problem)
    sidecars = sidecars or folder_reader(folder)
    return validate_document(document, problem, sidecars, origin or Origin(), edition=edition)


def folder_reader(folder: Path | None) -> SidecarReader | None:
    """Return a reader of the side-cars in `folder`; `None` where there is no folder."""
    return FolderReader(Path(folder)) if folder is not None else None


def validate_document(
    document: Document,
    problem: Problem,
    sidecars: SidecarReader | None,
    origin: Origin,
    *,
    edition: Edition = "current",
) -> Instance:
    """Return the instance that a document of the present schema version describes.

    Words in another spelling than ours go to the log and to the notes of the instance's origin.
    Raises `InputError` with the findings of the document and every further fault, by line.
    """
    if any(finding.code == "text-invalid" for finding in document.findings):
        raise InputError(document.report([]))  # pydantic cannot read on behind such text.
    model: type[Instance] = problem.model_room().Instance
    with reading(edition):
        document, instance, findings = _build(document, model, sidecars)
    if instance is not None:
        if edition == "none":
            _require_figures(document, instance)
        instance = instance.corrected() if edition == "current" else instance
        findings += _cross_check(document, instance)
    findings = document.report(findings)
    if instance is None or findings:
        raise InputError(findings)
    notes = (*spelling_note(document), *_unused_columns(instance))
    for note in notes:
        log.warning("%s", note)
    instance._origin = origin.model_copy(update={"notes": (*origin.notes, *notes)})
    instance._written = abridged(document.data)
    return instance


def validate_record(document: Document, model: type[Model]) -> tuple[Document, Model]:
    """Return a document that is no instance in our spelling, and typed; raises `InputError`."""
    if document.findings:
        raise InputError(document.report([]))
    document, record, findings = _build(document, model, None)
    if record is None or findings or document.findings:
        raise InputError(document.report(findings))
    for note in spelling_note(document):
        log.warning("%s", note)
    return document, record


def _require_figures(document: Document, instance: Instance) -> None:
    """Refuse stored data that would have to look up a table; only an edited result has any."""
    try:
        instance._named_figures()
    except (KeyError, PydanticCustomError):
        message = "the figures behind a name or a default are missing"
        raise document.error("missing-key", (), message, "Solve the instance again.") from None


def _unused_columns(instance: Instance) -> Iterator[str]:
    """Yield a note per side-car of which a part was not looked at."""
    for car in instance.sidecars():
        arrays = car.content.arrays
        unused = arrays.unused() if isinstance(arrays, Columns) else []
        if unused:
            yield f"Not used of {quote(car.file)}: {choices(unused)}."


def _build(
    document: Document, model: type[Model], sidecars: SidecarReader | None
) -> tuple[Document, Model | None, list[Finding]]:
    """Return the instance, without its unknown keys, and the findings of its fields.

    The document comes back in our spelling, which only one with faults needs.
    """
    instance, found = _attempt(document.data, model, sidecars)
    if found and (spelled := respelled(document, model)) is not document:
        document = spelled
        instance, found = _attempt(document.data, model, sidecars)
    findings = _findings(found, document, model)
    unknown = [fault.path for fault in found if fault.type == "extra_forbidden"]
    if unknown and len(unknown) == len(found) <= FINDINGS:
        data = document.data
        for path in unknown:
            data = remove(data, path)
        instance, found = _attempt(data, model, sidecars)
        findings += _findings(found, document.changed(data), model)
    return document, instance, findings


def _attempt(
    data: Any, model: type[Model], sidecars: SidecarReader | None
) -> tuple[Model | None, list[faults.Fault]]:
    context = {"normalised": data.get("units") == "normalised", "sidecars": sidecars}
    try:
        return model.model_validate(data, context=context), []
    except ValidationError as error:
        return None, faults.collect(error, model, data)


def _findings(
    found: list[faults.Fault], document: Document, model: type[BaseModel]
) -> list[Finding]:
    findings = []
    for fault in faults.without_echoes(found, document.data)[: FINDINGS + 1]:
        issue = word(fault, model, document.data)
        findings.append(_place(issue, document, at_key=fault.at_key))
    return findings


def _cross_check(document: Document, instance: Instance) -> list[Finding]:
    findings: list[Finding] = []
    for issue in instance.cross_check():
        findings.append(_place(issue, document))
        if len(findings) > FINDINGS:
            break
    return findings


def _place(issue: Issue, document: Document, *, at_key: bool = False) -> Finding:
    return document.finding(issue.code, issue.loc, issue.message, issue.fix, at_key=at_key)
