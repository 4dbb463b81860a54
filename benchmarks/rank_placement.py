"""Rank order: seconds of communication per step, for nodes drawn at random from 2,048 servers.

The fabric is a rail-optimised three-tier fat-tree of 16,384 ports with static d-mod-k tables. The
baselines sort the nodes by leaf and by name.

The cases on groups have no cables. They give the bytes per port and step that leave the groups.

The cases on whole trees order all servers of an intact fat-tree, whose pods have a quarter of their
NICs' rate, or of a cloud's three uneven levels. Each runs `planner solve` in a new process, so its
time includes start-up, loading and verification; the memory is sampled, and includes its workers.
"""

import contextlib
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import psutil

import planner as pl
from benchmarks.driver import Case, Figure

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
    yield from whole_trees((320,) if quick else (1280, 12_800))


def whole_trees(sizes: tuple[int, ...]) -> Iterator[Case]:
    """Yield the search and the sort on both kinds of tree, for some numbers of nodes."""
    for nodes in sizes:
        for name, tree in {"fat-tree": fat_tree(nodes), "cloud (bytes)": cloud(nodes)}.items():
            head = {"problem": "rank_placement", "schema_version": 2, "name": "tree"}
            data = head | tree | {"workload": {"training": JOBS["dense"]}}
            methods = {"topoplan": "auto", "by path": "by_leaf"}
            contenders = {key: partial(_command, data, each) for key, each in methods.items()}
            yield Case(f"dense on a whole {name}", f"{nodes * RAILS} GPUs", contenders)


def fat_tree(nodes: int) -> dict[str, Any]:
    """Return a rail-optimised cluster of ten pods."""
    leaves = nodes * RAILS // RADIX
    switches = {"pods": 10, "leaves": leaves, "spines": RADIX, "cores_per_spine": leaves // 40}
    rates = dict.fromkeys(("link_rate", "core_rate"), "400 Gbit/s")
    nics = [{"fabric": "ib", "profile": "NDR", "count": RAILS}]
    pool = {"name": "gpu", "nodes": nodes, "gpu": "H100", "nics": nics}
    fabrics = {"ib": switches | rates | {"rails": {"count": RAILS}}}
    return {"cluster": {"pools": [pool], "fabrics": fabrics}}


def cloud(nodes: int) -> dict[str, Any]:
    """Return nodes on random leaves, about 16 on each, with 8 leaves per block, in five pods."""
    leaf = np.random.default_rng(0).integers(nodes // 16, size=nodes)
    pods, *further = (
        {f"s{at}": [f"n{node}" for node in np.flatnonzero(level == at)] for at in np.unique(level)}
        for level in (leaf // (nodes // 80), leaf // 8, leaf)
    )
    return {"topology": {"kind": "groups", "groups": pods, "further_groups": further}}


def _command(data: dict[str, Any], method: str) -> Figure:
    with tempfile.TemporaryDirectory() as folder:
        source, target = Path(folder, "tree.json"), Path(folder, "result.json")
        source.write_text(json.dumps(data))
        command = [
            sys.executable,
            "-m",
            "planner",
            "solve",
            source,
            "--method",
            method,
            "-o",
            target,
        ]
        peak = 0
        with psutil.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            while process.poll() is None:
                with contextlib.suppress(psutil.NoSuchProcess):
                    family = (process, *process.children(recursive=True))
                    peak = max(peak, sum(each.memory_info().rss for each in family))
                time.sleep(0.05)
        result = pl.Result.load(target)
    below = "".join(f"; then {each.value:.4g}" for each in result.objectives[1:])
    return Figure.of(result, f"{peak / 1e6:.0f} MB{below}")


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
