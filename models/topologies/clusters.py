"""The machines that ship with the planner, by name (`clusters.toml`)."""

from dataclasses import dataclass

from planner.models.base.quantities import SIZE, parse
from planner.models.descriptions.hardware import look_up
from planner.models.descriptions.tables import table
from planner.models.topologies.hierarchy import Hierarchy, NamedCluster, Torus


@dataclass(frozen=True, slots=True)
class Cluster:
    """A shipped machine: its shape, the memory of a device in bytes, and where that is from."""

    machine: Hierarchy | Torus
    memory: float
    source: str


def find_cluster(named: NamedCluster) -> Cluster:
    """Return the machine that an instance names, with the fanouts it asks for."""
    entry = table("clusters", named.edition)[named.cluster]
    gpu = look_up("gpus", entry["gpu"], named.edition) if "gpu" in entry else None
    if "axes" in entry:
        machine: Hierarchy | Torus = Torus(
            kind="torus",
            axes=named.fanouts or tuple(entry["axes"]),
            link_bandwidth=entry["link_bandwidth"],
        )
    else:
        levels = [dict(level) for level in entry["levels"]]
        if gpu is not None:
            levels[0]["unit_bandwidth"] = gpu["link_bandwidth"]
        for level, fanout in zip(levels, named.fanouts or (), strict=False):
            level["fanout"] = fanout
        machine = Hierarchy.model_validate({"kind": "hierarchy", "levels": levels})
    return Cluster(machine, parse((gpu or entry)["memory"], SIZE), entry["source"])
