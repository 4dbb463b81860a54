"""Seeded questions of the core problems, at the sizes where users work.

A large instance reaches stages of the search that a small one skips, such as annealing.
"""

import itertools
import random

import networkx as nx
from seeded_questions import Data, question


def _connected_graph(rng: random.Random, nodes: int, degree: int) -> list[tuple[str, str]]:
    """Return the links of a connected small-world graph with this mean degree."""
    graph = nx.connected_watts_strogatz_graph(nodes, degree, 0.3, seed=rng.randrange(10**6))
    return [(f"n{a}", f"n{b}") for a, b in graph.edges]


def wan(rng: random.Random) -> Data:
    count = rng.randint(25, 60)
    links = [
        {"a": a, "b": b, "rate": f"{rng.choice([100, 400])} Gbit/s"}
        for a, b in _connected_graph(rng, count, degree=4)
    ]
    pairs = rng.sample(list(itertools.permutations(range(count), 2)), rng.randint(150, 500))
    demands = [
        {"from": f"n{a}", "to": f"n{b}", "rate": f"{rng.randint(1, 12)} Gbit/s"} for a, b in pairs
    ]
    return question("flow_splitting", topology={"links": links}, workload={"demands": demands})


def fabric(rng: random.Random) -> Data:
    leaves, spines = rng.choice([16, 32, 64]), rng.choice([8, 16])
    failed_leaves = rng.sample(range(leaves), rng.randint(0, 3))
    topology = {
        "kind": "leaf_spine",
        "leaves": leaves,
        "spines": spines,
        "hosts_per_leaf": rng.choice([16, 32]),
        "link_rate": "400 Gbit/s",
        "nic_rate": rng.choice(["200 Gbit/s", "400 Gbit/s"]),
        "failed_links": [[f"leaf{j}", f"spine{rng.randrange(spines)}"] for j in failed_leaves],
    }
    collective = {"operation": rng.choice(["all_reduce", "all_to_all"]), "size": "1 GB"}
    collective |= rng.choice([{}, {"placement": "striped"}])
    workload = {"collective": collective, "routes": rng.choice(["per_flow", "per_target_or_ecmp"])}
    return question("flow_splitting", topology=topology, workload=workload)


def training(rng: random.Random) -> Data:
    pools = []
    for name, gpu, profile in (("ib", "H100-80G", "NDR"), ("roce", "A100-80G", "RoCE-200")):
        nics = [
            {"fabric": name, "profile": profile, "count": rng.choice([2, 8])},
            {"fabric": "eth", "profile": "TCP-100"},
        ]
        pools.append({"name": name, "nodes": rng.choice([8, 12, 16, 32]), "gpu": gpu, "nics": nics})
    return question(
        "heterogeneous_training",
        cluster={"pools": pools},
        model=rng.choice(["llama-2-13b", "llama-3-70b", "qwen3-30b"]),
        job={"sequence": rng.choice([4096, 8192]), "global_batch": rng.choice([1024, 1536])},
    )


def sharding(rng: random.Random) -> Data:
    nodes = rng.choice([32, 64, 128, 256])
    return question(
        "hierarchical_sharding",
        cluster={"base": rng.choice(["dgx_h100", "dgx_a100", "frontier"]), "nodes": nodes},
        model=rng.choice(["llama-2-13b", "llama-3-70b"]),
        job={"sequence": rng.choice([2048, 4096]), "global_batch": nodes * rng.choice([16, 32])},
    )


def experts(rng: random.Random) -> Data:
    return question(
        "expert_placement",
        model={"base": rng.choice(["deepseek-v3", "qwen3-235b"]), "bytes_per_weight": 1},
        cluster={"base": "dgx_h100", "nodes": rng.choice([4, 8])},
        limits={"extra_slots": rng.randint(0, 1)},
        workload={
            "tokens_per_pass": rng.choice([2048, 16384]),
            "synthetic": {"skew": round(rng.uniform(0.4, 1), 2), "drift": 0.2},
        },
    )


def gossip(rng: random.Random) -> Data:
    edges = [
        {"a": a, "b": b, "latency": f"{rng.randint(1, 20)} ms"}
        for a, b in _connected_graph(rng, rng.randint(60, 140), degree=rng.choice([4, 6]))
    ]
    topology = {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges}
    goals = [
        {"algorithm": "dsgd"},
        {"algorithm": "a2cid2", "budget": {"node": 1}},
        {"algorithm": "dadao", "budget": {"node": 1}},
        {"objective": "fastest_mixing", "budget": {"node": 1}},
    ]
    return question("gossip_rates", message_size="47 MB", topology=topology, **rng.choice(goals))


def quantum(rng: random.Random) -> Data:
    """Return a ring of repeaters with chords and laboratories, and 20 to 60 demands."""
    repeaters = [f"r{number}" for number in range(rng.randint(6, 12))]
    ends = list(itertools.pairwise([*repeaters, repeaters[0]]))
    half = len(repeaters) // 2
    ends += [(repeaters[j], repeaters[j + half]) for j in range(rng.randint(0, 3))]
    labs = [f"lab{number}" for number in range(2 * len(repeaters))]
    ends += [(lab, repeaters[number // 2]) for number, lab in enumerate(labs)]

    longest_km = rng.choice([8, 8, 20])
    links = [{"a": a, "b": b, "length": f"{rng.randint(6, longest_km)} km"} for a, b in ends]
    qubits = rng.choice([{}, {}, {"communication_qubits": 2}, {"communication_qubits": 4}])
    nodes = [{"name": name, **qubits} for name in repeaters] + [{"name": lab} for lab in labs]

    pairs = rng.sample(list(itertools.combinations(labs, 2)), rng.randint(20, 60))
    highest_rate = rng.choice([3, 6, 10])
    demands = [
        {"from": a, "to": b, "min_fidelity": 0.7, "rate": f"{rng.randint(1, highest_rate)} Hz"}
        for a, b in pairs
    ]
    hardware = {
        "single_click": {"detection": 0.1, "bright": [0.02, 0.05]},
        "storage_time": rng.choice(["1 s", "2 s"]),
        "swap_error": 0.01,
    }
    return question(
        "entanglement_scheduling",
        topology={"nodes": nodes, "links": links},
        hardware=hardware,
        workload={"demands": demands},
    )
