"""Concurrent jobs at real size: the end of the last job, and the CPU time of an answer.

Each case is solved and compared with tuned ECMP by `planner solve`, in this checkout and in
another. Both plans are timed by this checkout's replay. Servers have eight NICs of 400 Gbit/s, and
a leaf has four servers. In an interleaved case, the jobs share every leaf.

## Running it

`CHECKOUT` names a checkout of the previous release; by default this one is compared with itself.
"""

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import numpy as np

import planner as pl
from benchmarks.support.command import run_command
from benchmarks.support.driver import ROOT
from benchmarks.support.formatting import number, table

Data = dict[str, Any]

PARTIAL_PINNING = {"routes": "per_target_or_ecmp"}
FAT_TREE = {"kind": "fat_tree", "pods": 4, "core_rate": "400G"}


def training(servers: Iterable[int], stages: int, data: int, pipeline: int, **more: Any) -> Data:
    """Return a training job; the sizes are in GB."""
    fields = {"hosts": [f"g{server:03}" for server in servers], "pipeline": stages, **more}
    return {"training": fields | {"data_size": f"{data} GB", "pipeline_size": f"{pipeline} GB"}}


def collective(servers: Iterable[int], operation: str, gigabytes: int) -> Data:
    """Return a collective on all NICs of some servers."""
    ranks = [f"g{server:03}/{nic}" for server in servers for nic in range(8)]
    return {"collective": {"operation": operation, "size": f"{gigabytes} GB", "ranks": ranks}}


def failed(*links: tuple[int, int]) -> Data:
    """Return the field of failed links, each given as (leaf, spine)."""
    return {"failed_links": [{"leaf": f"leaf{a}", "spine": f"spine{b}"} for a, b in links]}


def instance(servers: int, fabric: Data, jobs: list[Data], **workload: str) -> Data:
    """Return jobs on a cluster, whose fabric has two tiers and 16 spines unless it says more."""
    nics = [{"fabric": "eth", "profile": "RoCE-400", "count": 8}]
    pool = {"name": "gpus", "hosts": f"g[000-{servers - 1:03}]", "gpu": "H100", "nics": nics}
    usual = {"kind": "leaf_spine", "leaves": servers // 4, "spines": 16, "link_rate": "400G"}
    named = [{"name": chr(ord("A") + index), **job} for index, job in enumerate(jobs)]
    return {
        "problem": "flow_splitting",
        "schema_version": 2,
        "cluster": {"pools": [pool], "fabrics": {"eth": usual | fabric}},
        "workload": {"jobs": named, **workload},
    }


def hall() -> Data:
    """Return three jobs on three tiers, with a spine in maintenance and some slower uplinks."""
    fabric = FAT_TREE | failed(*((leaf, 3) for leaf in range(16, 32)))
    fabric |= {"spines": 8, "parallel_links": 2, "cores_per_spine": 2, "core_parallel_links": 16}
    fabric["link_overrides"] = [
        {"leaf": f"leaf{leaf}", "spine": f"spine{spine}", "up_rate": "320G"}
        for leaf in (0, 1, 16, 17, 32, 33, 48, 49)
        for spine in range(8)
    ]
    jobs = [
        training(range(128), 4, 8, 1),
        collective([*range(128, 160), *range(192, 224)], "all_to_all", 1),
        collective([*range(160, 192), *range(224, 256)], "all_reduce", 4),
    ]
    return instance(256, fabric, jobs, **PARTIAL_PINNING)


def eight_jobs() -> Data:
    """Return three jobs on blocks of servers, and five that are scattered over two pods."""
    shuffled = np.random.default_rng(0).permutation(np.arange(128, 256))
    d, e, f, g, h = (sorted(part.tolist()) for part in np.split(shuffled, [48, 80, 96, 112]))
    jobs = [
        training(range(64), 4, 8, 1),
        training(range(64, 96), 2, 6, 2),
        training(range(96, 128), 4, 4, 1),
        training(d, 4, 5, 1),
        training(e, 2, 3, 1),
        training(f, 2, 2, 1),
        collective(g, "all_reduce", 16),
        collective(h, "all_to_all", 2),
    ]
    fabric = FAT_TREE | {"cores_per_spine": 8} | failed((3, 2), (17, 7), (40, 0), (55, 9))
    return instance(256, fabric, jobs, **PARTIAL_PINNING)


def cases() -> dict[str, Data]:
    """Return the instances by name, the quickest first."""
    small = [training(range(0, 32, 2), 2, 8, 2), training(range(1, 32, 2), 4, 4, 3)]
    experts = [
        training(range(0, 64, 2), 2, 4, 1, expert_group=8, expert_size="2 GB"),
        training(range(1, 64, 4), 4, 6, 2),
        collective(range(3, 64, 4), "all_to_all", 4),
    ]
    tiers = [
        training([server for server in range(128) if server % 4 < 2], 4, 8, 1),
        training(range(2, 128, 4), 2, 6, 2),
        training(range(3, 128, 4), 8, 3, 1),
    ]
    tree = FAT_TREE | {"cores_per_spine": 4} | failed((1, 2), (12, 7), (20, 0))
    disjoint = [training(range(80), 4, 8, 2), collective(range(80, 124), "all_to_all", 2)]
    return {
        "512 GPUs, interleaved, with experts": instance(64, failed((2, 0), (7, 5)), experts),
        "256 GPUs, interleaved, unsplit flows": instance(32, {}, small, splitting="whole"),
        "1,024 GPUs, three tiers, interleaved": instance(128, tree, tiers, **PARTIAL_PINNING),
        "1,024 GPUs, disjoint jobs": instance(128, failed((0, 3), (6, 1), (25, 4)), disjoint),
        "2,048 GPUs, eight jobs": eight_jobs(),
        "2,048 GPUs, a spine in maintenance": hall(),
    }


def report(*, quick: bool, repeats: int) -> str:
    """Return a row for each case; `repeats` is ignored."""
    other = Path(os.environ.get("CHECKOUT", ROOT)).resolve()
    rows = []
    cpu_ratios = []
    for name, data in list(cases().items())[: 1 if quick else None]:
        old, new = (run_command(["solve"], data, checkout) for checkout in (other, ROOT))
        old_end = pl.evaluate(data, old.result.plan).value
        baseline = new.result.performance.baseline
        cpu_ratios.append(new.cpu_seconds / old.cpu_seconds)

        ratios = [new.result.value / old_end, new.result.value / baseline.value, cpu_ratios[-1]]
        rows.append([name, *map(number, [1e3 * new.result.value, *ratios, new.cpu_seconds])])

    release = old.result.provenance.planner
    finding = f"An answer takes at most {number(max(cpu_ratios))} times the CPU time of {release}."
    columns = ["case", "last job, ms", f"/ plan of {release}", "/ tuned ECMP"]
    return f"{finding}\n\n{table([*columns, f'CPU time / {release}', 'CPU s'], rows)}"
