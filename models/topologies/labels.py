"""Maps the names of nodes back to the Python objects that a user gave, such as NetworkX nodes.

An instance stores nodes by name. The user's objects are kept beside it, outside its digest.
"""

import re
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from planner.models.base.keyed import Keyed
from planner.models.base.record import node_name

NODE_OBJECTS = "_node_objects"
"""The attribute of an instance, or of a typed topology, that holds its `NodeObjects`."""


class NodeObjects(dict[str, Hashable]):
    """Node objects by name."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only built-in types, since a worker process cannot import a user's classes."""
        return NodeObjects, ({name: node for name, node in self.items() if _is_built_in(node)},)


def _is_built_in(node: object) -> bool:
    if type(node) is tuple:
        return all(map(_is_built_in, node))
    return type(node) in (str, int, float)


def node_labels(instance: object, names: Sequence[str]) -> list[Hashable]:
    """Return the user's object for each name; without one, a numeral stands for its integer."""
    objects = vars(instance).get(NODE_OBJECTS, {})

    labels = []
    for name in names:
        default = int(name) if re.fullmatch("0|-?[1-9][0-9]*", name) else name
        labels.append(objects.get(name, default))
    return labels


class EdgeMapping(Keyed):
    """Values by pair of names. A key may hold node objects, and may name its ends in reverse."""

    def __init__(self, values: Mapping[Any, Any]) -> None:
        super().__init__((tuple(map(node_name, edge)), value) for edge, value in values.items())

    def _key(self, edge: object) -> object:
        if not isinstance(edge, tuple):
            return edge
        names = tuple(map(node_name, edge))
        reverse = names[::-1]
        if super().__contains__(reverse) and not super().__contains__(names):
            return reverse
        return names

    def __getitem__(self, edge: object) -> Any:
        return super().__getitem__(self._key(edge))

    def __contains__(self, edge: object) -> bool:
        return super().__contains__(self._key(edge))

    def get(self, edge: object, default: Any = None) -> Any:
        """Return the value of an edge, or `default`."""
        return super().get(self._key(edge), default)


def rank_order(names: Sequence[str]) -> list[int]:
    """Return the position in `names` of each rank's node.

    Nodes that are named 0 to n - 1 have these ranks. Others are ranked in the order of `names`.
    """
    positions = range(len(names))
    if set(names) == set(map(str, positions)):
        return sorted(positions, key=lambda position: int(names[position]))
    return list(positions)
