"""Converts pandas, networkx and planner objects to the plain data that a file can hold too.

Neither library is imported here: a user who passes one of its objects has imported it already.
"""

import datetime
import math
import sys
from collections.abc import KeysView, Mapping, ValuesView
from typing import Any

from pydantic import BaseModel

IS_NORMALISED = "_is_normalised"
"""Attribute of a record that was built with bare numbers for its sizes and rates."""


def as_data(value: Any) -> Any:
    """Return an object as lists and mappings, one level deep; any other value unchanged.

    A DataFrame becomes pandas' "split" layout and a graph networkx's node-link layout. What they
    mean depends on the field, so `validation.tables` and `validation.graphs` take them further.
    """
    if isinstance(value, BaseModel):
        return _record(value)
    if isinstance(value, datetime.timedelta):
        return f"{value.total_seconds()!r} s"
    if pandas := sys.modules.get("pandas"):
        if isinstance(value, pandas.DataFrame):
            return _frame(value)
        if isinstance(value, pandas.Series):
            has_names = value.index.inferred_type == "string"
            return value.dropna().to_dict() if has_names else value.tolist()
        if isinstance(value, pandas.Index):
            return value.tolist()
    if networkx := sys.modules.get("networkx"):
        if isinstance(value, networkx.Graph):
            return _node_link(value)
        if type(value).__module__ == "networkx.classes.reportviews":  # G.nodes, G.edges(data=True)
            return list(value)
    return list(value) if isinstance(value, KeysView | ValuesView) else value


def _record(record: BaseModel) -> dict[str, Any]:
    """Return the fields of a record that were given, quantities with their units."""
    is_bare = vars(record).get(IS_NORMALISED) or getattr(record, "units", None) == "normalised"
    context = {"normalised": bool(is_bare)}
    return record.model_dump(mode="json", by_alias=True, exclude_unset=True, context=context)


def _frame(frame: Any) -> dict[str, Any]:
    cells = frame.astype(object).where(frame.notna(), None)
    return {
        "index": frame.index.tolist(),
        "index_names": list(frame.index.names),
        "columns": frame.columns.tolist(),
        "data": cells.to_numpy().tolist(),
    }


def _node_link(graph: Any) -> dict[str, Any]:
    return {
        "directed": graph.is_directed(),
        "graph": _known(graph.graph),
        "nodes": [{**_known(own), "id": _name(node)} for node, own in graph.nodes(data=True)],
        "edges": [
            {**_known(own), "source": _name(source), "target": _name(target)}
            for source, target, own in graph.edges(data=True)
        ],
    }


def _name(node: object) -> str:
    """Return the name of a node; the node `(1, 2)` of a grid is `1_2`."""
    return "_".join(map(_name, node)) if isinstance(node, tuple) else str(node)


def _known(attributes: Mapping[Any, Any]) -> dict[str, Any]:
    """Return the attributes without those that are NaN, pandas' mark of a missing value."""
    return {
        str(key): value
        for key, value in attributes.items()
        if not (isinstance(value, float) and math.isnan(value))
    }
