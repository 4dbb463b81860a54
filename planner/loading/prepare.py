"""Preparation of a document for validation: migration to the current schema, and overrides.

An override, or *change*, is a pair of a path and a new value. A `label`, such as `--set`, replaces
the file name in the errors that changes cause. `sidecars` reads the data files that the document
names; with `None`, none is read.
"""

from collections.abc import Mapping, Sequence

from planner.catalog import Problem
from planner.loading.changes.files import with_other_files
from planner.loading.changes.links import with_nodes_of_links
from planner.loading.changes.overrides import Override, apply_overrides
from planner.loading.documents.document import Document
from planner.loading.documents.tree import exists
from planner.loading.migration import migrated_overrides
from planner.loading.shared.keys import sets_description, shared_paths, with_workload_as_job
from planner.loading.validation.notes import without_notes
from planner.loading.validation.spelling import respelled, respelled_head
from planner.loading.validation.validate import (
    has_new_measurements,
    validate_document,
    with_files_read,
)
from planner.loading.validation.versions import (
    migrate,
    problem_of,
)
from planner.loading.words import match_spelling
from planner.models.base.errors import InputError
from planner.models.base.instance import Instance, Origin
from planner.models.base.sidecar import SidecarReader

_HEAD = ("problem", "schema_version")
"""The keys that determine the schema of all others."""


def prepared(
    document: Document,
    changes: Sequence[Override],
    sidecars: SidecarReader | None,
    label: str,
    source: str | None = None,
) -> tuple[Document, Problem]:
    """Return the document in the current schema and with the changes applied, and its problem.

    `source` is the name of the document's file, if it has one.
    """
    # The problem and its version come first, because they decide what the other paths mean.
    head_changes = [(path, value) for path, value in changes if len(path) == 1 and path[0] in _HEAD]
    field_changes = [change for change in changes if change not in head_changes]
    document = respelled_head(document)
    if isinstance(document.data, dict):
        document = apply_overrides(document, head_changes, Instance, label)
    problem = problem_of(document)

    # These two steps may move fields, so the paths of the overrides are updated to match.
    document = migrate(document, problem, source)
    document = with_workload_as_job(document, problem)
    field_changes = [(document.path_after_moves(path), value) for path, value in field_changes]

    field_changes, notes = migrated_overrides(field_changes, problem.name)
    if notes:
        document = document.changed(document.data, notes=notes)

    # Measured runs were made on the setup as it is written, so record that before it changes.
    if _changes_measured_setup(document, field_changes, problem):
        document = _with_measured_setup(document, problem, sidecars)

    document = _before_changes(document, field_changes, problem, sidecars)

    # Overrides of a reference `{file: NAME}` apply before the file is read. The remaining ones
    # apply afterwards, so that they can select its rows.
    document, field_changes = with_other_files(document, field_changes, label)
    document = _with_rows_inlined(document, problem, sidecars)

    if not field_changes:
        return document, problem
    document = _with_model_as_mapping(document, problem, field_changes)
    if shared_paths(document.data, problem) or sets_description(field_changes, problem):
        from planner.loading.shared.overrides import apply_shared_overrides

        document = apply_shared_overrides(document, field_changes, problem, sidecars, label)
    else:
        document = _with_own_fields_changed(document, field_changes, problem, sidecars, label)
    return _without_contradicted_choices(document, problem, field_changes), problem


def _changes_measured_setup(
    document: Document, changes: Sequence[Override], problem: Problem
) -> bool:
    """Return whether a document lists measured runs, and the changes keep these runs."""
    takes_measurements = bool(problem.anchor)
    replaces_measurements = any(path == ("measurements",) for path, _ in changes)
    if not takes_measurements or not changes or replaces_measurements:
        return False
    return bool(document.data.get("measurements"))


def _with_measured_setup(
    document: Document, problem: Problem, sidecars: SidecarReader | None
) -> Document:
    """Give each measured run the field `measured_on`, which describes the unchanged setup.

    Validation computes that field, so the document is validated once without the overrides.
    """
    try:
        with without_notes():
            instance = validate_document(document, problem, sidecars, Origin())
    except InputError:
        if has_new_measurements(document):  # Some run still lacks `measured_on`.
            raise
        # Every run has its `measured_on` already, and the overrides may make the document valid.
        return document
    return document.changed({**document.data, "measurements": instance.data()["measurements"]})


def _before_changes(
    document: Document,
    changes: Sequence[Override],
    problem: Problem,
    sidecars: SidecarReader | None,
) -> Document:
    """Let the problem record in the document what the changes must not alter."""

    def load_unchanged() -> Instance | None:
        try:
            with without_notes():
                return validate_document(document, problem, sidecars, Origin())
        except InputError:
            return None

    paths = [path for path, _ in changes]
    fields = problem.model.instance._before_overrides(document.data, paths, load_unchanged)
    return document.changed(document.data | fields) if fields else document


def _with_rows_inlined(
    document: Document, problem: Problem, sidecars: SidecarReader | None
) -> Document:
    """Read the document's CSV files, and turn a table of `models` into a list."""
    if sidecars is not None:
        document = with_files_read(document, problem, sidecars)

    takes_descriptions = problem.expand is not None
    if takes_descriptions and isinstance(document.data.get("models"), dict):
        from planner.loading.shared.model_rows import with_model_rows

        document = with_model_rows(document, problem)
    return document


def _with_model_as_mapping(
    document: Document, problem: Problem, changes: Sequence[Override]
) -> Document:
    """Write a problem's own `model: NAME` as `model: {name: NAME}`, if a change sets a size."""
    name = document.data.get("model")
    if not (problem.takes_model_name and isinstance(name, str)):
        return document

    fields = {path[1] for path, _ in changes if len(path) > 1 and path[0] == "model"}
    if not fields or fields & {"base", "file"}:  # These two replace the name by a description.
        return document
    return document.changed(document.data | {"model": {"name": name}})


def _with_own_fields_changed(
    document: Document,
    changes: Sequence[Override],
    problem: Problem,
    sidecars: SidecarReader | None,
    label: str,
) -> Document:
    """Apply overrides to a document without shared descriptions."""
    model = problem.model.instance
    file_lists_nodes = document.file is not None and exists(document.data, ("topology", "nodes"))

    before = respelled(document, model)
    after = apply_overrides(before, changes, model, label)
    if sidecars is not None:  # An override may have named a file of links.
        after = with_files_read(after, problem, sidecars)

    # Nodes that a file lists explicitly stay. Otherwise they follow the changed links.
    if file_lists_nodes:
        return after
    return with_nodes_of_links(before, after, model)


def _without_contradicted_choices(
    document: Document, problem: Problem, changes: Sequence[Override]
) -> Document:
    """Remove a choice of the file that an override of another field contradicts.

    In some pairs of fields, the first restricts the second: each `algorithm` allows only some
    values of `objective`. If exactly one of the two is overridden, the other gives way.
    """
    overridden_keys = {path[0] for path, _ in changes}
    for first_key, second_key, allowed_with in problem.model.instance._compatible:
        if (first_key in overridden_keys) == (second_key in overridden_keys):
            continue
        data = dict(document.data)
        first_value = str(data.get(first_key))
        second_value = str(data.get(second_key) or "")

        if _contradict(first_value, second_value, allowed_with):
            key = second_key if first_key in overridden_keys else first_key
            ignored_value = data.pop(key)
            note = f"Ignored `{key}: {ignored_value}`, which contradicts the override."
            document = document.changed(data, notes=(note,))
    return document


def _contradict(first: str, second: str, allowed_with: Mapping[str, tuple[str, ...]]) -> bool:
    """Return whether the value `first` of one field rules out the value `second` of another.

    `allowed_with` maps each value of the first field to the values that the second may have.
    """
    known_first = match_spelling(first, allowed_with)
    if not known_first or not second:
        return False
    return not match_spelling(second, allowed_with[known_first])
