"""Reads the fabrics of a cluster in every spelling that a `flow_splitting` topology may have."""

import functools
from typing import Annotated, Any, cast

from pydantic import BaseModel, create_model

from planner.catalog import get
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path
from planner.loading.documents.tree import at
from planner.loading.validation.spelling import respelled
from planner.models.descriptions.fabric import PLAIN_FABRIC, Fabric


def with_fabrics_respelled(document: Document, path: Path) -> Document:
    """Return the document with the fabrics of the cluster at `path` in the standard spelling."""
    fabrics = at(document.data, (*path, "fabrics"))
    plain = {*Fabric.model_fields, *PLAIN_FABRIC}
    if not isinstance(fabrics, dict) or all(
        not isinstance(fabric, dict) or fabric.keys() <= plain for fabric in fabrics.values()
    ):
        return document  # This spares importing that problem.
    return respelled(document, _holder(path))


@functools.cache
def _holder(path: Path) -> type[BaseModel]:
    """Return a record whose only content is topologies by name, at `fabrics` below `path`."""
    field = get("flow_splitting").model_room().Instance.model_fields["topology"]
    topologies = dict[str, Annotated[field.annotation, field]]  # type: ignore[name-defined]
    holder: Any = topologies
    for key in ("fabrics", *reversed(path)):
        fields: dict[str, Any] = {str(key): (holder, ...)}
        holder = create_model("Holder", **fields)
    return cast("type[BaseModel]", holder)
