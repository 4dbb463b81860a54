"""Reading of a file that describes a cluster or a model, alone or as part of an instance.

The `read_...` functions load such a file on its own. `with_file_inlined` puts its content into an
instance that names it, where further fields override the file's:

    cluster: {file: site.yaml, nodes: 4}
"""

import dataclasses
import os
import pathlib

from pydantic_core import PydanticCustomError

from planner.loading.changes.overrides import Overrides, apply_overrides, parse_overrides
from planner.loading.data_files.sidecars import FolderReader, KnownReader
from planner.loading.documents.document import Document, from_text, load_document
from planner.loading.documents.paths import Path
from planner.loading.documents.text import TextError, decode
from planner.loading.documents.tree import at, put
from planner.loading.shared.cluster_checks import check_cluster
from planner.loading.shared.fabrics import (
    with_cluster_rows,
    with_fabrics_respelled,
    with_forwarding_folder,
)
from planner.loading.shared.sources import input_error, overridden, without_stale_source
from planner.loading.switch_positions import with_real_names
from planner.loading.validation.records import log, validate_record
from planner.loading.validation.spelling import respelled
from planner.loading.validation.versions import description_kind
from planner.loading.words import quote
from planner.models.base.field_errors import field_error
from planner.models.base.sidecar import SidecarReader, is_document
from planner.models.descriptions.cluster import Cluster
from planner.models.descriptions.hf_config import is_hf_config, read_hf_config
from planner.models.descriptions.hf_keys import place_of
from planner.models.descriptions.transformer import Transformer


def read_description[Description: Cluster | Transformer](
    document: Document, record: type[Description], sidecars: SidecarReader | None = None
) -> tuple[Document, Description]:
    """Return the description that a whole file holds; raises `InputError`.

    Also returns the document, in which a Hugging Face `config.json` is converted to our fields.
    The forwarding tables of a cluster are checked only if there are `sidecars` to read them.
    """
    document = with_real_names(document, lambda each: with_fabrics_respelled(each, ()))
    document, description = _validate_fields(document, record)
    if isinstance(description, Cluster):
        check_cluster(description, document, (), sidecars)
    return document, description


def read_cluster_file[Description: Cluster | Transformer](
    path: str | pathlib.Path, record: type[Description], loaded: Document | None = None
) -> tuple[Document, Description]:
    """Return the cluster of a file, with its data files named from the working directory.

    Data files outside that directory keep their names, since no instance may point there.
    `loaded` is the file's document, if it has been read already.
    """
    document = loaded or load_document(path)
    document = with_cluster_rows(document, (), FolderReader(pathlib.Path(path).parent))
    document, cluster = read_description(document, record)

    folder = pathlib.Path(os.path.abspath(path)).parent  # noqa: PTH100  Keeps symbolic links.
    if not folder.is_relative_to(pathlib.Path.cwd()):
        return document, cluster

    data = with_forwarding_folder(folder.relative_to(pathlib.Path.cwd()), document.data)
    if data is document.data:  # No file name has changed.
        return document, cluster
    return _validate_fields(Document(data=data), record)


def read_any_description(path: str | pathlib.Path, overrides: Overrides) -> Cluster | Transformer:
    """Return the cluster or model in a file, with the overrides applied, and log its notes."""
    document = load_document(path)
    sidecars = FolderReader(pathlib.Path(path).parent)
    record = Cluster if description_kind(document.data) == "cluster" else Transformer
    document = with_cluster_rows(document, (), sidecars)
    document, description = read_description(document, record, sidecars)

    if overrides:
        document = apply_overrides(document, parse_overrides(overrides), record, "--set")
        document = with_cluster_rows(document, (), sidecars)
        document, description = read_description(document, record, sidecars)

    for note in document.notes:
        log.warning("%s", note)
    return description


def _validate_fields[Description: Cluster | Transformer](
    document: Document, record: type[Description]
) -> tuple[Document, Description]:
    """Validate each field of a description file, but not a cluster's fields against each other."""
    kind = record.model_fields["kind"].default
    other_kind = "transformer" if kind == "cluster" else "cluster"
    data = document.data
    if kind == "transformer" and is_hf_config(data):
        document = _from_hf_config(document)
    elif not isinstance(data, dict) or "problem" in data or description_kind(data) == other_kind:
        reason = f"describes a {other_kind}" if description_kind(data) else "is not a description"
        fix = f"Name a file with `kind: {kind}`."
        raise document.error("description-kind", (), f"the file {reason}", fix)
    elif kind == "transformer" and not _has_model_field(document):
        # Such as the `generation_config.json` that lies beside a model's `config.json`.
        message = "the file is neither a Hugging Face `config.json` nor a model description"
        fix = "Use the model's `config.json`, or add `kind: transformer` to a file of your own."
        raise document.error("description-kind", (), message, fix)

    if "kind" not in document.data:
        document = document.changed({"kind": kind, **document.data})
    return validate_record(with_fabrics_respelled(document, ()), record)


def _has_model_field(document: Document) -> bool:
    """Return whether any key is a field of a model description, in any accepted spelling."""
    return any(key in Transformer.model_fields for key in respelled(document, Transformer).data)


def _from_hf_config(config: Document) -> Document:
    """Convert a Hugging Face `config.json` to a model description; raises `InputError`."""
    try:
        fields, notes = read_hf_config(config.with_unique_keys().data)
    except PydanticCustomError as error:
        raise input_error(error, config, place_of(error, config.data)) from None

    # The file's own findings, such as a value `Infinity`, concern keys that were not read.
    return Document(data={"kind": "transformer", **fields}, file=config.file, notes=tuple(notes))


def with_file_inlined(document: Document, path: Path, sidecars: SidecarReader | None) -> Document:
    """Return the document with the content of the file that the description at `path` names."""
    given = at(document.data, path)
    if not isinstance(given, dict) or not isinstance(given.get("file"), str):
        return document
    if given.get("base") is not None:
        raise document.error("one-of", path, "both `file` and `base` are given", "Keep one.")

    try:
        included = _read(given["file"], sidecars)
    except PydanticCustomError as error:
        raise input_error(error, document, (*path, "file")) from None
    if path == ("cluster",):
        included = _included_cluster(included, pathlib.PurePath(given["file"]).parent, sidecars)
    else:
        included, _ = read_description(included, Transformer)

    # Record which fields come from the file, so that their errors name its lines. Fields that were
    # converted from a `config.json` have no lines, and their document has no `scan` to find any.
    overrides = {key: value for key, value in given.items() if key != "file"}
    if included.scan is not None:
        inlined = tuple(((*path, key), included) for key in included.data if key not in overrides)
        document = dataclasses.replace(document, inlined=document.inlined + inlined)

    base = included.data if path == ("cluster",) else without_stale_source(included.data, overrides)
    fields = overridden(base, overrides)
    return document.changed(put(document.data, path, fields), notes=included.notes)


def _included_cluster(
    cluster: Document, folder: pathlib.PurePath, sidecars: SidecarReader | None
) -> Document:
    """Prepare a cluster file for inlining. It names its data files relative to its `folder`."""
    read = KnownReader({}, sidecars)
    cluster = with_cluster_rows(cluster, (), lambda file: read((folder / file).as_posix()))
    # The fields are checked against each other only after the overrides are applied.
    cluster, _ = _validate_fields(cluster, Cluster)
    return cluster.changed(with_forwarding_folder(folder, cluster.data))


def _read(file: str, sidecars: SidecarReader | None) -> Document:
    """Parse a description file; raises `PydanticCustomError`, to which the caller adds a place."""
    if sidecars is None:
        message = f"{quote(file)} cannot be read here: the instance has no folder"
        fix = "Pass `folder=`, or pass `Cluster.load(path)` or `Transformer.load(path)` itself."
        raise field_error("sidecar-folder", message, fix)
    if not is_document(file):
        message = f"{quote(file)} is not a YAML, JSON or TOML file"
        raise field_error("description-kind", message, "Give the file name with its extension.")
    try:
        return from_text(decode(sidecars(file).document or b""), file)
    except TextError as error:
        message = f"line {error.line} of {quote(file)}: {error.message}"
        raise field_error("file-encoding", message, error.fix) from None
