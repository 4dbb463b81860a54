"""The fields `model` and `cluster` of an instance, from the names, files or objects of a user.

A name of the catalog stays a name. The content of a file or of an object is copied into the field,
so that the instance stands alone.
"""

import logging
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

from planner.formats.frameworks.huggingface import config as hf_config
from planner.loading import load_document, load_instance
from planner.loading.shared.description_files import read_cluster_file
from planner.loading.shared.sources import catalog_entry, named_cluster
from planner.loading.words import quote
from planner.models.base.errors import Finding, InputError
from planner.models.base.sidecar import is_document
from planner.models.descriptions import names
from planner.models.descriptions.catalog import lacks_shape, model_catalog, model_fields_of
from planner.models.descriptions.cluster import Cluster, cluster_fields_of
from planner.models.descriptions.hf_keys import BY_HAND
from planner.models.descriptions.transformer import Transformer

log = logging.getLogger("planner.api.training.question")  # Verbose output shows this name.


def model_field(model: Transformer | str | Path) -> str | dict[str, Any]:
    """Return the field `model`; raises `InputError`."""
    if isinstance(model, Transformer):
        return _as_fields(model)

    if name := catalog_name(model):
        # A date or another suffix that the catalog does not know may mean a different release.
        # A pruned or draft model is refused on loading, unless the user gives its sizes.
        if names.has_unknown_release(str(model), name, model_catalog()) and not lacks_shape(model):
            log.warning(
                "%s is read as `%s`. Releases may differ in RoPE and other settings: for a launch "
                "file, give the model's config.json.",
                quote(str(model)),
                name,
            )

        # Keep the user's spelling. An exported launch file for TRL needs the full name of the
        # repository or variant, such as `-instruct`.
        return str(model)

    try:
        return _as_fields(hf_config.read_checkpoint(model))
    except InputError as error:
        raise InputError(map(_with_fix_for_train, error.findings)) from None


def _with_fix_for_train(finding: Finding) -> Finding:
    """Adapt an error of a `config.json` to the command `train`, which has no instance file."""
    if finding.fix != BY_HAND:
        return finding
    return replace(finding, fix=f"{finding.fix} `train` takes a YAML file with these fields.")


def catalog_name(model: str | Path) -> str | None:
    """Return the entry of the catalog that is meant, or `None` for a file or a repository.

    Raises `InputError` for a plain name that the catalog lacks.
    """
    if not isinstance(model, str) or is_document(model):  # A YAML, JSON or TOML file.
        return None
    is_in_catalog = len(names.matches(model, model_catalog())) == 1

    # A local folder with the name of a known model counts only if it holds a checkpoint.
    if _exists(model) and (not is_in_catalog or _exists(Path(model) / hf_config.FILE)):
        return None

    # `owner/name` is a Hugging Face repository, which needs no download if the catalog knows it.
    # A mistyped path must not be taken for one.
    if "/" in model:
        is_path = _exists(Path(model).parent) or model.count("/") > 1
        if is_path or not is_in_catalog:
            return None

    # `catalog_entry` calls the given look-up, and turns its error into an `InputError`.
    return cast("str", catalog_entry(_catalog_fields, model)["name"])


def _catalog_fields(name: object) -> dict[str, Any]:
    """Return the fields of the catalog's model of this name."""
    key = names.find(
        name,
        model_catalog(),
        code="architecture-unknown",
        what="model",
        otherwise="give the model's config.json",
    )
    return model_fields_of(key)


def cluster_fields(cluster: Cluster | str | Path) -> dict[str, Any]:
    """Return the field `cluster`, and any `measurements` in its file; raises `InputError`."""
    if isinstance(cluster, Cluster):
        return {"cluster": _as_fields(cluster)}
    if isinstance(cluster, str) and not is_document(cluster) and not _exists(cluster):
        return {"cluster": _cluster_by_name(cluster)}

    document = load_document(cluster)
    content = document.data if isinstance(document.data, Mapping) else {}
    if content.get("problem") == "heterogeneous_training" and "clusters" in content:
        return _fields_of_instance(cluster)

    document, _ = read_cluster_file(cluster, Cluster, document)
    return {"cluster": dict(document.data)}


def _cluster_by_name(text: str) -> str | dict[str, Any]:
    """Return the field `cluster` for `NAME`, `NAME:NODES` or `GPU:COUNT,...`."""
    # A name gives {"base": NAME}, perhaps with "nodes". A list of GPUs gives a whole description.
    fields = named_cluster(text)
    is_in_catalog = "base" in fields
    if not is_in_catalog:
        return fields

    name: str = catalog_entry(cluster_fields_of, fields["base"])["name"]
    return fields | {"base": name} if "nodes" in fields else name


def _fields_of_instance(file: str | Path) -> dict[str, Any]:
    """Return the cluster and the measurements of an instance file, whose `clusters` are pools."""
    data = load_instance(file).data()
    cluster = {"pools": data["clusters"]}
    if "links" in data:
        cluster["links"] = data["links"]

    fields = {"cluster": cluster}
    if "measurements" in data:
        fields["measurements"] = data["measurements"]
    return fields


def _as_fields(description: Transformer | Cluster) -> dict[str, Any]:
    return {"kind": description.kind, **description.model_dump(mode="json", exclude_unset=True)}


def _exists(path: str | Path) -> bool:
    return os.path.exists(path)  # noqa: PTH110  `Path.exists` raises for a name that is too long.
