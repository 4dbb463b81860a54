"""Small WANs, and an independent LP for their excess traffic."""

import networkx as nx
import numpy as np
from scipy import sparse
from scipy.optimize import linprog

import planner as pl


def wan(links, demands, splitting="free", **more):
    """Links are (a, b, Gbit/s, ms), and demands are (from, to, Gbit/s)."""
    links = [{"a": a, "b": b, "rate": f"{x}G", "latency": f"{ms} ms"} for a, b, x, ms in links]
    demands = [{"from": a, "to": b, "rate": f"{x}G"} for a, b, x in demands]
    topology = {"kind": "graph", "links": links}
    workload = {"demands": demands, "splitting": splitting}
    return pl.load(
        {"problem": "flow_splitting", "topology": topology, "workload": workload, **more}
    )


def without_bands(instance):
    return pl.load(instance, overrides={"workload.congestion_threshold": "100 %"})


def seeded(seed, splitting="free", demands=20):
    """Some links are parallel or have no latency, and some pairs have several demands."""
    rng = np.random.default_rng(seed)
    nodes = list("abcdefg")
    pairs = [rng.choice(nodes, 2, replace=False).tolist() for _ in range(5 + demands)]
    edges = [*nx.cycle_graph(nodes).edges, *pairs[:5]]
    links = [(a, b, rng.choice([10, 50, 100]), rng.integers(9)) for a, b in edges]
    return wan(links, [(a, b, rng.integers(1, 9)) for a, b in pairs[5:]], splitting)


def overloaded(seed, splitting="free", nodes=8, *, has_latency=False, rates=(10, 40)):
    """A full traffic matrix on links of two rates, which by default are too slow."""
    rng = np.random.default_rng(seed)
    graph = nx.relabel_nodes(
        nx.connected_watts_strogatz_graph(nodes, 4, 0.3, seed=seed), "n{}".format
    )
    links = [
        (a, b, rng.choice(rates), rng.integers(1, 9) if has_latency else 0) for a, b in graph.edges
    ]
    mass = dict(zip(graph, rng.uniform(0.2, 2, nodes), strict=True))
    demands = [
        (a, b, round(mass[a] * mass[b] * 120 / nodes, 2)) for a in graph for b in graph if a != b
    ]
    return wan(links, demands, splitting)


def least_excess(instance, utilisation, arcs_per_excess=1):
    """Solve the arc formulation in Gbit/s, with a commodity for each source; return byte/s.

    With two arcs per excess, the result is the capacity that the duplex links lack.
    """
    network, flows = instance.view.network, instance.view.steps[0].flows
    nodes, arcs, gigabit = network.nodes, len(network.rate), 1e9 / 8
    node, rate = np.eye(nodes), network.rate / gigabit
    received = np.zeros((nodes, nodes))
    np.add.at(received, (flows.source, flows.target), flows.size / gigabit)
    conservation = sparse.kron(sparse.eye_array(nodes), (node[network.head] - node[network.tail]).T)
    excess = sparse.eye_array(arcs, format="csr")[np.arange(arcs) // arcs_per_excess]
    solution = linprog(
        np.r_[np.zeros(nodes * arcs), np.ones(arcs)],
        sparse.hstack([sparse.eye_array(arcs)] * nodes + [-excess]),
        rate,
        sparse.hstack([conservation, sparse.csr_array((nodes**2, arcs))]),
        (received - np.diag(received.sum(axis=1))).ravel(),
        [(0, None)] * (nodes * arcs) + [(0, (utilisation - 1 + 1e-9) * each) for each in rate],
    )
    return solution.fun * gigabit


# The spur fixes the utilisation at 200 %, within which both demands could share the direct link.
DETOUR = [("a", "c", 100, 0), ("a", "b", 80, 0), ("b", "c", 80, 0), ("c", "spur", 10, 0)]
AROUND_A_SPUR = [("c", "spur", 20), ("a", "c", 70), ("a", "c", 50)]
