"""Small instances for tests of the field `constraints`."""

import json

import networkx as nx
import numpy as np

import planner as pl
from planner.results.document import document, seal


def gossip(*constraints, **fields):
    """Two triangles, `us0` to `us2` and `eu0` to `eu2`, which two links join."""
    edges = [[f"{site}{a}", f"{site}{(a + 1) % 3}"] for site in ("us", "eu") for a in range(3)]
    return {
        "problem": "gossip_rates",
        "name": "two_sites",
        "topology": {"kind": "graph", "edges": [*edges, ["us0", "eu0"], ["eu1", "us1"]]},
        "objective": "fastest_mixing",
        "budget": {"node": 1},
        "constraints": list(constraints),
        **fields,
    }


def sharding(*constraints, **fields):
    """Llama 3 8B on two nodes."""
    return {
        "problem": "hierarchical_sharding",
        "name": "two_nodes",
        "cluster": {"base": "dgx_h100", "nodes": 2},
        "model": "llama-3-8b",
        "job": {"sequence": 2048, "global_batch": 32},
        "constraints": list(constraints),
        **fields,
    }


def quantum(*constraints, seed=0, demands=4, **fields):
    """Demands between four users, each at one repeater of a ring with few qubits."""
    rng = np.random.default_rng(seed)
    nodes = [{"name": f"r{at}", "end_node": False, "communication_qubits": 4} for at in range(4)]
    nodes += [{"name": f"u{at}", "communication_qubits": 3} for at in range(4)]
    links = [[f"r{a}", f"r{b}"] for a, b in nx.cycle_graph(4).edges]
    links += [[f"u{at}", f"r{at}"] for at in range(4)]

    listed = []
    for number in range(demands):
        source, target = rng.choice(4, size=2, replace=False)
        ends = {"name": f"d{number}", "from": f"u{source}", "to": f"u{target}"}
        listed.append(ends | {"min_fidelity": 0.7, "rate": "2 Hz", "weight": 2**number})
    return {
        "problem": "entanglement_scheduling",
        "name": "ring",
        "mode": "reservations",
        "objective": "weight",
        "hardware": {"capabilities": [{"fidelity": 0.96, "rate": "100 Hz"}]},
        "topology": {"nodes": nodes, "links": links},
        "workload": {"demands": listed},
        "constraints": list(constraints),
        **fields,
    }


def rule(quantity, name="rule", **fields):
    return {"name": name, "sum": quantity, **fields}


def broken(result):
    """Return the paths of the constraints that a result's plan violates."""
    return [each.constraint for each in result.violations if each.code == "constraint-violated"]


def edited_verification(result, path, **changes):
    values, _ = document(result.model_copy(update=changes))
    path.write_text(json.dumps(values | {"sha256": seal(values)}))
    return pl.verify(path)


def wan(*constraints, seed=0, splitting="free", **topology):
    """Three demands on a ring of five nodes with a chord; each link has the rate 100 Gbit/s."""
    rng = np.random.default_rng(seed)
    links = [[f"n{a}", f"n{b}"] for a, b in [*nx.cycle_graph(5).edges, (0, 2)]]
    demands = []
    for pair in rng.choice(20, size=3, replace=False):
        source, hops = divmod(int(pair), 4)
        ends = {"from": f"n{source}", "to": f"n{(source + hops + 1) % 5}"}
        demands.append(ends | {"rate": f"{rng.integers(10, 50)} Gbit/s"})
    return {
        "problem": "flow_splitting",
        "name": "ring",
        "topology": {"kind": "graph", "link_rate": "100 Gbit/s", "links": links, **topology},
        "workload": {"demands": demands, "splitting": splitting},
        "constraints": list(constraints),
    }
