"""Writes an instance of a network problem with the files that it needs, in any folder."""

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
    fields: InstanceData, result: "Result", instance: Instance, path: Path, options: Options
) -> list[Path]:
    """Validate and write an instance; its forwarding tables are copied beside it.

    It refers to the file of the option `cluster` if that is in the same folder. Raises
    `CapabilityError` if the instance is invalid or the tables are not found.
    """
    site = Path(options.text("cluster", "")) if "cluster" in options else None
    readers: list[SidecarReader] = [KnownReader(instance, result._sidecars), FolderReader(Path())]
    read = functools.partial(_read, [FolderReader(site.parent)] if site else readers)
    values = {"schema_version": 1, "name": result.instance.name, **fields}
    try:
        build_instance(from_data(values), (), read, Origin(), "--set")
    except InputError as error:
        first = error.findings[0]
        fix = first.fix
        is_cabled = "fabrics" in values.get("cluster", ())
        if not site and instance.problem == "heterogeneous_training" and not is_cabled:
            fix = "Name a cluster with one fabric for all nodes with `--option cluster=FILE`."
        raise CapabilityError(
            f"`{fields['problem']}` cannot take this job: {first.message}. {fix}"
        ) from None

    arrays: dict[str, Any] = {}
    files = {}
    if site and site.resolve().parent == path.parent.resolve():
        selection = {key: each for key, each in values["cluster"].items() if key in SELECTORS}
        values["cluster"] = {"file": site.resolve().name, **selection}
    else:
        values = _with_copied_arrays(values, read, arrays_file(path).name, arrays)
        cluster = values.get("cluster")
        if isinstance(cluster, Mapping) and "base" not in cluster:
            text = instance_text({"kind": "cluster", **cluster})
            if text.count("\n") > _INLINE_LINES:
                file = path.with_name(f"{path.stem}.cluster.yaml")
                files[file] = text
                values["cluster"] = {"file": file.name}
    text = instance_text(InstanceData(values, comments=fields.comments))
    contents = {path: text, **files, **arrays_output(path, arrays)}
    if site and os.path.realpath(site) in map(os.path.realpath, contents):
        raise options.refuse("cluster", "the output would replace it", "Choose another output.")
    return write_files(contents)


def _read(readers: list[SidecarReader], file: str) -> SidecarContent:
    for reader in readers:
        with suppress(PydanticCustomError):
            return reader(file)
    raise CapabilityError(
        f"The cluster's data file {quote(file)} cannot be read; keep it beside the cluster file, "
        "and name that with `--option cluster=FILE`"
    )


def _with_copied_arrays(value: Any, read: SidecarReader, file: str, arrays: dict[str, Any]) -> Any:
    """Return a value whose `{file, array}` entries refer to `file`, and add them to `arrays`."""
    if not isinstance(value, Mapping):
        return value
    if not isinstance(value.get("file"), str) or "array" not in value:
        return {key: _with_copied_arrays(each, read, file, arrays) for key, each in value.items()}
    name = value["array"] if value["array"] not in arrays else f"{value['array']}_{len(arrays)}"
    arrays[name] = read(value["file"]).arrays[value["array"]]
    return {**value, "file": file, "array": name}
