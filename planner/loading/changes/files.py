"""Overrides that name another data file, which apply before any file is read."""

from collections.abc import Sequence

from planner.loading.changes.overrides import Override
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at, put
from planner.loading.validation.file_rows import names_file


def with_other_files(
    document: Document, changes: Sequence[Override], label: str
) -> tuple[Document, list[Override]]:
    """Apply the changes to references `{file: NAME.csv, unit: UNIT}`, and return the others.

    The caller applies those after reading the files, so they can select rows of a new file.
    `label` replaces the document's name in errors about the changed values.
    """
    deferred: list[Override] = []
    for path, value in changes:
        # The change may set the whole reference, or one of its two keys.
        reference_path = path[:-1] if path[-1] in ("file", "unit") else path
        reference = at(document.data, reference_path)
        names_csv = names_file(reference) and reference["file"].lower().endswith(".csv")

        # Changes to the same value must keep their order.
        follows_deferred = any(_overlap(path, earlier) for earlier, _ in deferred)
        # A list replaces the rows after they are read, which keeps the nodes that they imply.
        replaces_rows = isinstance(value, list)

        if names_csv and not follows_deferred and not replaces_rows:
            data = put(document.data, path, value)
            document = document.changed(data, touched=(path,), touched_by=label)
        else:
            deferred.append((path, value))
    return document, deferred


def _overlap(one: Path, other: Path) -> bool:
    """Return whether one path is a prefix of the other."""
    return one[: len(other)] == other[: len(one)]
