"""Matches the headings of a table to the columns that a caller expects.

`aliases` maps the caller's name for each column to the other names that it may have, as in
`{"rate": ("speed", "bandwidth")}`. `needed` lists the columns that must be present. Headings are
compared after `fold`, which removes case, spaces and punctuation. A heading may end in a unit, as
in `Speed (Gb/s)`.
"""

import re
from collections.abc import Collection, Mapping

from planner.loading.data_files.decimal_signs import Row, TableError
from planner.loading.words import choices, fold, quote, shorten
from planner.models.base.quantities import Dimension

_HEADING_WITH_UNIT = re.compile(
    r"(.+?)[(\[] *(.+?) *[)\]]"  # Speed (Gb/s), size [MB]
    r"|(.+?)(?: in)?[ _-]([^ _-]+)"  # time_ms, time in ms
    r"|(.+[a-z])([A-Z]\S*)"  # sizeMB
)


def headings_with_units(
    header: Row, aliases: Mapping[str, Collection[str]], quantities: Mapping[str, Dimension]
) -> dict[str, dict[str, str]]:
    """Return the unit by quantity and heading, such as `{"size": {"Size [MB]": "MB"}}`."""
    units: dict[str, dict[str, str]] = {name: {} for name in quantities}
    for cell in header.cells:
        heading = cell[:200]  # This bounds the backtracking of the pattern.
        match = _HEADING_WITH_UNIT.fullmatch(heading)
        if match is None:
            continue
        stem, unit = filter(None, match.groups())  # The groups of the alternative that matched.
        for name, dimension in quantities.items():
            names_quantity = {fold(stem), fold(heading)} & _spellings(aliases, name)
            if names_quantity and dimension.meaning(unit) is not None:  # The unit fits it.
                units[name][heading] = unit
    return units


def _spellings(aliases: Mapping[str, Collection[str]], name: str) -> set[str]:
    """Return the folded name and aliases of a column."""
    return {fold(spelling) for spelling in (name, *aliases.get(name, ()))}


def names_all(
    cells: list[str], aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> bool:
    """Return whether a row names every column that is needed."""
    folded = {fold(cell) for cell in cells}
    return all(folded & _spellings(aliases, name) for name in needed)


def no_header(header: Row, needed: Collection[str], suggested: Collection[str]) -> TableError:
    """Return the error for a header that may be an entry, with `suggested` headings as the fix."""
    message = f"`{_shown(header)}` may be an entry, and no header above it names {choices(needed)}"
    fix = f"Begin the table with a header that calls these columns {choices(suggested)}."
    return TableError(message, fix, header.line)


def column_names(
    header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> tuple[str, ...]:
    """Return the headings, with the caller's name in place of each one that it knows."""
    positions = _match_columns(header, aliases, needed)
    if missing := [name for name in needed if name not in positions]:
        raise _missing_columns(missing, header, aliases, needed)

    names = list(header.cells)
    for name, position in positions.items():
        names[position] = name
    if "" in names or len(set(names)) < len(names):
        fix = "Give each column a unique name in the first line."
        raise TableError("two columns share a name, or one has none", fix, header.line)
    return tuple(names)


def _match_columns(
    header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> dict[str, int]:
    """Return the position of each of the caller's columns that the header has."""
    unmatched = {position: fold(heading) for position, heading in enumerate(header.cells)}
    positions: dict[str, int] = {}

    # Exact names are matched first, so that no alias takes the heading of another column.
    for use_aliases in (False, True):
        for name in dict.fromkeys((*aliases, *needed)):
            if name in positions:
                continue
            spellings = _spellings(aliases, name) if use_aliases else {fold(name)}
            matches = [position for position, heading in unmatched.items() if heading in spellings]
            if len(matches) > 1:
                both = " and ".join(quote(header.cells[position]) for position in matches[:2])
                message = f"the columns {both} both match `{name}`"
                raise TableError(message, "Keep one of them, or rename the other.", header.line)
            if matches:
                positions[name] = matches[0]
                del unmatched[matches[0]]
    return positions


def _missing_columns(
    missing: list[str], header: Row, aliases: Mapping[str, Collection[str]], needed: Collection[str]
) -> TableError:
    """Return the error for needed columns that the header lacks."""
    # A name such as `from_column` is an importer's option, by which users give their own heading.
    # The message shows the heading that was expected, which is its first alias.
    options = {name: next(iter(aliases[name])) for name in missing if name.endswith("_column")}
    shown = choices(options.get(name, name) for name in missing)
    message = f"no column is called {shown}; the header is `{_shown(header)}`"

    if options:
        fix = f"Give your heading as an option: {choices(f'{name}=HEADING' for name in options)}."
    else:
        wanted = " and ".join(_with_aliases(name, aliases.get(name, ())) for name in needed)
        fix = f"Write a header with the columns {wanted}."
    return TableError(message, fix, header.line)


def _with_aliases(name: str, aliases: Collection[str]) -> str:
    """Return a name of a column, and what else it may be called."""
    text = f"`{name}`"
    if others := [alias for alias in aliases if alias != name]:
        text += f" (or {choices(others)})"
    return text


def _shown(row: Row) -> str:
    return shorten(",".join(row.cells), 80)
