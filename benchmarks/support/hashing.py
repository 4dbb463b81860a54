"""Seeded fabrics, and a sampler of ECMP that reads the exported FRR and NCCL files.

It takes the flows and link rates from an instance, and nothing from a plan or its evaluator.
"""

import ipaddress
import re
import tempfile
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl

KINDS = ("ring", "rails", "permutation", "unequal", "exchange", "all-to-all", "jobs", "training")
FIRST_ADDRESS = ipaddress.ip_address("10.0.0.0")
Pins = dict[tuple[str, int], tuple[int, int]]
"""The peer and the parallel link, by switch and target host."""


def cluster(nodes: int, **fabric: Any) -> dict[str, Any]:
    """Return servers with eight NICs on a leaf-spine fabric."""
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    return {
        "pools": [{"name": "gpus", "nodes": nodes, "gpu": "H100", "nics": nics}],
        "fabrics": {"eth": {"kind": "leaf_spine", "link_rate": "400 Gbit/s", **fabric}},
    }


def seeded(seed: int, further_failures: int = 0) -> pl.Instance:
    """Return a fabric of 64 or 128 NICs with up to two failed links, and one of `KINDS`."""
    rng, kind = np.random.default_rng(seed), KINDS[seed % len(KINDS)]
    nodes, leaves = int(rng.choice([8, 16])), int(rng.choice([4, 8]))
    lanes = int(rng.choice([1, 1, 2]))
    spines = int(rng.integers(4, 12 // lanes + 1))
    fabric: dict[str, Any] = {"spines": spines, "parallel_links": lanes}
    if kind == "rails":
        nodes, leaves, fabric["rails"] = 16, 16, {"count": 8}
    failed = rng.permutation(leaves * spines)[: rng.integers(3) + further_failures]
    fabric["failed_links"] = [
        {"leaf": f"leaf{link // spines}", "spine": f"spine{link % spines}", "links": 1}
        for link in failed
    ]
    site = cluster(nodes, leaves=leaves, **fabric)
    data = {"problem": "flow_splitting", "cluster": site}
    ring = {"operation": "all_reduce", "size": "2 GB"}
    hosts = list(pl.load(data | {"workload": {"collective": ring}}).topology.host_names())
    sizes = rng.lognormal(0, 0.25 * (kind == "unequal"), len(hosts))
    pairs = zip(hosts, rng.permutation(hosts).tolist(), sizes, strict=True)
    flows = [{"from": a, "to": b, "size": f"{size:.3f} GB"} for a, b, size in pairs if a != b]
    shuffled = rng.permutation(np.reshape(hosts, (nodes, 8))).ravel().tolist()
    jobs = [
        {"name": "a", "collective": ring | {"ranks": shuffled[:40]}},
        {"name": "b", "collective": ring | {"operation": "all_gather", "ranks": shuffled[40:]}},
    ]
    workload: dict[str, Any] = {
        "ring": {"collective": ring},
        "rails": {"collective": ring | {"ranks": shuffled}},
        "exchange": {"collective": ring | {"algorithm": "halving_doubling"}},
        "all-to-all": {"collective": ring | {"operation": "all_to_all", "ranks": shuffled[:32]}},
        "jobs": {"jobs": jobs},
    }.get(kind, {"flows": flows})
    if kind == "training":
        workload = _training(nodes, int(rng.choice([2, 4])))
    return pl.load(data | {"workload": workload | {"routes": "per_target_or_ecmp"}})


def _training(nodes: int, stages: int) -> dict[str, Any]:
    """Return the exported traffic of a training plan."""
    search = {"tensor": 4, "context": 1, "pipeline": stages, "data": 2 * nodes // stages}
    job = {"problem": "heterogeneous_training", "model": "llama-3-8b"} | {
        "cluster": cluster(nodes, leaves=4, spines=8),
        "job": {"global_batch": 128, "sequence": 4096},
        "search": search | {"interleave": 1, "micro_batch": 1, "sharding": "optimizer"},
    }
    with tempfile.TemporaryDirectory() as folder:
        pl.export(pl.solve(job), "flow-splitting", Path(folder, "traffic.yaml"))
        return pl.load(Path(folder, "traffic.yaml")).data()["workload"]


def deployed(instance: Any, result: pl.Result) -> tuple[Pins, int]:
    """Return the routes and the queue pairs that the exports of a result set."""
    leaves, spines, lanes = instance.view.fabric.up.shape
    hosts = enumerate(instance.topology.host_names())
    tables = {"addresses": [f"{host},{FIRST_ADDRESS + at}/32" for at, host in hosts]}
    tables["neighbours"] = ["switch,peer,neighbour"] + [
        f"{switch}*,{peer}{at}," + " ".join(f"p{at}l{lane}" for lane in range(lanes))
        for switch, peer, count in (("leaf", "spine", spines), ("spine", "leaf", leaves))
        for at in range(count)
    ]
    pins = {}
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for table, rows in tables.items():
            (folder / table).write_text("\n".join(rows))
        pl.export(result, "frr-policy", folder / "r.txt", options={x: folder / x for x in tables})
        pl.export(result, "nccl-env", folder / "nccl.sh")
        for file in folder.glob("r.*.load.conf"):
            entries = re.findall(r"VIA-V4-p(\d+)l(\d+) seq \d+ permit (.+)/32", file.read_text())
            for peer, lane, address in entries:
                host = int(ipaddress.ip_address(address)) - int(FIRST_ADDRESS)
                pins[file.name.split(".")[1], host] = int(peer), int(lane)
        (count,) = re.findall(r"export \w+_CONNECTION=(\d+)", (folder / "nccl.sh").read_text())
    return pins, int(count)


def mean_time(instance: Any, pins: Pins, queue_pairs: int, samples: int = 2_000) -> float:
    """Return the mean completion time, from multinomial draws at the leaf and at the spine."""
    fabric, rng, total = instance.view.fabric, np.random.default_rng(1), 0.0
    for step in instance.view.steps:
        flows, (up, down) = step.flows, np.zeros((2, fabric.leaves, samples, *fabric.up.shape[1:]))
        counts = np.full(len(flows), queue_pairs * step.connections)
        for flow in np.flatnonzero(flows.source != flows.target):
            source, target, host = flows.source[flow], flows.target[flow], flows.target_host[flow]
            share = flows.size[flow] / counts[flow]
            uplinks = (fabric.up[source] > 0) & fabric.down[target].any(axis=1)[:, None]
            chances = _chances(uplinks, pins.get((f"leaf{source}", host)))
            sent = rng.multinomial(counts[flow], chances, samples).reshape(up[source].shape)
            up[source] += share * sent
            for spine in np.flatnonzero(sent.any(axis=(0, 2))):
                _, lane = pins.get((f"spine{spine}", host), (None, None))
                chances = _chances(fabric.down[target, spine] > 0, lane)
                down[target, :, spine] += share * rng.multinomial(sent[:, spine].sum(1), chances)
        links = np.maximum(up / fabric.up.clip(1)[:, None], down / fabric.down.clip(1)[:, None])
        nic = max(np.bincount(x + 1, flows.size)[1:].max(initial=0) for x in flows.nics)
        least = max(nic / fabric.nic, step.scale_up_time)
        total += step.repeat * links.max(axis=(0, 2, 3)).clip(least).mean()
    return total


def _chances(works: np.ndarray, pinned: Any) -> np.ndarray:
    """Return the probability of each next hop: the pinned one if it works, or else all alike."""
    if pinned is not None and works[pinned]:
        works = np.zeros_like(works)
        works[pinned] = True
    return works.ravel() / works.sum()
