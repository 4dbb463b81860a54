"""Converts pandas, networkx and planner objects to the plain data that a file can hold too.

Neither library is imported here: a user who passes one of its objects has imported it already.

A *record* is a pydantic model, such as an instance. It refers to nodes by name, whereas a graph's
nodes may be any hashable objects. `keep_nodes` remembers these, so that results can be returned in
terms of the user's own objects.
"""

import datetime
import math
import sys
from collections.abc import Hashable, Iterable, Iterator, KeysView, Mapping, ValuesView
from pathlib import PurePath
from typing import Any

import numpy as np
from pydantic import BaseModel

from planner.models.base.record import node_name
from planner.models.topologies.labels import NODE_OBJECTS, NodeObjects

IS_NORMALISED = "_is_normalised"
"""Attribute of a record that was built with bare numbers for its sizes and rates."""
_PLAIN = (int, str, list, tuple, range, PurePath, np.ndarray, np.generic, type(None))
"""The types, besides floats and mappings, that a cell may have without being turned into text."""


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
            return _series(value)
        if isinstance(value, pandas.Index | pandas.api.extensions.ExtensionArray):
            return value.tolist()
    if networkx := sys.modules.get("networkx"):
        if isinstance(value, networkx.Graph):
            return _node_link(value)
        if type(value).__module__ == "networkx.classes.reportviews":
            return _view(value)
    return list(value) if isinstance(value, KeysView | ValuesView) else value


def as_list(array: Any) -> Any:
    """Return a numpy array or scalar as Python values; a `timedelta64` keeps its unit."""
    if array.dtype.kind == "m":  # numpy's code for `timedelta64`.
        seconds = np.asarray(array / np.timedelta64(1, "s"))
        array = np.char.add(seconds.astype(str), " s")
    return array.tolist()


def keep_nodes(record: BaseModel, *sources: Any) -> None:
    """Attach to a record the node objects of its source data; a later source wins a shared name."""
    nodes = (node for source in sources for node in _nodes_in_section(source))
    nodes_by_name = {node_name(node): node for node in nodes}
    if nodes_by_name:
        vars(record)[NODE_OBJECTS] = NodeObjects(nodes_by_name)


def _nodes_in_section(section: Any) -> Iterator[Hashable]:
    """Yield the nodes that a valid document, or its `topology`, names."""
    if _is_frame(section) and not isinstance(section, BaseModel):
        yield from section  # The columns of an adjacency matrix are its nodes.
    elif _is_composite(section):
        yield from _nodes_in_composite(section)


def _nodes_in_composite(value: Any) -> Iterator[Hashable]:
    """Yield the nodes of a record, a graph or a dictionary."""
    if isinstance(value, BaseModel):
        yield from vars(value).get(NODE_OBJECTS, {}).values()  # `keep_nodes` has stored them.
    elif _is_graph(value):
        yield from value
    else:
        yield from _nodes_in_fields(value)


def _nodes_in_fields(fields: dict[Any, Any]) -> Iterator[Hashable]:
    """Yield the nodes under those keys of a dictionary that can name any."""
    for key, value in fields.items():
        # The user may also override fields by dotted paths, such as `topology.links`.
        field = str(key).removeprefix("topology.")
        if field == "topology":
            yield from _nodes_in_section(value)
        elif field == "nodes":
            yield from _nodes_in_list(value, holds_links=False)
        elif field in ("edges", "links", "arcs"):
            yield from _nodes_in_list(value, holds_links=True)
        elif field in ("a", "b"):  # The ends of a link.
            yield from _nodes_in_item(value)


def _nodes_in_list(entries: Any, *, holds_links: bool) -> Iterator[Hashable]:
    """Yield the nodes of a list of nodes or of links, for which a graph may stand."""
    if _is_composite(entries):
        yield from _nodes_in_composite(entries)
        return
    if not isinstance(entries, Iterable) or _is_frame(entries):
        return

    for entry in entries:
        # A tuple is a link `(a, b, ...)` among links, but a single node among nodes.
        is_link_tuple = holds_links and isinstance(entry, list | tuple)
        items = entry[:2] if is_link_tuple else [entry]
        for item in items:
            yield from _nodes_in_item(item)


def _nodes_in_item(item: Any) -> Iterator[Hashable]:
    """Yield a node itself, or the nodes inside an item such as the link `{"a": 0, "b": 1}`."""
    if _is_composite(item):
        yield from _nodes_in_composite(item)
    elif isinstance(item, Hashable):
        yield item


def _is_composite(value: object) -> bool:
    """Return whether a value is a record, a graph or a dictionary."""
    return isinstance(value, BaseModel) or _is_graph(value) or isinstance(value, dict)


def _is_graph(value: object) -> bool:
    return hasattr(value, "adj")


def _is_frame(value: object) -> bool:
    return hasattr(value, "columns")


def mark_normalised(value: object) -> None:
    """Mark a record and all records inside it as holding sizes and rates without units."""
    parts: Iterable[object] = ()
    if isinstance(value, BaseModel):
        vars(value)[IS_NORMALISED] = True
        # Only the given fields are marked, since defaults are shared with other instances.
        parts = [getattr(value, name) for name in value.model_fields_set]
    elif isinstance(value, dict):
        parts = value.values()
    elif isinstance(value, tuple):
        parts = value

    for part in parts:
        if type(part) not in (str, int, float):
            mark_normalised(part)


def _record(record: BaseModel) -> dict[str, Any]:
    """Return the fields of a record that were given, quantities with their units."""
    # In normalised units, sizes and rates are bare numbers, and must be written as such.
    is_bare = IS_NORMALISED in vars(record) or getattr(record, "units", None) == "normalised"
    context = {"normalised": is_bare}
    return record.model_dump(mode="json", by_alias=True, exclude_unset=True, context=context)


def _series(series: Any) -> Any:
    """Return a pandas Series as a mapping if its labels are distinct texts, or else as a list."""
    if series.index.inferred_type == "string" and series.index.is_unique:
        return series.dropna().to_dict()

    # Integers or floats whose labels are a permutation of 0, 1, ... are sorted by label.
    is_numbered = series.dtype.kind in "iuf" and set(series.index) == set(range(len(series)))
    return (series.sort_index() if is_numbered else series).tolist()


def _frame(frame: Any) -> dict[str, Any]:
    """Return a DataFrame in the "split" layout, with `None` for missing cells."""
    cells = frame.astype(object).where(frame.notna(), None)
    return {
        "index": list(map(_cell, frame.index.tolist())),
        "index_names": list(frame.index.names),
        "columns": frame.columns.tolist(),
        "data": [list(map(_cell, row)) for row in cells.to_numpy().tolist()],
    }


def _cell(value: Any) -> Any:
    """Return a cell or an attribute as plain data, or as text if no field could hold it.

    As text, a date, a geometry or an infinity causes no error unless its column is used.
    """
    if type(value) in (str, int):
        return value
    if isinstance(value, float | np.floating):
        return value if math.isfinite(value) else str(value)
    data = as_data(value)
    if isinstance(data, Mapping):
        is_plain = all(isinstance(key, str | int | np.integer) for key in data)
        return data if is_plain else str(value)
    return data if isinstance(data, _PLAIN) else str(value)


def _node_link(graph: Any) -> dict[str, Any]:
    return {
        "directed": graph.is_directed(),
        "graph": _present_attributes(graph.graph),
        "nodes": [
            {**_present_attributes(attributes), "id": node_name(node)}
            for node, attributes in graph.nodes(data=True)
        ],
        "edges": [_edge(*edge) for edge in graph.edges(data=True)],
    }


def _edge(source: object, target: object, attributes: Mapping[Any, Any]) -> dict[str, Any]:
    return {
        **_present_attributes(attributes),
        "source": node_name(source),
        "target": node_name(target),
    }


def _view(view: Any) -> Any:
    """Return `G.nodes` as names, and `G.edges` as a graph without nodes, which keeps direction."""
    # The class name describes the view, as in `NodeView`, `EdgeView` and `OutEdgeDataView`.
    class_name = type(view).__name__
    items = list(view)
    if class_name == "NodeView":
        return list(map(node_name, items))
    if "Edge" not in class_name:
        return items

    edges = []
    for source, target, *extras in items:
        # An edge is (source, target), then any key of a multigraph, then the data of a data view.
        attributes = extras[-1] if extras and "Data" in class_name else {}
        if not isinstance(attributes, dict):
            # With `data="weight"` an edge ends in a value without its name; validation refuses it.
            return items
        edges.append(_edge(source, target, attributes))

    # Only directed graphs have the views `Out...` and `In...`.
    return {"directed": class_name.startswith(("Out", "In")), "nodes": [], "edges": edges}


def _present_attributes(attributes: Mapping[Any, Any]) -> dict[str, Any]:
    """Return the attributes without those that pandas marks as missing."""
    return {str(key): _cell(value) for key, value in attributes.items() if not _is_missing(value)}


def _is_missing(value: object) -> bool:
    if isinstance(value, float | np.floating):
        return math.isnan(value)
    pandas = sys.modules.get("pandas")
    return pandas is not None and (value is pandas.NA or value is pandas.NaT)
