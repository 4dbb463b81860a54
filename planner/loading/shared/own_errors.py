"""Errors in a problem's own fields, to report when its descriptions cannot be expanded.

The *descriptions* are the sections `cluster`, `model` and `job`, which all problems share. The
*expansion* derives some of a problem's *own fields* from them, such as `topology`. If it fails, the
own fields are incomplete, so that only some of their validation errors are the user's mistakes.
"""

import dataclasses
from collections.abc import Iterator

from planner.catalog import Problem
from planner.loading.documents.document import Document
from planner.loading.documents.paths import parse_path
from planner.loading.documents.tree import at, exists, remove
from planner.loading.shared.keys import shared_paths
from planner.loading.validation.records import build_record
from planner.loading.validation.template import Template
from planner.loading.validation.wording import misplaced_field
from planner.models.base.errors import Finding
from planner.models.base.sidecar import SidecarReader


def own_errors(
    document: Document, problem: Problem, sidecars: SidecarReader | None
) -> Iterator[Finding]:
    """Yield the errors in the own fields that would remain after a successful expansion.

    They are reported together with an error in a description, so that the user can fix all at once.
    """
    data = document.data
    description_paths = shared_paths(data, problem)
    for path in description_paths:
        data = remove(data, path)

    # The template is the problem's example file. If it spells out an own field (`has_own`), then
    # its descriptions do not supply that field. Neither will the user's, unless there are more.
    template = Template(problem)
    template_paths = {(key,) for key in ("job", *template.descriptions)}
    is_like_template = set(description_paths) <= template_paths

    own, _, findings = build_record(document.changed(data), problem.model.instance, sidecars)
    for finding in findings:
        path = own.path_of(finding)
        # An error about a whole mapping may vanish, as a description may supply a missing field.
        is_wrong_value = exists(own.data, path) and not isinstance(at(own.data, path), dict)
        is_missing = finding.code == "missing-key"
        stays_missing = is_missing and is_like_template and template.has_own(path)
        if is_wrong_value or stays_missing or finding.code == "unknown-key":
            yield finding


def suggesting_own_field(finding: Finding, problem: Problem) -> Finding:
    """Suggest an own field for an unknown key of `job`: `search.tensor` for `job.tensor`."""
    if finding.code not in ("unknown-key", "override-path") or not finding.path.startswith("job."):
        return finding

    path, _ = parse_path(finding.path)
    meant = misplaced_field(problem.model.instance, path, {})
    return dataclasses.replace(finding, fix=f"Did you mean `{meant}`?") if meant else finding
