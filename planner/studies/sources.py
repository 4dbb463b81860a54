"""`study`: makes a `Study` from a study file, from data, or from an instance and some axes.

A study solves variants of one instance. Each of its *axes* lists values for some fields, which it
names by their paths. Every source is first turned into a `Document`: plain `data`, with the errors
found while reading it (`findings`). In that data, `study: 1` gives the version of the file format.
"""

import functools
import os
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from planner.api.sources import asked_in
from planner.loading.changes.written import for_change
from planner.loading.data_files.sidecars import FolderReader, KnownReader
from planner.loading.documents.document import Document, from_data, from_text, load_document
from planner.loading.documents.paths import parse_path
from planner.loading.validation.versions import with_default_head
from planner.models.base.errors import InputError, refuse
from planner.models.base.instance import Instance
from planner.results.instance import instance_of
from planner.results.result import Result
from planner.studies.definition.selection import Where
from planner.studies.study import Study


def study(
    source: Instance | Result | str | Path | Mapping[str, Any],
    *,
    where: Where | None = None,
    **keys: Any,
) -> Study:
    """Read a what-if study; nothing is solved before `run`.

    Parameters
    ----------
    source
        A study file or its data; an instance, its file or its data; or a result or its file.
    where
        Keeps the cases for which it is true; it is given their labels by axis, as texts.
    **keys
        Keys of a study file (`axes`, `methods`, `limits`, ...), which replace those of `source`.

    Raises
    ------
    InputError
        With all errors of the study. Those of single cases are found by `check` and `run`.

    """
    given = from_data(keys)
    if given.findings:
        raise InputError(given.findings)
    if isinstance(source, Instance | Result):
        return _study_of_object(source, given.data, where)

    document, path = _read_source(source)
    if keys and isinstance(document.data, dict):
        # Only an instance or a result has the key `problem`. It is wrapped in an empty study.
        if "problem" in document.data:
            # A file is referred to by its path. Other data go inline, and get the `name` and
            # `schema_version` that they may leave out.
            instance = with_default_head(document).data if path is None else str(path)
            document = from_data({"study": 1, "instance": instance})
            path = None
        # Errors in these keys are attributed to this call, not to a line of the file.
        touched = tuple((key,) for key in keys)
        document = document.changed(document.data | given.data, touched=touched, touched_by="study")

    new_study = Study(document, path, where=where)
    # The study repeats this call when one of its files has been edited.
    new_study._reopen = functools.partial(study, source, where=where, **given.data)
    return new_study


def _study_of_object(source: Instance | Result, keys: dict[str, Any], where: Where | None) -> Study:
    """Return a study of a loaded instance, or of the instance that a result solves."""
    if isinstance(source, Result):
        instance = instance_of(source)
        data = asked_in(source)  # The input as the user wrote it.
    else:
        instance = source
        parsed_keys = map(parse_path, _nested_keys(keys.get("axes")))
        axis_paths = [path for path, _rest in parsed_keys if path]  # Not every key is a path.
        # Take the input as the user wrote it, but write out a shorthand such as `gpu: H100-80G` if
        # an axis sets a field in it.
        data = for_change(instance, *axis_paths)

    document = from_data({"study": 1, "instance": data, **keys})
    # Sidecars are the data files that fields name. Those that the instance has read are reused, and
    # any others are looked for in the working directory.
    return Study(document, sidecars=KnownReader(instance, FolderReader(Path())), where=where)


def _read_source(source: str | Path | Mapping[str, Any]) -> tuple[Document, Path | None]:
    """Return the document of some data, of a text or of a file; for a file, also its path."""
    if isinstance(source, Mapping):
        # The data of a study may leave out the version of its format.
        data = {"study": 1, **source} if "instance" in source else source
        return from_data(data), None

    if isinstance(source, str) and "\n" in source:
        document = from_text(source, "<text>")
        if document.findings:
            raise InputError(document.findings)
        return document, None

    if isinstance(source, str | os.PathLike):
        return load_document(source), Path(source)

    message = f"a study cannot vary an object of the type `{type(source).__name__}`"
    fix = (
        "Give an instance, a result, a file or its data. State the constraints of a "
        "formulation as fields of its instance, or call `formulate` in a loop."
    )
    raise refuse("wrong-type", message, fix, "source")


def _nested_keys(axes: Any) -> Iterator[str]:
    """Yield the keys of nested mappings, among which are all paths that the axes set."""
    if not isinstance(axes, dict):
        return
    for key, value in axes.items():
        yield key
        yield from _nested_keys(value)
