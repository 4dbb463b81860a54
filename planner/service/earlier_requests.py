"""Keeps the meaning of the requests that a server accepted before release 0.13."""

import json

from planner.loading.former_weights import (
    WEIGHT_PATHS,
    omits_weights,
    with_former_weights,
)
from planner.loading.load import override
from planner.service.bodies import SolveBody
from planner.service.intake import StudyBody, inlined_instance, study_document
from planner.service.sent_files import document_of


def earlier_solve(body: SolveBody) -> SolveBody:
    """Return the request with its former weights; runs in a worker, and raises `InputError`."""
    written = document_of(body.instance, body.file_name, body.files).data
    if written.get("problem") != "expert_placement":
        return body
    changed = override(written, body.changes)
    if not omits_weights(changed):
        return body

    model = with_former_weights(changed)["model"]
    if isinstance(body.changes, dict):
        changes = {path: value for path, value in body.changes.items() if path != "model"}
        return body.model_copy(update={"changes": changes | {"model": model}})
    return body.model_copy(update={"changes": [*body.changes, f"model={json.dumps(model)}"]})


def earlier_study(body: StudyBody) -> StudyBody:
    """Return the request with its former weights, unless the study varies them."""
    document = study_document(body)
    keys = dict(document.data)
    given = keys.pop("instance")
    if any(field in str(keys) for _, field in WEIGHT_PATHS):
        return body

    entries = given if isinstance(given, list) else [given]
    instances = [inlined_instance(document, entry, body.files) for entry in entries]
    if not any(map(omits_weights, instances)):
        return body

    changed = [with_former_weights(instance) for instance in instances]
    return body.model_copy(update={"instance": changed if isinstance(given, list) else changed[0]})
