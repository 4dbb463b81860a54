"""Where the fields of an instance come from, if the user did not write them in that place."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple


class RowFile(NamedTuple):
    """The CSV file from which the list at `path` was read, and the line of each entry."""

    path: tuple[str | int, ...]
    file: str
    lines: Sequence[int]
    columns: Mapping[str, str]
    """The heading of each field of an entry that the file has."""


@dataclass(frozen=True, kw_only=True)
class Derivation:
    """What the loader knows of derived fields, so that answers can name the user's own."""

    sources: Mapping[str, str] = field(default_factory=dict)
    """For each derived path, the field that users edit: `{"clusters[0]": "cluster.pools[1]"}`."""
    efficiencies: Mapping[str, float] = field(default_factory=dict)
    """For lists such as `topology.links`, their payload rates as a share of the written rates."""
    row_files: tuple[RowFile, ...] = ()
    synonyms: Mapping[tuple[str | int, ...], str] = field(default_factory=dict)
    """The user's key for a field of a list's entries: `capacity` for `(topology, links, rate)`."""
