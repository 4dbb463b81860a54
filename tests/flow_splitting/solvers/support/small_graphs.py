"""Graphs as instances, from numbers of nodes, and their optimum by a plain LP."""

import numpy as np

from planner.models.flow_splitting import Instance


def graph(nodes, links, flows, splitting="free", **topology):
    """Return a normalised graph instance that passes every check.

    Links are (a, b), or (a, b, rate) with a rate of their own; flows are (from, to, size).
    """
    keys = ("a", "b", "rate")
    listed = [
        dict(zip(keys, (f"node{a}", f"node{b}", *rate), strict=False)) for a, b, *rate in links
    ]
    data = {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "graph",
        "units": "normalised",
        "topology": {"kind": "graph", "nodes": nodes, "links": listed, **topology},
        "workload": {
            "splitting": splitting,
            "flows": [{"from": f"node{a}", "to": f"node{b}", "size": s} for a, b, s in flows],
        },
    }
    instance = Instance.model_validate(data, context={"normalised": True})
    assert list(instance.cross_check()) == []
    return instance


def arc_optimum(instance):
    """Return the least utilisation by the LP over sources and arcs, solved by SciPy."""
    from scipy.optimize import linprog

    network, flows = instance.view.network, instance.view.steps[0].traffic
    arcs, nodes = len(network.rate), network.nodes
    sources = np.unique(flows.source)
    incidence = np.zeros((nodes, arcs))
    incidence[network.head, np.arange(arcs)] += 1
    incidence[network.tail, np.arange(arcs)] -= 1
    wanted = np.zeros((len(sources), nodes))
    row = np.searchsorted(sources, flows.source)
    np.add.at(wanted, (row, flows.target), flows.size)
    np.add.at(wanted, (row, flows.source), -flows.size)
    equal = np.kron(np.eye(len(sources)), incidence)
    equal = np.hstack([equal, np.zeros((len(equal), 1))])
    capacity = np.hstack([np.tile(np.eye(arcs), len(sources)), -network.rate[:, None]])
    cost = np.append(np.zeros(equal.shape[1] - 1), 1.0)
    found = linprog(cost, capacity, np.zeros(arcs), equal, wanted.ravel(), method="highs")
    return found.fun
