"""Resolves the selectors in the path of an override to list positions and keys.

    resources[crew].capacity    the entries whose name is `crew`
    links[a,b].rate             the links from `a` to `b`
    activities[*].duration      all entries

A path is a tuple of *steps*. A step is a list position, a key, or a `Selector`, the subclass of
`str` for a name in brackets. A plain key also selects by name, as in `resources.crew`.
`inside(data, step)` and `at(data, path)` return the value there, or `None` if there is none.
"""

import contextlib
from collections.abc import Iterable, Iterator
from typing import Any

from planner.loading.data_files.edge_columns import key_for_end
from planner.loading.documents.paths import Path, Selector, format_path
from planner.loading.documents.tree import at, inside
from planner.loading.words import quote, show, suggest
from planner.models.base.errors import PicklableError

_NAME_KEYS = ("name", "node", "layer")
"""Keys that name an entry of a list; the first one that the entry has counts."""
_MAX_DIGITS = 200
"""Longer names are not read as integers, because `int` refuses very long texts."""


class NoEntryError(PicklableError):
    """A step of a path selects nothing."""

    def __init__(self, message: str, fix: str) -> None:
        super().__init__(message)
        self.message = message
        self.fix = fix


def selected_paths(data: Any, path: Path, walked: Path = ()) -> Iterator[Path]:
    """Yield the paths that `path` stands for, with positions in place of names and `[*]`.

    A name selects every entry that has it. `walked` is the path from the root to `data`.
    Raises `NoEntryError`.
    """
    if not path:
        yield walked
        return
    for step in _steps(data, path[0], walked):
        yield from selected_paths(inside(data, step), path[1:], (*walked, step))


def unique_name(entries: list[Any], position: int) -> str | None:
    """Return the name, or else the ends as `a,b`, that selects this entry and no other."""
    names = _names(inside(entries, position))
    return next((name for name in names if _positions_of(entries, name) == [position]), None)


def parent_paths(data: Any, paths: Iterable[Path]) -> Iterator[Path]:
    """Yield the paths of the values that contain those that `paths` select, outermost first.

    For `links[*].rate`, these are `links`, and then `links[0]`, `links[1]` and so on.
    """
    for path in paths:
        with contextlib.suppress(NoEntryError):  # Applying the change reports it.
            parents: list[Path] = [()]
            for step in path[:-1]:
                children: list[Path] = []
                for parent in parents:
                    selected = _steps(at(data, parent), step, parent)
                    children += [(*parent, child) for child in selected]
                yield from children
                parents = children


def _steps(data: Any, step: str | int, walked: Path) -> list[str | int]:
    """Return the positions or keys that one step selects in `data`, the value at `walked`."""
    where = format_path(walked) or "the instance"
    if isinstance(step, int):
        return [step]

    if isinstance(step, Selector) and step == "*":
        if not data or not isinstance(data, list | dict):
            message = f"`{where}` is {show(data)}, so `[*]` selects nothing"
            raise NoEntryError(message, f"Set `{where}` as a whole.")
        return list(data) if isinstance(data, dict) else list(range(len(data)))

    entries = data if isinstance(data, list) else []
    if positions := _positions_of(entries, step):
        return positions
    has_named_entries = any(map(_names, entries))
    if has_named_entries:
        raise _unknown_name(entries, step, where)
    if isinstance(step, Selector) and isinstance(data, list):
        fix = "Select an entry by its position, as in `[0]`, or all of them with `[*]`."
        raise NoEntryError(f"`{where}` has no named entries", fix)

    # There are no named entries to select from, so the step is an ordinary key.
    return [str(step)]


def _unknown_name(entries: list[Any], name: str, where: str) -> NoEntryError:
    """Return the error for a name that none of the entries of the list `where` has."""
    main_names = dict.fromkeys(names[0] for names in map(_names, entries) if names)
    fix = suggest(name, main_names, "entries")
    is_field_of_entries = any(isinstance(entry, dict) and name in entry for entry in entries)
    if is_field_of_entries:
        fix = f"Select an entry first, as in `{where}[0].{name}`, or all with `[*]`."
    elif name.isdecimal():
        fix += f" For a position, write `{where}[{name}]`."
    return NoEntryError(f"`{where}` has no entry {quote(name)}", fix)


def _positions_of(entries: list[Any], name: str) -> list[str | int]:
    """Return the positions of the entries with a name."""
    # Every override scans the list, so a cheap test rules out most entries first: a match has the
    # name among its values, or the `a` of a name `a,b`, either as text or as an integer.
    first_end = name.partition(",")[0]
    is_integer = first_end.removeprefix("-").isdecimal() and len(first_end) < _MAX_DIGITS
    parsed_end = int(first_end) if is_integer else first_end

    positions: list[str | int] = []
    for position, entry in enumerate(entries):
        if not isinstance(entry, dict):
            continue
        values = entry.values()
        may_match = first_end in values or name in values or parsed_end in values
        if may_match and name in _names(entry):
            positions.append(position)
    return positions


def _names(entry: Any) -> list[str]:
    """Return the names that select an entry: its own, and its two ends as `a,b`."""
    if not isinstance(entry, dict):
        return []
    own_name = next((entry[key] for key in _NAME_KEYS if entry.get(key) is not None), None)
    names = [] if own_name is None else [str(own_name)]

    from_key = key_for_end("from", entry)
    to_key = key_for_end("to", entry)
    if from_key is not None and to_key is not None:
        names.append(f"{entry[from_key]},{entry[to_key]}")
        if from_key == "a":  # `a` and `b` are the ends of an undirected link.
            names.append(f"{entry[to_key]},{entry[from_key]}")
    return names
