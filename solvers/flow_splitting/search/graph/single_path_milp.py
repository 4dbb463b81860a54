"""Converts between a single-path routing and the variables of `formulation/graph_ilp.py`."""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.solvers.flow_splitting.formulation.decomposition import FlowDecomposer
from planner.solvers.flow_splitting.formulation.graph_ilp import GraphIlp
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting


def hint_of(program: GraphIlp, routing: SinglePathRouting) -> dict[str, float]:
    """Return the paths of a routing as values of the shares."""
    classes = program.classes
    table = np.zeros((len(classes), len(program.network.rate)))
    class_of = np.repeat(np.arange(len(classes)), classes.count)
    for flow_class, flow in zip(class_of.tolist(), classes.flow.tolist(), strict=True):
        table[flow_class, list(routing.paths[flow])] += 1
    return {variable.name: float(table[key]) for key, variable in program.shares.items()}


def put_solution(program: GraphIlp, routing: SinglePathRouting) -> None:
    """Decompose the current values of the variables into the paths of `routing`."""
    classes, network = program.classes, program.network
    table = np.zeros((len(classes), len(network.rate)))
    for key, variable in program.shares.items():
        table[key] = round(variable.varValue)

    first = np.cumsum(classes.count) - classes.count
    for flow_class, count in enumerate(classes.count.tolist()):
        source = int(classes.source[flow_class])
        target = int(classes.target[flow_class])
        paths = FlowDecomposer(network, source, table[flow_class]).take(target, float(count))
        flow_paths = [path.arcs for path in paths for _ in range(round(path.size))]
        flows: IntArray = classes.flow[first[flow_class] : first[flow_class] + count]
        for flow, path in zip(flows.tolist(), flow_paths, strict=True):
            routing.put(flow, path)
