"""Generator of small, feasible random instances for the conformance tests.

An instance is a leaf-spine fabric, or less often a ring-shaped graph, with a few flows, demands or
a collective. It is returned as the data of an input file, in normalised units. The probabilities
are arbitrary, and only serve to make every feature appear in some samples.
"""

from typing import Any

import numpy as np

from planner.models.base.arrays import IntArray

COLLECTIVES = (
    ("all_to_all", "direct"),
    ("all_reduce", "ring"),
    ("all_reduce", "direct"),
    ("all_reduce", "halving_doubling"),
    ("reduce_scatter", "halving_doubling"),
    ("all_gather", "ring"),
)


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return the data of a random instance with a handful of nodes and flows."""
    on_graph = rng.random() < 0.2
    if on_graph:
        topology = _graph(rng)
        workload = _graph_workload(rng, topology)
    else:
        topology = _fabric(rng)
        workload = _fabric_workload(rng, topology)

    # A flow may be split in any proportions (`free`), into `equal` subflows, or not at all.
    splitting = str(rng.choice(["free", "free", "equal", "whole"]))
    if on_graph and rng.random() < 0.5:
        topology, workload = _with_hosts(rng, topology)  # This replaces the workload drawn above.

    instance = {
        "problem": "flow_splitting",
        "schema_version": 1,
        "name": "sample",
        "units": "normalised",
        "topology": topology,
        "workload": {"splitting": splitting, **workload},
    }

    # A pin fixes the path of a flow. Validation rejects pins on a graph if subflows must be equal.
    supports_pins = not (on_graph and splitting == "equal")
    pin = _pin(rng, topology, workload) if supports_pins else {}
    if pin:
        instance["pin"] = pin
    return instance


def _pin(
    rng: np.random.Generator, topology: dict[str, Any], workload: dict[str, Any]
) -> dict[str, Any]:
    """Sometimes pin the first flow: to the last spine, which never fails, or along the ring."""
    # Only listed flows between switches are pinned, and none on a graph with hosts.
    if "flows" not in workload or "hosts" in topology:
        return {}
    first = workload["flows"][0]
    if first["from"].startswith("host") or rng.random() < 0.6:
        return {}

    if topology["kind"] == "graph":
        source, target = (int(first[end].removeprefix("node")) for end in ("from", "to"))
        # The path goes round the ring in ascending order, and may wrap past the last node.
        last = target + topology["nodes"] if target < source else target
        ring = range(source, last + 1)
        return {"flow0": [f"node{node % topology['nodes']}" for node in ring]}

    spines = topology.get("spines") or sum(group["count"] for group in topology["spine_groups"])
    return {"flow0": f"spine{spines - 1}"}


def _fabric(rng: np.random.Generator) -> dict[str, Any]:
    """Return a leaf-spine fabric, perhaps with unequal spines, hosts and failed or slow links."""
    leaves = int(rng.integers(2, 5))
    spines = int(rng.integers(2, 5))
    fabric: dict[str, Any] = {"kind": "leaf_spine", "leaves": leaves}

    if rng.random() < 0.3:
        fast = int(rng.integers(1, spines))
        fabric["spine_groups"] = [
            {"count": fast, "link_rate": 2.0},
            {"count": spines - fast, "link_rate": 1.0},
        ]
    else:
        fabric |= {"spines": spines, "link_rate": float(rng.choice([1.0, 2.0]))}
        if rng.random() < 0.2:
            fabric["parallel_links"] = 2

    if rng.random() < 0.5:
        fabric["hosts_per_leaf"] = int(rng.integers(1, 4))
        if rng.random() < 0.5:
            fabric["nic_rate"] = float(rng.choice([1.0, 2.0]))

    fabric["failed_links"] = _failed_links(rng, leaves, spines)
    if rng.random() < 0.2:
        fabric["link_overrides"] = [
            {"leaf": f"leaf{rng.integers(leaves)}", "spine": "spine0", "up_rate": 0.5}
        ]
    return fabric


def _failed_links(rng: np.random.Generator, leaves: int, spines: int) -> list[dict[str, str]]:
    """Fail a few links, but none of the last spine, so that every pair keeps a path."""
    number = int(rng.integers(0, 3)) if rng.random() < 0.5 else 0
    links = {(int(rng.integers(leaves)), int(rng.integers(spines - 1))) for _ in range(number)}
    return [{"leaf": f"leaf{leaf}", "spine": f"spine{spine}"} for leaf, spine in sorted(links)]


def _fabric_workload(rng: np.random.Generator, fabric: dict[str, Any]) -> dict[str, Any]:
    """Return a collective, flows between hosts or leaves, or demands between leaves."""
    leaves = int(fabric["leaves"])
    hosts = leaves * int(fabric.get("hosts_per_leaf", 0))

    # One random number selects the workload. Without hosts, the first two cases go to the third.
    choice = rng.random()
    if hosts and choice < 0.3:
        return {"collective": _collective(rng, hosts)}
    if hosts and choice < 0.6:
        ends = _ends(rng, hosts, int(rng.integers(1, 7)))
        return {"flows": _messages(rng, "host", ends)}
    if choice < 0.7:
        return {"demands": {"uniform": 1.0}}
    if choice < 0.8:
        amounts = rng.integers(0, 3, (leaves, leaves)).astype(float)  # [source, target]
        amounts[0, 1] = 1.0  # The workload must not be empty.
        return {"demands": {"matrix": amounts.tolist()}}
    ends = _ends(rng, leaves, int(rng.integers(1, 7)))
    return {"flows": _messages(rng, "leaf", ends)}


def _collective(rng: np.random.Generator, hosts: int) -> dict[str, Any]:
    """Return a random collective among as many of the hosts as its algorithm can use."""
    operation, algorithm = COLLECTIVES[int(rng.integers(len(COLLECTIVES)))]
    ranks = hosts
    if algorithm == "halving_doubling":
        ranks = 2 ** (hosts.bit_length() - 1)  # The largest power of two that fits.
    placement = str(rng.choice(["block", "striped"]))
    return {
        "operation": operation,
        "algorithm": algorithm,
        "size": float(ranks),
        "ranks": ranks,
        "placement": placement,
    }


def _ends(rng: np.random.Generator, nodes: int, number: int) -> IntArray:
    """Return ordered pairs of different nodes, one row each."""
    source = rng.integers(0, nodes, number)
    target = (source + rng.integers(1, nodes, number)) % nodes
    return np.stack([source, target], axis=1)


def _messages(rng: np.random.Generator, kind: str, ends: IntArray) -> list[dict[str, Any]]:
    """Return a flow for each row of `ends`; `kind` is the prefix of the node names."""
    equal = rng.random() < 0.5
    sizes = np.ones(len(ends)) if equal else rng.integers(1, 6, len(ends)).astype(float)
    return [
        {"from": f"{kind}{source}", "to": f"{kind}{target}", "size": float(size)}
        for (source, target), size in zip(ends.tolist(), sizes, strict=True)
    ]


def _graph(rng: np.random.Generator) -> dict[str, Any]:
    """Return a ring of nodes with a few chords and perhaps a parallel link."""
    nodes = int(rng.integers(3, 6))
    ring = [(node, (node + 1) % nodes) for node in range(nodes)]
    chords = [tuple(pair) for pair in _ends(rng, nodes, int(rng.integers(0, 3))).tolist()]
    links = [
        {"a": f"node{a}", "b": f"node{b}", "rate": float(rng.choice([1.0, 2.0]))}
        for a, b in [*ring, *chords]
    ]
    return {"kind": "graph", "nodes": nodes, "links": links}


def _with_hosts(
    rng: np.random.Generator, graph: dict[str, Any]
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the graph with hosts of one or two cables, and a workload among them."""
    switches = [f"node{node}" for node in range(graph["nodes"])]
    hosts = [f"host{host}" for host in range(int(rng.integers(2, 5)))]
    cables = [
        {"a": host, "b": str(switch), "rate": float(rng.choice([1.0, 2.0, 4.0]))}
        for host in hosts
        for switch in rng.choice(switches, int(rng.choice([1, 1, 2])))
    ]

    topology = graph | {"nodes": switches + hosts, "hosts": hosts, "links": graph["links"] + cables}
    if rng.random() < 0.5:
        return topology, {"collective": _collective(rng, len(hosts))}
    ends = _ends(rng, len(hosts), int(rng.integers(1, 5)))
    return topology, {"flows": _messages(rng, "host", ends)}


def _graph_workload(rng: np.random.Generator, graph: dict[str, Any]) -> dict[str, Any]:
    """Return a few transfers between nodes, written either as flows or as demands."""
    messages = _messages(rng, "node", _ends(rng, int(graph["nodes"]), int(rng.integers(1, 5))))
    return {"flows": messages} if rng.random() < 0.5 else {"demands": {"pairs": messages}}
