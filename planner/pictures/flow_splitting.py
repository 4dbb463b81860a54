"""Plots of a routing: the load of each link, beside that under the baseline.

A general graph is drawn as a map, and a switched fabric as tiers, wiring or matrices. Both also get
their sorted link loads. A `Comparison` has the routings of the plan and of any baseline, in the
busiest step of the workload, and the `links` of each routing have its loads.

`links.time` is each link's load divided by its rate, and NaN for a missing link. It is a busy time
if loads are bytes, and a utilisation, with the unit `SHARE`, if they are rates.
"""

from dataclasses import replace

import numpy as np

from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.pictures import charts, fabric, network
from planner.pictures.link_loads import Comparison, compared_loads
from planner.pictures.picture import Picture, guarded
from planner.pictures.style import SHARE, SKY, canvas, sentences, text
from planner.results.result import Result

MAX_WIRED_PAIRS = 128
"""The most pairs of leaf and spine for which single lines can be followed by eye."""
PERCENTILES = {"busiest": 100, "95th percentile": 95, "median": 50, "least loaded": 0}


def pictures(result: Result) -> tuple[Picture, ...]:
    """Return `fabric` or, for a graph that is small enough, `map`; then `loads`."""
    compared = compared_loads(result)
    if compared is None:  # The plan's loads are undefined.
        return ()

    graph = compared.plan.links.view.network
    if graph is None:  # The topology is a switched fabric.
        return _fabric_plot(compared), _loads(compared)
    link_count = len(graph.rate) // 2  # The graph has an arc for each direction.
    if network.has_map(graph.nodes, link_count):
        return _map(compared), _loads(compared)
    return (_loads(compared),)


def _fabric_plot(compared: Comparison) -> Picture:
    links = compared.plan.links
    is_tiered = links.routes is not None  # A fat-tree, or a fabric with parallel planes.
    if is_tiered:
        return fabric.tiers(compared)

    _, leaves, spines, _ = links.load.shape  # [up or down, leaf, spine, parallel link or plane]

    # Striped flows are divided among separate copies of the fabric, whose spines have the same
    # numbers. A wiring diagram would wrongly join the copies at those spines.
    if leaves * spines > MAX_WIRED_PAIRS or links.view.is_striped:
        return fabric.matrices(compared)
    return fabric.wiring(compared)


@guarded
def _map(compared: Comparison) -> Picture:
    """Draw the plan on the graph, with the busier direction of each link."""
    links = compared.plan.links
    # A host has a sending and a receiving vertex with one name, which are drawn as one node.
    names = list(dict.fromkeys(links.labels.ends))

    # Arcs between the same two nodes become one link, which takes their maximum.
    undirected_arcs = np.sort(links.view.arc_ends())  # [arc, 2]
    ends, link_of_arc = np.unique(undirected_arcs, axis=0, return_inverse=True)
    time = np.zeros(len(ends))
    np.maximum.at(time, link_of_arc.ravel(), links.time)
    load = np.zeros(len(ends))
    np.maximum.at(load, link_of_arc.ravel(), links.load)

    positions = network.layout(len(names), ends)
    figure, (axes,) = canvas(3.8)
    scale = (f"{links.quantity}, busier direction", links.unit)
    network.links(axes, positions[ends], value=time, width=load, amount=scale)
    if links.unit == SHARE:
        overloaded = positions[ends[time > FULL_UTILISATION]]
        network.mark(axes, overloaded, color=SKY, linestyle=":", linewidth=2, label="above 100 %")

    # The nodes at the busiest links are labelled first. Each link counts at both of its ends.
    busiest_at_node = np.zeros(len(names))
    np.maximum.at(busiest_at_node, ends, time[:, None])
    network.nodes(axes, positions, names, priority=busiest_at_node)

    # `scope` has sentences on which step is drawn. Those about the baseline do not apply here.
    plan_only = replace(compared, baseline=None)
    caption = sentences(links.busiest_sentence(), plan_only.scope)
    if compared.baseline:
        caption += f" The map does not show {compared.baseline.name}; the sorted loads do."
    return Picture("map", "Link loads of the plan", caption, figure, links.table())


@guarded
def _loads(compared: Comparison) -> Picture:
    """Draw the sorted link loads of the plan and of the baseline."""
    links = compared.plan.links
    series = {routing.name: routing.links.time for routing in reversed(compared.routings)}
    scale = (links.quantity, links.unit)

    figure, (axes,) = canvas()
    charts.sorted_curves(axes, series, "directed links, busiest first", scale)
    if links.unit == SHARE:
        charts.capacity(axes)

    # A line marks `nic_time`, the time that the hosts themselves need. It is that of their NICs or
    # of the scale-up links within a server, whichever is longer.
    if links.nic_time:
        is_scale_up = links.nic_time == links.step.scale_up_time
        label = "busiest link within a server" if is_scale_up else "busiest NIC"
        charts.limit(axes, links.nic_time, label)

    table = []
    for which, percentile in PERCENTILES.items():
        row = {"link": which}
        for name, times in series.items():
            row[name] = text(np.nanpercentile(times, percentile), links.unit)
        table.append(row)
    caption = sentences(compared.curves_sentence(), compared.scope)
    return Picture("loads", "Link loads, sorted", caption, figure, table)
