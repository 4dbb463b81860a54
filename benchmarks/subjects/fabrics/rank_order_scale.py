"""Rank order of 10,240 and 102,400 GPUs, beside the sort by path.

The cases order all servers of an intact fat-tree, whose pods have a quarter of their
NICs' rate, or of a cloud's three uneven levels. Each runs `planner solve` in a new process, so its
time includes start-up, loading and verification; the memory is sampled, and includes its workers.
"""

from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy as np

from benchmarks.subjects.fabrics.rank_placement import JOBS, RADIX, RAILS
from benchmarks.support.command import solve_by_command
from benchmarks.support.timing import Case, Figure


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield the search and the sort on both kinds of tree."""
    for nodes in (320,) if quick else (1280, 12_800):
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
    result, peak = solve_by_command(data, method)
    below = "".join(f"; then {each.value:.4g}" for each in result.objectives[1:])
    return Figure.of(result, f"{peak / 1e6:.0f} MB{below}")
