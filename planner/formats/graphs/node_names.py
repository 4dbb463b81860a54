"""Names of imported nodes: unique, and without blanks, commas or semicolons."""

import re
from collections.abc import Iterable, Sequence

MAX_LABEL_LENGTH = 180
"""A longer label is truncated."""


def usable_names(given: Sequence[object], prefix: str = "node") -> list[str]:
    """Return one name per entry, as close to the given one as can be.

    Blanks, commas and semicolons become `_`; a name that is missing or empty becomes `prefix` and
    its position; a repeated name gets a number.
    """
    taken: set[str] = set()
    names = []
    for position, label in enumerate(given):
        text = "" if label is None else str(label)
        base = re.sub(r"[\s,;]+", "_", text.strip())[:MAX_LABEL_LENGTH] or f"{prefix}{position}"

        name = base
        number = 1
        while name in taken:
            number += 1
            name = f"{base}_{number}"
        taken.add(name)
        names.append(name)
    return names


def changed(
    given: Sequence[object], names: Sequence[str], ends: Iterable[tuple[int, int]]
) -> tuple[str, ...]:
    """Return notes on the renamed nodes, and on the self-loops among the links' `ends`."""
    notes = []
    renamed = [
        f"{label} ({name})" for label, name in zip(given, names, strict=True) if str(label) != name
    ]
    if renamed:
        notes.append(f"Renamed nodes: {', '.join(renamed)}.")
    if loops := sum(a == b for a, b in ends):
        notes.append(f"Links from a node to itself (self-loops) are left out: {loops}.")
    return tuple(notes)
