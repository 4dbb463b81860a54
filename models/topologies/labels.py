"""The Python objects that a user gave as nodes, kept beside an instance and outside its digest."""

import re
from collections.abc import Hashable, Mapping, Sequence
from typing import Any

from planner.models.base.keyed import Keyed
from planner.models.base.record import node_name

NODE_OBJECTS = "_node_objects"
"""The attribute of an instance, or of a typed topology, that holds them."""


class NodeObjects(dict[str, Hashable]):
    """Node objects by name."""

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle only built-in types, since a worker process cannot import a user's classes."""
        return NodeObjects, ({name: node for name, node in self.items() if _is_built_in(node)},)


def _is_built_in(node: object) -> bool:
    return all(map(_is_built_in, node)) if type(node) is tuple else type(node) in (str, int, float)


def node_labels(instance: object, names: Sequence[str]) -> list[Hashable]:
    """Return the user's object for each name; without one, a numeral stands for its integer."""
    given = vars(instance).get(NODE_OBJECTS, {})
    return [
        given.get(name, int(name) if re.fullmatch("0|-?[1-9][0-9]*", name) else name)
        for name in names
    ]


class EdgeMapping(Keyed):
    """Values by pair of names. A key may be node objects, or reversed if that is no other entry."""

    def __init__(self, values: Mapping[Any, Any]) -> None:
        super().__init__((tuple(map(node_name, edge)), value) for edge, value in values.items())

    def _key(self, edge: object) -> object:
        if not isinstance(edge, tuple):
            return edge
        names = tuple(map(node_name, edge))
        has = super().__contains__
        return names[::-1] if has(names[::-1]) and not has(names) else names

    def __getitem__(self, edge: object) -> Any:
        return super().__getitem__(self._key(edge))

    def __contains__(self, edge: object) -> bool:
        return super().__contains__(self._key(edge))

    def get(self, edge: object, default: Any = None) -> Any:
        """Return the value of an edge, or `default`."""
        return super().get(self._key(edge), default)


def rank_order(names: Sequence[str]) -> list[int]:
    """Return the position of the node of each rank: nodes 0 to n - 1 are these ranks."""
    is_numbered = set(names) == set(map(str, range(len(names))))
    return sorted(range(len(names)), key=lambda node: int(names[node]) if is_numbered else node)
