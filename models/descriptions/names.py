"""The one rule by which a name is matched with the entries of a catalog."""

import difflib
import re
from collections.abc import Mapping
from typing import Any

from planner.models.base.faults import fault

Catalog = Mapping[str, Mapping[str, Any]]
"""Entries by name. An entry may list other names under `aliases`."""

_LISTED = 12
"""A catalog of up to this many names is shown whole in a message."""


def normalised(name: object) -> str:
    """Return a name without case, punctuation and the owner of a repository id."""
    return re.sub(r"[^a-z0-9]", "", str(name).rpartition("/")[2].lower())


def matches(name: object, catalog: Catalog) -> list[str]:
    """Return the entries that a name may stand for: one if it is clear, none if it is unknown."""
    wanted = normalised(name)
    return [
        key
        for key, entry in catalog.items()
        if wanted in map(normalised, (key, *entry.get("aliases", ())))
    ]


def find(name: object, catalog: Catalog, *, code: str, what: str, otherwise: str) -> str:
    """Return the key of the entry that a name stands for.

    Parameters
    ----------
    name
        As the user wrote it.
    catalog
        The entries to choose from.
    code
        Error code for a name that is unknown or stands for several entries.
    what
        The kind of entry, for the message: `GPU`.
    otherwise
        What to do without a name, for the message: `give the figures`.
    """
    found = matches(name, catalog)
    if len(found) == 1:
        return found[0]
    shown = str(name)[:80]
    if found:
        message = f"`{shown}` stands for more than one {what}"
        raise fault(code, message, f"Write one of {', '.join(found)}.")
    keys = {normalised(key): key for key in catalog}
    near = difflib.get_close_matches(normalised(shown), keys, n=4, cutoff=0.0)
    offered = list(catalog) if len(catalog) <= _LISTED else [keys[each] for each in near]
    fix = f"Write a name such as {', '.join(offered)}, or {otherwise}."
    raise fault(code, f"no {what} is called `{shown}`", fix)
