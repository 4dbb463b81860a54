"""What-if scenarios that scale the cluster by changing its outermost fanout."""

from collections.abc import Iterator
from typing import Any

from planner.models.base.record import Count
from planner.models.hierarchical_sharding.input.fields import Fields
from planner.models.topologies.hierarchy import NamedCluster, Torus


def node_counts(
    instance: Fields, *, counts: tuple[Count, ...] = ()
) -> Iterator[tuple[str, dict[str, Any]]]:
    """Set the outermost fanout to `counts`, or to powers of two up to twice its value."""
    topology = instance.topology
    machine = topology.machine() if isinstance(topology, NamedCluster) else topology
    *inner, current = (
        machine.axes if isinstance(machine, Torus) else [level.fanout for level in machine.levels]
    )
    if not counts:
        counts = tuple(2**exponent for exponent in range(1, current.bit_length() + 1))

    for count in dict.fromkeys(counts):
        if isinstance(topology, NamedCluster):
            yield str(count), {"topology.fanouts": [*inner, count]}
        elif isinstance(topology, Torus):
            yield str(count), {"topology.axes": [*inner, count]}
        else:
            yield str(count), {f"topology.levels[{len(inner)}].fanout": count}
