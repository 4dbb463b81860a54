"""From a graph with capacities and demands to an instance of flow splitting."""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from planner.formats.graphs.node_names import changed, usable_names
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData

OPTIONS = {
    "capacity": (
        "capacity of every arc, in the unit of the demands (default: from the file, else 1)"
    ),
    "uniform": "demand between every ordered pair of nodes, replacing the demands in the file",
}
"""Options of every format that reads a graph with demands."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DemandNetwork:
    """Nodes by number; amounts and rates are bare numbers in one unit."""

    name: str
    origin: str
    labels: Sequence[object]
    edges: Sequence[tuple[int, int, float | None]]
    """The two ends and the capacity, `None` where it is not known."""
    demands: Sequence[tuple[int, int, float]]
    is_directed: bool = False
    """Whether an edge leads one way only."""
    notes: Sequence[str] = ()
    """Sentences for the reader of the instance."""


def other_file(source: Path, name: str) -> Path:
    """Return a second file that an option names: from here, or else from beside the source."""
    return Path(name) if Path(name).is_file() else source.parent / name


def demand_instance(
    network: DemandNetwork, options: Options, *, capacity: float | None = None
) -> InstanceData:
    """Return the instance data of a network; `capacity`, if given, is the rate of every edge.

    Loops and edges of capacity 0 carry nothing and are left out.
    """
    uniform = options.positive("uniform", 1.0) if "uniform" in options else None
    names = usable_names(network.labels)
    ends = [(a, b) for a, b, _ in network.edges]
    notes = [*changed(network.labels, names, ends), *network.notes]
    rates = [rate for _, _, rate in network.edges]
    if capacity is not None or not any(rates):
        rates = [None] * len(rates)
    if zeros := rates.count(0):
        notes.append(f"{zeros} edges have capacity 0 and are left out.")
    if any(rates) and (unknown := rates.count(None)):
        notes.append(f"{unknown} edges have no capacity in the file, so they use `link_rate`.")
    first, second = ("from", "to") if network.is_directed else ("a", "b")
    rows: list[dict[str, object]] = []
    for (a, b), rate in zip(ends, rates, strict=True):
        if a != b and rate != 0:
            own = {} if rate is None else {"rate": rate}
            rows.append({first: names[a], second: names[b], **own})
    usual = {"link_rate": capacity or 1.0} if None in rates or not rates else {}
    pairs = [
        {"from": names[a], "to": names[b], "size": amount}
        for a, b, amount in network.demands
        if a != b and amount
    ]
    values = {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": network.name,
        "source": network.origin,
        "units": "normalised",
        "topology": {
            "kind": "graph",
            "nodes": names,
            **usual,
            "arcs" if network.is_directed else "links": rows,
        },
        "workload": {"demands": {"uniform": uniform} if uniform else {"pairs": pairs}},
    }
    comment = (
        "Demands and capacities are in the source's unit; the objective is load over capacity."
    )
    return InstanceData(values, header=notes, comments={"workload": comment})
