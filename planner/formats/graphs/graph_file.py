"""A graph with attributes as text, as GML and GraphML files hold it."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

Row = Mapping[str, tuple[str, ...]]
"""Values of each attribute; GML may repeat one."""


@dataclass(frozen=True, slots=True)
class GraphFile:
    """Nodes and edges in the order of the file."""

    name: str
    origin: str
    labels: Sequence[object]
    nodes: list[Row]
    edges: list[tuple[int, int, Row]]
    """Numbers of the two nodes, and attributes."""
    is_directed: bool = False


def first_values(row: Row) -> dict[str, str]:
    """Return the first value of each attribute."""
    return {key: values[0] for key, values in row.items() if values}
