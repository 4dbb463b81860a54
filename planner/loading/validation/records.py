"""Validation of a document against a pydantic record type, with its errors worded for the user.

Valid data in the standard spelling is validated just once. Only after a failure does `build_record`
try to *respell* the data, which replaces accepted variants by the standard spelling, or to infer a
missing `kind`, the key that selects the type of a record.
"""

import logging
from typing import Any

from pydantic import BaseModel, ValidationError

from planner.loading.documents.document import Document
from planner.loading.documents.tree import put, remove
from planner.loading.limits import MAX_FINDINGS
from planner.loading.validation import pydantic_errors
from planner.loading.validation.pydantic_wording import issue_of
from planner.loading.validation.schema import implied_kind
from planner.loading.validation.spelling import respelled, spelling_note
from planner.models.base.errors import Finding, InputError
from planner.models.base.sidecar import SidecarReader

log = logging.getLogger("planner.loading.validate")


def validate_record[Model: BaseModel](
    document: Document,
    model: type[Model],
    sidecars: SidecarReader | None = None,
    *,
    is_normalised: bool = False,
) -> tuple[Document, Model]:
    """Return the document in the standard spelling, and its record; raises `InputError`.

    This is for documents other than instances, such as a cluster or a study.
    """
    if document.findings:
        raise InputError(document.report([]))

    document, record, findings = build_record(document, model, sidecars, is_normalised)
    if record is None or findings or document.findings:
        raise InputError(document.report(findings))

    for note in spelling_note(document):
        log.warning("%s", note)
    return document, record


def build_record[Model: BaseModel](
    document: Document,
    model: type[Model],
    sidecars: SidecarReader | None,
    is_normalised: bool = False,
) -> tuple[Document, Model | None, list[Finding]]:
    """Return the document in the standard spelling, its record, and the errors of its fields.

    The record is `None` if it cannot be built. `sidecars` reads the data files that fields name,
    and `is_normalised` allows sizes and rates without units.
    """
    record, failures = _validate_once(document.data, model, sidecars, is_normalised)

    if failures:
        respelled_document = respelled(document, model)
        if respelled_document is not document:
            document = respelled_document
            record, failures = _validate_once(document.data, model, sidecars, is_normalised)

    if data_with_kinds := _with_implied_kinds(failures, document.data, model):
        document = respelled(document.changed(data_with_kinds), model)
        record, failures = _validate_once(document.data, model, sidecars, is_normalised)
    findings = _findings(failures, document, model)

    # If unknown keys are the only errors, build the record without them. They are still reported,
    # but the checks that need a whole record can then report their errors in the same run.
    unknown_keys = [failure.path for failure in failures if failure.type == "extra_forbidden"]
    has_only_unknown_keys = bool(failures) and len(unknown_keys) == len(failures)
    if has_only_unknown_keys and len(failures) <= MAX_FINDINGS:
        data = document.data
        for path in unknown_keys:
            data = remove(data, path)
        record, failures = _validate_once(data, model, sidecars, is_normalised)
        findings += _findings(failures, document.changed(data), model)
    return document, record, findings


def _with_implied_kinds(
    failures: list[pydantic_errors.FieldFailure], data: Any, model: type[BaseModel]
) -> Any:
    """Return the data with each missing `kind` that its other keys imply; `None` if none is."""
    completed = data
    for failure in failures[:MAX_FINDINGS]:
        if failure.type != "union_tag_not_found":  # This is pydantic's error for a missing `kind`.
            continue
        if kind := implied_kind(model, failure.path, data):
            completed = put(completed, (*failure.path, "kind"), kind)
    return None if completed is data else completed


def _validate_once[Model: BaseModel](
    data: Any, model: type[Model], sidecars: SidecarReader | None, is_normalised: bool
) -> tuple[Model | None, list[pydantic_errors.FieldFailure]]:
    """Validate once, and return either the record or the failures."""
    is_normalised = is_normalised or data.get("units") == "normalised"
    context = {"normalised": is_normalised, "sidecars": sidecars}
    try:
        return model.model_validate(data, context=context), []
    except ValidationError as error:
        return None, pydantic_errors.collect(error, model, data)


def _findings(
    failures: list[pydantic_errors.FieldFailure], document: Document, model: type[BaseModel]
) -> list[Finding]:
    """Return the failures in the user's words, except those that only follow from another."""
    distinct = pydantic_errors.without_follow_ups(failures, document.data)

    # One error beyond the limit makes the report say that there are further ones.
    findings = []
    for failure in distinct[: MAX_FINDINGS + 1]:
        issue = issue_of(failure, model, document.data)
        findings.append(document.located(issue, at_key=failure.at_key))
    return findings
