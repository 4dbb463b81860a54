"""Overrides of links that affect other fields: implied nodes, and quantum capabilities."""

from typing import Any

from pydantic import BaseModel

from planner.loading.changes.entries import NoEntryError
from planner.loading.documents.document import Document
from planner.loading.documents.paths import Path, format_path
from planner.loading.documents.tree import at, inside, put_all, remove
from planner.loading.validation.spelling import respelled
from planner.loading.words import LINKS

_NODES = ("topology", "nodes")


def with_nodes_of_links(before: Document, after: Document, model: type[BaseModel]) -> Document:
    """Remove `topology.nodes` if overrides link new nodes, so that validation derives it again.

    `before` and `after` are the document without and with the overrides. An override that only
    removes links keeps all nodes, so that a node that it cuts off is noticed.
    """
    # These are the overridden paths `topology.FIELD` and `topology.FIELD[i]`.
    overridden_fields = {
        path[1] for path in after.touched if path[0] == "topology" and len(path) in (2, 3)
    }
    overrides_links = not overridden_fields.isdisjoint((*LINKS, "arcs"))
    nodes = at(after.data, _NODES)
    if not overrides_links or "nodes" in overridden_fields or not isinstance(nodes, list):
        return after

    from planner.loading.validation.graph_nodes import implied_nodes

    new_topology = inside(respelled(after, model).data, "topology") or {}
    old_topology = inside(before.data, "topology") or {}
    old_ends = set(implied_nodes(old_topology))
    new_ends = set(implied_nodes(new_topology))

    # The list can be dropped only if it says no more than the old links did.
    was_implied = set(map(_bare_name, nodes)) == old_ends
    if not was_implied or new_ends <= old_ends:
        return after
    note = f"The nodes are now the {len(new_ends)} ends of the links."
    return after.changed(remove(after.data, _NODES), notes=(note,))


def _bare_name(node: Any) -> str:
    """Return the name of a node. One with further fields is shown whole, so it matches no name."""
    if isinstance(node, dict) and node.keys() == {"name"}:
        return str(node["name"])
    return str(node)


def into_capabilities(data: Any, paths: list[Path]) -> tuple[Any, list[Path]]:
    """Redirect paths such as `links[0].rate` to `links[0].capabilities[0].rate`.

    A *capability* is an operating point of a quantum link, such as a fidelity with its rate. A link
    without any gets a copy of the hardware's. Returns the data with these copies, and the new
    paths. Raises `NoEntryError` if a link has several capabilities.
    """
    hardware_capabilities = at(data, ("hardware", "capabilities")) or []
    list_paths = [(*path[:-1], "capabilities") for path in paths]
    empty_lists = [
        path for path in list_paths if isinstance(at(data, path[:-1]), dict) and not at(data, path)
    ]
    data = put_all(data, empty_lists, hardware_capabilities)

    for path in list_paths:
        capabilities = at(data, path)
        if isinstance(capabilities, list) and len(capabilities) > 1:
            fix = f"Set them all, as in `{format_path(path)}=[{{fidelity: 0.9, rate: 50 Hz}}]`."
            raise NoEntryError(f"the link has {len(capabilities)} capabilities, not one", fix)

    field = paths[0][-1]  # All paths come from one override, so they end in the same field.
    return data, [(*path, 0, field) for path in list_paths]
