"""Routes on fat-trees with 8 rails and links of 400 Gbit/s, for collectives of 8 GB.

Each case runs `planner solve` with `routes: per_target_or_ecmp` in a new process, so its time
includes start-up, loading, verification and the comparison with ECMP. The value is the transfer
time in seconds. Where links have failed, they are one of a leaf and one of the core.
"""

import random
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

from benchmarks.support.command import solve_by_command
from benchmarks.support.timing import Case, Figure

RAILS = 8
FAILED = {
    "failed_links": [["leaf3", "spine5"]],
    "failed_core_links": [{"pod": 1, "spine": "spine2", "core": 0}],
}


def cases(*, quick: bool) -> Iterator[Case]:
    """Yield rings over shuffled and sorted servers, and all-to-alls."""
    yield _case("shuffled ring, 1:1", _tree(4, 8, 8, 8), "all_reduce", _shuffled(32))
    if quick:
        return

    large = _tree(8, 32, 32, 16)
    bundled = large | {"cores_per_spine": 4, "core_parallel_links": 4}
    yield _case("shuffled ring, 2:1", large, "all_reduce", _shuffled(1024))
    yield _case("shuffled ring, 2:1, 4 parallel core links", bundled, "all_reduce", _shuffled(1024))
    yield _case("sorted ring, 4:1", _tree(8, 32, 32, 8), "all_reduce", range(1024))
    yield _case("all-to-all, 4:1", _tree(4, 16, 16, 4), "all_to_all", range(128))
    yield _case(
        "all-to-all, 4:1, failed links", _tree(4, 16, 16, 4) | FAILED, "all_to_all", range(128)
    )


def _tree(pods: int, leaves_per_pod: int, width: int, cores: int) -> dict[str, Any]:
    """Return a fat-tree whose leaves have `width` NICs and as many uplinks."""
    switches = {"pods": pods, "leaves": pods * leaves_per_pod, "spines": width}
    switches |= {"cores_per_spine": cores, "hosts_per_leaf": width}
    rates = dict.fromkeys(("link_rate", "core_rate", "nic_rate"), "400 Gbit/s")
    return {"kind": "fat_tree", "rails": {"count": RAILS}, **switches, **rates}


def _shuffled(servers: int) -> list[int]:
    return random.Random(1).sample(range(servers), servers)


def _case(name: str, tree: dict[str, Any], operation: str, servers: Sequence[int]) -> Case:
    ranks = [f"host{RAILS * server + rail}" for server in servers for rail in range(RAILS)]
    collective = {"operation": operation, "size": "8 GB", "ranks": ranks}
    workload = {"collective": collective, "routes": "per_target_or_ecmp"}
    data = {"problem": "flow_splitting", "topology": tree, "workload": workload}
    return Case(name, f"{len(ranks)} NICs", {"topoplan": partial(_run, data)})


def _run(data: dict[str, Any]) -> Figure:
    result, peak = solve_by_command(data, "auto")
    return Figure.of(result, f"{peak / 1e6:.0f} MB")
