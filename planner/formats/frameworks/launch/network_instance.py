"""Writes the input file for a network problem that follows from a result, such as a training plan.

The new instance may go to any folder, and the files that it needs are written beside it. It reads:

    problem: rank_placement
    cluster: {file: job.cluster.yaml}
    workload: {training: {...}}

The description of a cluster may refer to data files (*side-cars*), such as forwarding tables. Their
paths are relative, so the arrays in them are copied to a file beside the new instance.
"""

import functools
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pydantic_core import PydanticCustomError

from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData, arrays_file, arrays_output, instance_text
from planner.loading.data_files.sidecars import FolderReader, KnownReader
from planner.loading.documents.document import from_data
from planner.loading.load import build_instance
from planner.loading.output import write_files
from planner.loading.words import quote
from planner.models.base.errors import CapabilityError, InputError
from planner.models.base.instance import Instance, Origin
from planner.models.base.sidecar import SidecarContent, SidecarReader
from planner.models.descriptions.cluster import SELECTORS

if TYPE_CHECKING:
    from planner.results.result import Result

_INLINE_LINES = 60
"""A longer cluster description gets its own file."""


def write_network_instance(
    new_fields: InstanceData, result: "Result", instance: Instance, path: Path, options: Options
) -> list[Path]:
    """Validate and write an instance; its forwarding tables are copied beside it.

    `instance` is the one that `result` solves. The new one refers to the file of the option
    `cluster` if that is in the same folder. Raises `CapabilityError` if it is invalid or the tables
    are not found.
    """
    values = {"schema_version": 2, "name": result.instance.name, **new_fields}

    cluster_file = Path(options.text("cluster", "")) if "cluster" in options else None
    readers: list[SidecarReader]
    if cluster_file:
        readers = [FolderReader(cluster_file.parent)]
    else:
        readers = [KnownReader(instance, result._sidecars), FolderReader(Path())]
    read = functools.partial(_read, readers)

    # Load the new instance, without overrides, only to validate it.
    try:
        build_instance(from_data(values), changes=(), sidecars=read, origin=Origin(), label="--set")
    except InputError as error:
        finding = error.findings[0]
        fix = finding.fix

        # A training plan needs no switches (`fabrics`), so its cluster may not describe any.
        is_training = instance.problem == "heterogeneous_training"
        if is_training and not cluster_file and "fabrics" not in values.get("cluster", ()):
            fix = "Name a cluster with one fabric for all nodes in the option `cluster`."
        raise CapabilityError(
            f"`{new_fields['problem']}` cannot take this job: {finding.message}. {fix}"
        ) from None

    arrays: dict[str, Any] = {}
    cluster_output: dict[Path, str] = {}
    if cluster_file and cluster_file.resolve().parent == path.parent.resolve():
        # Refer to the file, and keep only the fields that select the job's part of the cluster.
        selection = {key: value for key, value in values["cluster"].items() if key in SELECTORS}
        values["cluster"] = {"file": cluster_file.resolve().name, **selection}
    else:
        values = _with_copied_arrays(values, read, file=arrays_file(path).name, arrays=arrays)
        if cluster_text := _long_cluster_text(values.get("cluster")):
            cluster_path = path.with_name(f"{path.stem}.cluster.yaml")
            cluster_output[cluster_path] = cluster_text
            values["cluster"] = {"file": cluster_path.name}

    text = instance_text(InstanceData(values, comments=new_fields.comments))
    contents = {path: text, **cluster_output, **arrays_output(path, arrays)}
    if cluster_file and os.path.realpath(cluster_file) in map(os.path.realpath, contents):
        raise options.refuse("cluster", "the output would replace it", "Choose another output.")
    return write_files(contents)


def _long_cluster_text(cluster: object) -> str | None:
    """Return the text of a cluster file if the description is too long to stay inline."""
    if not isinstance(cluster, Mapping) or "base" in cluster:  # `base` names one of the catalog.
        return None
    text = instance_text({"kind": "cluster", **cluster})
    return text if text.count("\n") > _INLINE_LINES else None


def _read(readers: list[SidecarReader], file: str) -> SidecarContent:
    """Return a side-car from the first reader that finds it."""
    for reader in readers:
        with suppress(PydanticCustomError):  # A reader raises this if it cannot read the file.
            return reader(file)
    raise CapabilityError(
        f"The cluster's data file {quote(file)} cannot be read; keep it beside the cluster file, "
        "and name that in the option `cluster`"
    )


def _with_copied_arrays(value: Any, read: SidecarReader, file: str, arrays: dict[str, Any]) -> Any:
    """Return `value` with all its references to arrays redirected to the new side-car `file`.

    A reference is `{file: PATH, array: NAME}`. The arrays themselves are collected in `arrays`.
    """
    if not isinstance(value, Mapping):
        return value
    is_reference = isinstance(value.get("file"), str) and "array" in value
    if not is_reference:
        return {key: _with_copied_arrays(each, read, file, arrays) for key, each in value.items()}

    name = value["array"]
    if name in arrays:  # Arrays from different files may have the same name.
        name = f"{name}_{len(arrays)}"
    arrays[name] = read(value["file"]).arrays[value["array"]]
    return {**value, "file": file, "array": name}
