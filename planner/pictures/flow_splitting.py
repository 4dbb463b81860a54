"""Plots of a routing: the load of each link, beside that under the baseline.

A graph is drawn as a map, and a switched fabric by `fabric`. Both also get their sorted link loads.
`links.time` is each link's load divided by its rate, which is a busy time or a utilisation.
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
    if compared is None:
        return ()

    graph = compared.plan.links.view.network
    if graph is None:
        return _fabric_plot(compared), _loads(compared)
    link_count = len(graph.rate) // 2  # The graph has an arc for each direction.
    if network.has_map(graph.nodes, link_count):
        return _map(compared), _loads(compared)
    return (_loads(compared),)


def _fabric_plot(compared: Comparison) -> Picture:
    links = compared.plan.links
    if links.routes is not None:  # A fat-tree, or a fabric with parallel planes.
        return fabric.tiers(compared)

    # Striped flows use several separate copies of the fabric. Wiring would join these at their
    # spines, which share only their numbers.
    _, leaves, spines, _ = links.load.shape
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
    ends, link_of_arc = np.unique(np.sort(links.view.arc_ends()), axis=0, return_inverse=True)
    time = np.zeros(len(ends))
    np.maximum.at(time, link_of_arc.ravel(), links.time)
    load = np.zeros(len(ends))
    np.maximum.at(load, link_of_arc.ravel(), links.load)

    positions = network.layout(len(names), ends)
    figure, (axes,) = canvas(3.8)
    scale = (f"{links.quantity}, busier direction", links.unit)
    network.links(axes, positions[ends], time, load, scale)
    if links.unit == SHARE:
        overloaded = positions[ends[time > FULL_UTILISATION]]
        network.mark(axes, overloaded, color=SKY, linestyle=":", linewidth=2, label="above 100 %")

    # The nodes at the busiest links are labelled first.
    busiest_at_node = np.zeros(len(names))
    np.maximum.at(busiest_at_node, ends, time[:, None])
    network.nodes(axes, positions, names, busiest_at_node)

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

    # The hosts' time is that of their NICs or of their scale-up links, whichever is longer.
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
