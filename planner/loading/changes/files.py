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
    """Apply the changes to a `{file: NAME.csv}`, and return the others.

    Those may then lead into the rows of the new file.
    """
    others: list[Override] = []
    for path, value in changes:
        is_part = path[-1] in ("file", "unit")
        given = at(document.data, path[:-1] if is_part else path)
        names_csv = names_file(given) and given["file"].lower().endswith(".csv")
        is_first = not any(_overlap(path, earlier) for earlier, _ in others)
        # A list replaces the file's rows as it would inline ones, which keeps the implied nodes.
        if names_csv and is_first and not isinstance(value, list):
            data = put(document.data, path, value)
            document = document.changed(data, touched=(path,), touched_by=label)
        else:
            others.append((path, value))
    return document, others


def _overlap(one: Path, other: Path) -> bool:
    return one[: len(other)] == other[: len(one)]
