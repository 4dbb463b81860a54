"""The warning about one-way edges, for problems whose links work in both directions."""

from collections.abc import Iterable, Sequence

from planner.formats.accounting import note
from planner.loading.words import choices, printable, shorten
from planner.models.base.readable import counted

AS_TWO_WAY = "read as two-way. Remove those that cannot carry messages in both directions"


def note_one_way(
    labels: Sequence[object], arcs: Iterable[tuple[int, int]], outcome: str = AS_TWO_WAY
) -> None:
    """Warn of the arcs (pairs of node numbers) that have no reverse, and say what they become."""
    distinct = dict.fromkeys(arcs)
    one_way = [(a, b) for a, b in distinct if (b, a) not in distinct]
    if not one_way:
        return

    names = (f"{shorten(str(labels[a]))} -> {shorten(str(labels[b]))}" for a, b in one_way)
    finding = f"The file has {counted(len(one_way), 'one-way edge')} ({choices(names, most=3)})"
    note(printable(f"{finding}. Such edges are {outcome}."))
