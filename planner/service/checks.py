"""Validates a solve or a study without running it, and summarises what it holds."""

import re
from typing import Any

from planner.catalog import names
from planner.loading.documents.document import Document
from planner.loading.validation.figures import figures
from planner.models.base.errors import CapabilityError, Finding, InputError
from planner.models.base.readable import counted
from planner.service.bodies import (
    Checked,
    SolveBody,
)
from planner.service.intake import StudyBody, batch_of_instance, load, study_of, study_of_document
from planner.service.sent_files import document_of, sidecars_of
from planner.service.settings import Settings
from planner.service.troubles import trouble_of
from planner.studies.study import Study

CHECKED_CASES = 300
"""The variants of a larger study are checked when it runs, where no request waits for that."""
_RESULT_FORMAT = re.compile(r'"format"\s*:\s*"planner-result/')


def check(body: SolveBody, settings: Settings) -> Checked:
    """Return every error of `body.instance`, which may hold an instance, a study or a result."""
    # What is recognised before an error occurs is reported with that error.
    recognised: dict[str, Any] = {}
    if isinstance(body.instance, str) and _RESULT_FORMAT.search(body.instance):
        recognised["kind"] = "result"  # Also if it is cut off, and cannot be parsed.
    try:
        document = document_of(body.instance, body.file_name, body.files)
        data = document.data if isinstance(document.data, dict) else {}

        if {"format", "provenance"} <= data.keys():
            recognised["kind"] = "result"
            sidecars_of(data, body.files)  # Only its files are checked here, not its claims.
            return Checked(ok=True, kind="result", counts={"findings": 0})

        if "problem" not in data and data.keys() & {"study", "axes"}:
            recognised["kind"] = "study"
            return _checked_study(study_of_document(document, body.files, settings))

        if data.get("problem") in list(names()):  # A list, since the value may be unhashable.
            recognised["problem"] = data["problem"]
        else:
            recognised["problem"] = None
        return check_solve(body, settings, document)
    except (InputError, CapabilityError) as error:
        trouble = trouble_of(error)
        findings = trouble.findings
        if not findings:
            findings = (Finding(code=trouble.code, message=trouble.detail, fix=trouble.fix),)
        return Checked(
            ok=False, findings=findings, counts={"findings": len(findings)}, **recognised
        )


def check_solve(body: SolveBody, settings: Settings, document: Document | None = None) -> Checked:
    """Return what the instance of a solve holds; raises `InputError` and `CapabilityError`."""
    instance, base = load(body, document)
    batch_of_instance(instance, base, body, settings, "")  # Checks method, options and limits.

    summarise = getattr(instance, "summary", None)
    return Checked(
        ok=True,
        counts={"findings": 0},
        problem=instance.problem,
        name=instance.name,
        summary=summarise() if callable(summarise) else instance.name,
        quantities=figures(instance),
        notes=instance.origin.notes,
    )


def check_study(body: StudyBody, settings: Settings) -> Checked:
    """Return what a study holds; raises `InputError`."""
    return _checked_study(study_of(body, settings))


def _checked_study(study: Study) -> Checked:
    if len(study) <= CHECKED_CASES:
        study.check()

    value_counts = {name: len(labels) for name, labels in study.axes.items() if len(labels) > 1}
    return Checked(
        ok=True,
        kind="study",
        counts={"findings": 0, "cases": len(study)},
        problem=study.problem.name,
        name=study.name,
        summary=f"{counted(len(study), 'case')} of at most {study.fields.limits.time:g} s each",
        quantities={name: counted(count, "value") for name, count in value_counts.items()},
    )
