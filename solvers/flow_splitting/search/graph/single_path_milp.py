"""Converts between a single-path routing and the variables of `formulation/graph_ilp.py`.

Flows with the same ends and size form a class. The program's variables, `shares`, count the flows
of each class on each arc.
"""

import numpy as np

from planner.models.base.arrays import IntArray
from planner.solvers.flow_splitting.formulation.decomposition import FlowDecomposer
from planner.solvers.flow_splitting.formulation.graph_ilp import GraphIlp
from planner.solvers.flow_splitting.search.graph.rerouting import SinglePathRouting


def hint_of(program: GraphIlp, routing: SinglePathRouting) -> dict[str, float]:
    """Return the value of each variable under a routing, by the variable's name."""
    classes = program.classes
    class_of_flow = np.repeat(np.arange(len(classes)), classes.count)

    flow_count = np.zeros((len(classes), len(program.network.rate)))  # By [class, arc].
    for flow_class, flow in zip(class_of_flow.tolist(), classes.flow.tolist(), strict=True):
        flow_count[flow_class, list(routing.paths[flow])] += 1
    return {variable.name: float(flow_count[key]) for key, variable in program.shares.items()}


def put_solution(program: GraphIlp, routing: SinglePathRouting) -> None:
    """Decompose the solver's solution into one path per flow, and put these into `routing`."""
    classes = program.classes
    flow_count = np.zeros((len(classes), len(program.network.rate)))  # By [class, arc].
    for key, variable in program.shares.items():
        flow_count[key] = round(variable.varValue)

    first_flow = np.cumsum(classes.count) - classes.count
    for flow_class, count in enumerate(classes.count.tolist()):
        source = int(classes.source[flow_class])
        target = int(classes.target[flow_class])
        decomposer = FlowDecomposer(program.network, source, flow_count[flow_class])

        # The size of a path in the decomposition is the number of flows that take it.
        flow_paths = []
        for path in decomposer.take(target, float(count)):
            flow_paths += [path.arcs] * round(path.size)

        flows: IntArray = classes.flow[first_flow[flow_class] : first_flow[flow_class] + count]
        for flow, arcs in zip(flows.tolist(), flow_paths, strict=True):
            routing.put(flow, arcs)
