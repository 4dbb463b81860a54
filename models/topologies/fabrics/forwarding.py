"""The forwarding tables of a fabric with static routing."""

from planner.models.base.record import Name, Record, Text
from planner.models.base.sidecar import Sidecar


class TableFile(Sidecar):
    """An integer matrix in an `.npz` file next to the instance."""

    array: Text
    """Name of the array in the file."""


class Forwarding(Record):
    """Destination-based routing, as in InfiniBand: where each switch sends each target's traffic.

    `planner import ... --option tables=FILE` writes it.
    """

    switches: tuple[Name, ...]
    """The switches, one per row of the matrices."""
    targets: tuple[Name, ...]
    """The hosts, one per column of the matrices."""
    next_hop: tuple[tuple[int, ...], ...] | TableFile
    """Position in `switches` of the next switch: the switch itself where the target is cabled to
    it, and -1 where it has no entry."""
    lane: tuple[tuple[int, ...], ...] | TableFile | None = None
    """Which of the parallel links to the next switch, from 0 and on graphs in the order of
    `links`; the first if not given."""
