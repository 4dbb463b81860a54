"""Tells a table of steady rates from one of message sizes, by its headings and units."""

from planner.models.base.quantities import RATE, SIZE, dimension_of, unit_in
from planner.models.base.sidecar import SidecarContent


def rate_column(content: SidecarContent, unit: str | None) -> str | None:
    """Return the column or `matrix` of a traffic table if it holds rates; `None` for sizes.

    `unit` is the one beside the file. `Gbit` is a size, except in a column called `rate`.
    """
    # Look for the column of amounts: by a size, else by the name `rate`, else by a rate's unit.
    headings = list(content.arrays)
    named_rates = [name for name in headings if name.lower().startswith("rate")]
    sizes = [name for name in headings if name not in named_rates and _names_size(name)]
    candidates = sizes or named_rates or [name for name in headings if unit_in(name, RATE)]
    if len(candidates) != 1:
        return None
    [heading] = candidates
    if heading in named_rates:
        return heading

    # In a column of text, the first cell with a unit decides.
    cells = content.arrays[heading]
    if cells.dtype.kind == "U":
        with_unit = next((str(cell) for cell in cells.flat if cell[-1:].isalpha()), None)
        if with_unit is not None:
            return heading if dimension_of(with_unit) is RATE else None

    unit = unit or unit_in(content.title(heading), RATE)
    is_rate = unit and RATE.meaning(unit) is not None and SIZE.meaning(unit) is None
    return heading if is_rate else None


def _names_size(heading: str) -> bool:
    return heading.lower().startswith(("size", "matrix")) or unit_in(heading, SIZE) is not None
