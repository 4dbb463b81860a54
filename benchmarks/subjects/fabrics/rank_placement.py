"""Rank order: seconds of communication per step, for nodes drawn at random from 2,048 servers.

The fabric is a rail-optimised three-tier fat-tree of 16,384 ports with static d-mod-k tables. The
baselines sort the nodes by leaf and by name.

The cases on groups have no cables. They give the bytes per port and step that leave the groups.
"""

import json
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.timing import Case, Figure

PODS, RADIX, RAILS = 16, 32, 8
"""`RADIX` is the number of ports that a switch has in each direction."""
JOBS = {
    "dense": {"pipeline": 8, "data_size": "8 GB", "pipeline_size": "0.5 GB"},
    "moe": {"pipeline": 4, "data_size": "2 GB", "pipeline_size": "1 GB"}
    | {"expert_group": 8, "expert_size": "56 GB"},
}


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield every case, the smaller sizes first."""
    with tempfile.TemporaryDirectory() as folder:
        topology = fabric(Path(folder), pods=2 if quick else PODS)
        for nodes in (32,) if quick else (96, 256, 512, 1024):
            for job in ("dense",) if quick else JOBS:
                path = Path(folder) / f"{job}{nodes}.json"
                path.write_text(json.dumps(instance(topology, nodes, job)))
                methods = {"topoplan": "auto", "by leaf": "by_leaf", "by name": "by_name"}
                contenders = {name: partial(_solve, path, each) for name, each in methods.items()}
                yield Case(f"{job}, {nodes} nodes", f"{nodes * RAILS} ports", contenders)
    for nodes in (64,) if quick else (512, 4096):
        for job in ("moe",) if quick else JOBS:
            data = on_groups(nodes, job)
            methods = {"topoplan": "auto", "by group": "by_leaf", "by name": "by_name"}
            contenders = {name: partial(_solve, data, each) for name, each in methods.items()}
            yield Case(f"{job} on groups (bytes)", f"{nodes} nodes", contenders)


def on_groups(nodes: int, job: str) -> dict[str, Any]:
    """Return a job that chooses from 24 groups, which have about twice the nodes it needs."""
    free = np.random.default_rng(0).integers(1, nodes // 6, size=24)
    groups = {f"cell{at}": f"c{at}n[1-{count}]" for at, count in enumerate(free)}
    head = {"problem": "rank_placement", "schema_version": 1, "name": f"{job} on groups"}
    training = JOBS[job] | {"nodes": nodes}
    topology = {"kind": "groups", "groups": groups}
    return head | {"topology": topology, "workload": {"training": training}}


def fabric(folder: Path, pods: int) -> dict[str, Any]:
    """Return the topology, and write its tables into `folder`."""
    leaves, cores = pods * RADIX, RADIX * RADIX
    # Port p of leaf l belongs to rail l mod RAILS; tables spread targets by p, then by l.
    leaf, port = np.divmod(np.arange(leaves * RADIX), RADIX)
    names = [
        f"gpu{at // RAILS * RADIX + own:04}/{at % RAILS}"
        for at, own in zip(leaf.tolist(), port.tolist(), strict=True)
    ]
    own = np.arange(leaves)[:, None]
    from_leaves = np.where(own == leaf, leaf, leaves + own // RADIX * RADIX + port)
    core = 2 * leaves + own % RADIX * RADIX + leaf % RADIX
    from_spines = np.where(own // RADIX == leaf // RADIX, leaf, core)
    from_cores = leaves + leaf // RADIX * RADIX + np.arange(cores)[:, None] // RADIX
    next_hop = np.vstack([from_leaves, from_spines, from_cores]).astype(np.int16)
    np.savez(folder / "tables.npz", next_hop=next_hop)
    switches = [f"leaf{at}" for at in range(leaves)]
    switches += [f"pod{at // RADIX}/spine{at % RADIX}" for at in range(leaves)]
    switches += [f"spine{at // RADIX}/core{at % RADIX}" for at in range(cores)]
    tables = {"file": "tables.npz", "array": "next_hop"}
    return {
        "kind": "fat_tree",
        **{"pods": pods, "leaves": leaves, "spines": RADIX, "cores_per_spine": RADIX},
        **dict.fromkeys(("link_rate", "core_rate", "nic_rate"), "400 Gbit/s"),
        "hosts": {f"leaf{at}": names[at * RADIX : (at + 1) * RADIX] for at in range(leaves)},
        "rails": {"count": RAILS},
        "forwarding": {"switches": switches, "targets": names, "next_hop": tables},
    }


def instance(topology: dict[str, Any], nodes: int, job: str) -> dict[str, Any]:
    """Return a job on servers drawn at random."""
    servers = topology["leaves"] * RADIX // RAILS
    drawn = np.sort(np.random.default_rng(0).choice(servers, nodes, replace=False))
    training = JOBS[job] | {"hosts": [f"gpu{at:04}" for at in drawn]}
    head = {"problem": "rank_placement", "schema_version": 1, "name": f"{job}, {nodes} nodes"}
    return head | {"topology": topology, "workload": {"training": training}}


def _solve(source: Path | dict[str, Any], method: str) -> Figure:
    return Figure.of(pl.solve(source, method))
