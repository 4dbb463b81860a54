"""Seeded questions of the core problems: shaped like real ones, and solved in about a second.

The problems' own samplers are sized for enumeration, and name no cluster, model or framework.
"""

import random
from collections.abc import Collection, Iterable
from typing import Any

import networkx as nx
import pytest
from narrow_search import NARROW
from repeats import repeated

from benchmarks.support.metro import metro_network

Data = dict[str, Any]
SEEDS = range(5)


def seeded(
    names: Iterable[str],
    quick: Collection[str],
    regressions: Collection[tuple[str, int]] = (),
    further: Collection[tuple[str, int]] = (),
) -> pytest.MarkDecorator:
    """Parametrise a test by `name` and `seed`.

    The first seed runs in CI, or by default if `quick`. The `regressions` also run in CI, and the
    `further` cases with the slow tests.
    """
    names = list(names)
    cases = [(name, seed) for seed in SEEDS for name in names]
    cases += [case for case in (*regressions, *further) if case not in cases]
    positions = [names.index(name) for name in quick]
    in_ci = [*range(len(names)), *map(cases.index, regressions)]
    return repeated(("name", "seed"), cases, quick=positions, in_ci=in_ci)


def question(problem: str, **fields: Any) -> Data:
    return {"problem": problem, "schema_version": 2, **fields}


def ring_with_chords(rng: random.Random) -> nx.Graph:
    """Return a backbone of six to ten sites that survives the loss of any link."""
    graph = nx.cycle_graph([f"n{number}" for number in range(rng.randint(6, 10))])
    for _ in range(rng.randint(0, 4)):
        graph.add_edge(*rng.sample(list(graph), 2))
    return graph


def sharding(rng: random.Random) -> Data:
    model, nodes = rng.choice([("llama-2-7b", 2), ("llama-3-70b", 8), ("llama-2-13b", 4)])
    cluster = rng.choice(["dgx_a100", "dgx_h100"])
    job = {"sequence": rng.choice([2048, 4096]), "global_batch": nodes * rng.choice([8, 16, 32])}
    return question("hierarchical_sharding", cluster=f"{cluster}:{nodes}", model=model, job=job)


def training(rng: random.Random) -> Data:
    """Return two kinds of GPUs that only Ethernet joins."""
    nics = [{"fabric": "eth", "profile": rng.choice(["TCP-25", "TCP-100"])}]
    gpus = rng.sample(["H100-80G", "A100-80G", "A100-40G"], 2)
    pools = [{"name": gpu, "nodes": 1, "gpu": gpu, "nics": nics} for gpu in gpus]
    return question(
        "heterogeneous_training",
        cluster={"pools": pools},
        model=rng.choice(["llama-2-7b", "llama-2-13b"]),
        job={"sequence": rng.choice([2048, 4096]), "global_batch": rng.choice([32, 64])},
        search=NARROW | {"pipeline": [2, 4], "tensor": [2, 4]},
    )


def wan(rng: random.Random) -> Data:
    graph = ring_with_chords(rng)
    for edge in graph.edges.values():
        edge["capacity_gbps"] = rng.choice([40, 100, 400])
    ends = dict.fromkeys(tuple(rng.sample(list(graph), 2)) for _ in range(8))
    demands = [{"from": a, "to": b, "rate": f"{rng.randint(2, 30)} Gbit/s"} for a, b in ends]
    workload = {"demands": demands, "splitting": rng.choice(["free", "whole"])}
    return question("flow_splitting", topology=graph, workload=workload)


def fabric(rng: random.Random) -> Data:
    """Return a permutation of the hosts, each of which sends to the next leaf."""
    leaves = rng.randint(2, 4)
    hosts = 4 * leaves
    topology = {"kind": "leaf_spine", "leaves": leaves, "spines": rng.randint(3, 5)}
    topology |= {"hosts_per_leaf": 4, "link_rate": "400 Gbit/s"}
    flows = [
        {"from": f"host{host}", "to": f"host{(host + 4) % hosts}", "size": f"{size} GB"}
        for host, size in enumerate(rng.choices([1, 2, 3], k=hosts))
    ]
    workload = {"flows": flows, "routes": rng.choice(["per_flow", "per_target_or_ecmp"])}
    return question("flow_splitting", topology=topology, workload=workload)


def experts(rng: random.Random) -> Data:
    """Return a layer of eight experts, as Mixtral has, with skewed loads."""
    loads = [[round(1000 * rng.lognormvariate(0, 0.7)) for _ in range(8)]]
    return question(
        "expert_placement",
        topology={"gpus": 4},
        workload={"loads": loads},
        limits={"extra_slots": rng.randint(0, 1)},
    )


def gossip(rng: random.Random, algorithms: tuple[str, ...] = ("a2cid2", "dadao")) -> Data:
    links = ring_with_chords(rng).edges
    edges = [{"a": a, "b": b, "latency": f"{rng.randint(1, 40)} ms"} for a, b in links]
    bandwidth = rng.choice(["1 Gbit/s", "10 Gbit/s"])
    return question(
        "gossip_rates",
        algorithm=rng.choice(algorithms),
        message_size="47 MB",
        budget={"node": 1},
        topology={"kind": "graph", "bandwidth": bandwidth, "edges": edges},
    )


def quantum(rng: random.Random, mode: str) -> Data:
    data = metro_network(rng, rng.choice(["ring", "mesh"]), demands=3 if mode == "timetable" else 6)
    if mode == "reservations":
        data["topology"]["communication_qubits"] = rng.choice([2, 4, 6])
    return data | {"mode": mode}
