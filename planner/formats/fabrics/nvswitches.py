"""Turns the NVSwitches of a simulator's wiring into servers and their NVLink rate."""

from collections import defaultdict
from collections.abc import Set
from dataclasses import replace
from fractions import Fraction

from planner.formats.fabrics.general import hosts_must_forward, shape_of
from planner.formats.fabrics.units import rate_text
from planner.formats.fabrics.wiring import Shape, Wiring, ranges


def shape_with_servers(wiring: Wiring, nvswitches: Set[int]) -> Shape:
    """Return the topology in which the GPUs (hosts) below the same NVSwitches form a server.

    The NVSwitches remain ordinary switches unless each serves one server, every GPU has the same
    NVLink rate, and the other cables form a network by themselves.
    """
    network_cables = []
    nvswitches_of: defaultdict[int, set[int]] = defaultdict(set)
    nvlink_rate: defaultdict[int, Fraction] = defaultdict(Fraction)
    for cable in wiring.cables:
        gpu, switch = (cable.b, cable.a) if cable.a in nvswitches else (cable.a, cable.b)
        if switch in nvswitches:
            nvswitches_of[gpu].add(switch)
            nvlink_rate[gpu] += cable.rate
        else:
            network_cables.append(cable)

    other_switches = tuple(switch for switch in wiring.switches if switch not in nvswitches)
    network = replace(wiring, switches=other_switches, cables=tuple(network_cables))

    rates = set(nvlink_rate.values())
    groups = {frozenset(group) for group in nvswitches_of.values()}
    has_equal_gpus = nvswitches_of.keys() == set(wiring.hosts) and len(rates) == 1
    has_separate_servers = sum(map(len, groups)) == len(frozenset().union(*groups))
    if not (has_equal_gpus and has_separate_servers) or hosts_must_forward(network):
        return shape_of(wiring)

    shape = shape_of(network)
    gpus_by_group: defaultdict[frozenset[int], list[str]] = defaultdict(list)
    for gpu, name in zip(sorted(wiring.hosts), shape.hosts, strict=True):
        gpus_by_group[frozenset(nvswitches_of[gpu])].append(name)

    fields = {
        "servers": {f"server{number}": gpus for number, gpus in enumerate(gpus_by_group.values())},
        "scale_up_rate": rate_text(rates.pop()),
    }
    note = f"The NVSwitches ({ranges(list(nvswitches))}) became `servers` and `scale_up_rate`."
    return replace(shape, topology={**shape.topology, **fields}, notes=(*shape.notes, note))
