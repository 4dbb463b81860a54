"""The parts of the report on an imported fabric: a summary, and a list of findings."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from planner.formats.fabrics.inventory import Inventory
from planner.models.base.readable import counted

EXAMPLES = 2
"""Items of a finding that the terminal shows."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One kind of irregularity, and where it occurs."""

    title: str
    items: Sequence[str]
    count: int | None = None
    """The number of cases, if it is not one per item."""

    @property
    def heading(self) -> str:
        """The title with the number of cases."""
        return f"{self.title}: {self.count or len(self.items):,}"

    def brief(self) -> str:
        """Return one line for the terminal."""
        more = "; ..." if len(self.items) > EXAMPLES else ""
        return f"{self.heading} ({'; '.join(self.items[:EXAMPLES])}{more})"

    def full(self) -> list[str]:
        """Return the lines for the header of the file."""
        return [self.heading, *(f"  {item}" for item in self.items)]


def summary(fabric: Inventory) -> str:
    """Return the counts of devices and cables. An *end port* is a port of a server."""
    wiring = fabric.wiring
    switch_cables = len(wiring.cables) - len(wiring.hosts)  # Each host has one cable.
    text = (
        f"{counted(len(wiring.switches), 'switch', 'switches')}, "
        f"{counted(switch_cables, 'cable')} between them{_speeds(fabric, 'switch')}, "
        f"{counted(len(wiring.hosts), 'end port')}{_speeds(fabric, 'adapter')}, "
        f"{counted(len(fabric.named_servers()), 'named server')}."
    )

    aggregation_nodes = len(fabric.left_out.get("aggregation", ()))
    if aggregation_nodes:
        text += f" Not counted: {counted(aggregation_nodes, 'aggregation node')} inside switches."
    return text


def _speeds(fabric: Inventory, kind: str) -> str:
    """Return the speeds of the cables from this kind of device, as in ` (64 at 4xNDR)`."""
    counts = Counter(link.speed for link in fabric.links if link.near.kind == kind)
    if not counts:
        return ""
    listed = ", ".join(f"{count:,} at {speed}" for speed, count in counts.most_common())
    return f" ({listed})"
