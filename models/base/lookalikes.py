"""Detects names that differ only in case or punctuation, and were probably meant to be one."""

import re
import unicodedata
from collections.abc import Iterable, Iterator

from planner.models.base.evaluation import PlanWarning

_INVISIBLE = re.compile(r"[\u00ad\u200b-\u200f\u2060\ufeff]")
_JOINER = re.compile(r"[\s_\u2010-\u2015-]+|\.(?!\d)")
_NEEDLESS_JOINER = re.compile(r"(?<!\d)_|_(?!\d)")
"""Between two digits a joiner matters: `1_10` is not `11_0`."""
_SHOWN = 5


def lookalike_notes(names: Iterable[str], kind: str) -> list[str]:
    """Return a note if some names differ only in case or punctuation; `kind` is a plural noun.

    They stay distinct, because `w` and `W` can be two parameters.
    """
    first_spelling: dict[str, str] = {}
    pairs = []
    for name in dict.fromkeys(names):
        first = first_spelling.setdefault(_normal_form(name), name)
        if first != name:
            pairs.append(f"`{first}` and `{name}`")
    if not pairs:
        return []

    more = f" ({len(pairs) - _SHOWN} more pairs)" if pairs[_SHOWN:] else ""
    listed = ", ".join(pairs[:_SHOWN]) + more
    return [f"{listed} are read as different {kind}. If they are the same, spell them alike."]


def lookalike_warnings(nodes: Iterable[str]) -> Iterator[PlanWarning]:
    """Yield a warning if the names of some nodes differ only in case or punctuation."""
    for note in lookalike_notes(nodes, "nodes"):
        yield PlanWarning(code="names-alike", field="topology", message=note)


def _normal_form(name: str) -> str:
    """Return a name in lower case, without invisible characters and joiners such as `-` or `_`."""
    folded = _INVISIBLE.sub("", unicodedata.normalize("NFKC", name)).casefold()
    with_underscores = _JOINER.sub("_", folded)
    return _NEEDLESS_JOINER.sub("", with_underscores)
