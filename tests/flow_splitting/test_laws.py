"""Laws of `auto` on seeded questions: it loses to no narrower question, baseline or reordering."""

from collections.abc import Iterator
from typing import Any

import numpy as np
from repeats import repeated

import planner as pl
from planner.results.performance import performance_of

GAP = 2e-3
"""The tolerance that every search is given."""
REORDERING_TOLERANCE = 0.01
BASELINES = ("lpt", "greedy_online", "ethereal", "greedy_paths")
"""The deterministic baselines that `compare` prints."""
NETWORKS = ("failed", "mixed", "lanes", "fat_tree", "wan")

Data = dict[str, Any]


def fabric(rng: np.random.Generator, network: str) -> tuple[Data, list[str]]:
    """Return a fabric with failed links or two speeds, and the leaf of each server."""
    leaves, spines = int(rng.choice([4, 6, 8])), int(rng.choice([3, 4, 6]))
    topology: Data = {"kind": "leaf_spine", "leaves": leaves}
    if network == "mixed":
        topology["spine_groups"] = [
            {"count": 1, "link_rate": "800 Gbit/s"},
            {"count": spines - 1, "link_rate": "400 Gbit/s"},
        ]
    else:
        failed = [[f"leaf{leaf}", f"spine{rng.integers(1, spines)}"] for leaf in range(2)]
        topology |= {"spines": spines, "link_rate": "400 Gbit/s", "failed_links": failed}

    if network == "lanes":
        topology["parallel_links"] = 2
    if network == "fat_tree":
        topology |= {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": "400 Gbit/s"}
    return topology, [f"leaf{leaf}" for leaf in range(leaves) for _ in range(2)]


def wan(rng: np.random.Generator) -> tuple[Data, list[str]]:
    """Return a ring with chords and two link rates, and its sites."""
    sites = [f"site{site}" for site in range(rng.integers(8, 13))]
    pairs = {(site, (site + 1) % len(sites)) for site in range(len(sites))}
    pairs |= {(site, site + int(rng.integers(2, 4))) for site in range(0, len(sites) - 3, 2)}
    links = [
        {"a": sites[a], "b": sites[b], "rate": f"{rng.choice([100, 100, 400])} Gbit/s"}
        for a, b in sorted(pairs)
    ]
    return {"kind": "graph", "nodes": sites, "links": links}, sites


def question(seed: int) -> tuple[Data, list[Data]]:
    """Return a topology and the flows of a gravity matrix, as of tokens for experts or of a WAN."""
    rng = np.random.default_rng(seed)
    network = NETWORKS[seed % len(NETWORKS)]
    topology, ends = wan(rng) if network == "wan" else fabric(rng, network)

    weight = rng.lognormal(0, 0.5, len(ends))
    megabytes = 1 + (20 * np.outer(weight, weight)).astype(int)
    flows = [
        {"from": ends[a], "to": ends[b], "size": f"{megabytes[a, b]} MB"}
        for a, b in np.ndindex(megabytes.shape)
        if ends[a] != ends[b]
    ]
    return topology, flows


def instance(topology: Data, flows: list[Data], splitting: str) -> pl.Instance:
    """Return the question under one kind of splitting."""
    workload = {"flows": flows, "splitting": splitting}
    data = {"problem": "flow_splitting", "name": "law", "topology": topology, "workload": workload}
    return pl.load(data)


def baseline_gains(asked: pl.Instance, result: pl.Result) -> Iterator[tuple[str, float]]:
    """Yield the gain over each printed baseline whose plan the instance allows."""
    for method in pl.methods("flow_splitting"):
        if method.name in BASELINES and method.refuses(asked) is None:
            baseline = pl.solve(asked, method.name)
            if not baseline.violations:
                yield method.name, baseline.value / result.value

    # On a graph, the ECMP of the answer splits at every hop, which only `free` allows.
    if asked.view.fabric is None and asked.view.splitting != "free":
        return

    # Queue pairs also split flows, so tuned ECMP may win, provided that the answer advises it.
    quoted = performance_of(result).baseline
    if not (quoted.method == "ecmp_tuned" and quoted.is_advised):
        yield quoted.name, quoted.gain


def violations(seed: int) -> Iterator[str]:
    """Yield each breach of a law on one question."""
    topology, flows = question(seed)
    shuffled = [flows[at] for at in np.random.default_rng(seed).permutation(len(flows))]

    values = {}
    for splitting in ("whole", "equal", "free"):
        asked = instance(topology, flows, splitting)
        result = pl.solve(asked, gap=GAP)
        assert result.verified
        values[splitting] = result.value

        for name, gain in baseline_gains(asked, result):
            if gain * (1 + GAP) < 1:
                yield f"baseline: {splitting} gains {gain:.4f} over {name}"

        reordered = pl.solve(instance(topology, shuffled, splitting), gap=GAP)
        low, high = sorted((result.value, reordered.value))
        if high > low * (1 + REORDERING_TOLERANCE):
            yield f"order: {splitting} changes by {high / low:.4f}"

    for wider, narrower in (("equal", "whole"), ("free", "equal")):
        if values[wider] > values[narrower] * (1 + GAP):
            yield f"narrower: {wider} is {values[wider] / values[narrower]:.4f} of {narrower}"


# The searches of the seeds in CI end by themselves, so the speed of the machine does not matter.
@repeated("seed", range(20), quick=[3], in_ci=[0, 3, 4])
def test_auto_keeps_the_laws(seed: int) -> None:
    """More freedom and another order of the flows cost nothing, and no baseline is better."""
    assert list(violations(seed)) == []
