"""Dicts by the user's names, whose `KeyError` shows the keys that were probably meant."""

import difflib
from typing import Any


class Keyed(dict[Any, Any]):
    """A dict that names the nearest keys when one is missing."""

    def __missing__(self, key: object) -> Any:
        nearest = difflib.get_close_matches(repr(key), list(map(repr, self)), cutoff=0)
        raise KeyError(f"there is no {key!r}; the nearest keys are {', '.join(nearest) or 'none'}")


def keyed(members: Any) -> Any:
    """Return nested dicts as `Keyed`, and anything else unchanged."""
    if type(members) is not dict:
        return members
    return Keyed({key: keyed(member) for key, member in members.items()})
