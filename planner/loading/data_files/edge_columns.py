"""The columns that name the two *ends* of an edge or a flow, such as `from` and `to`.

Names are compared after `fold`, which removes case, spaces and punctuation.
"""

from collections.abc import Collection, Iterable, Sequence

from planner.loading.data_files.cells import NUMBER_START
from planner.loading.words import fold

FIRST_END = ("from", "source", "src", "a", "sender", "node1", "u")
"""What programs call the column with the first end of an edge or a flow."""
SECOND_END = ("to", "target", "dst", "b", "dest", "destination", "receiver", "node2", "v")
"""What programs call the column with its second end."""


def key_for_end(name: str, options: Iterable[str]) -> str | None:
    """Return the only option that names the same end of an edge or a flow, or `None`."""
    for ends in (FIRST_END, SECOND_END):
        if fold(name) in ends:
            found = [option for option in options if fold(option) in ends]
            return found[0] if len(found) == 1 else None
    return None


def may_be_entry(
    names: Sequence[str], ends: Collection[int], columns: Sequence[Sequence[str]]
) -> bool:
    """Return whether a header may be an entry: an edge between `A` and `B` looks like `a,b`.

    `names` are the cells of the supposed header, and `columns` the cells below each. `ends` are the
    positions of the columns that name nodes.
    """
    # A word above a number shows a header.
    has_numeric_heading = False
    for position, name in enumerate(names):
        if position in ends:
            continue
        if NUMBER_START.match(name):
            has_numeric_heading = True
        elif columns[position] and NUMBER_START.match(columns[position][0]):
            return False

    # A number beside typical node names shows an entry: `A,B,95` and `node1,node2,95` are edges,
    # but `from,to,95th` is a header.
    has_node_names = all(len(names[end]) == 1 or names[end][-1].isdigit() for end in ends)
    if has_node_names and has_numeric_heading:
        return True

    # Otherwise the row is suspect if one of its names occurs again as a node.
    return any(names[end] in columns[other_end] for end in ends for other_end in ends)
