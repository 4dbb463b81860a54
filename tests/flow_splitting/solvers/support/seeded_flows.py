"""Seeded instances of flow splitting, and the verified result of a method on them."""

import pkgutil
from typing import NamedTuple

import numpy as np

from planner.models.flow_splitting import Instance, check_certificate, evaluate
from planner.solvers.flow_splitting import METHODS


class Quality(NamedTuple):
    """The result of a search, as recomputed from its plan and certificate."""

    objective: float
    certified_bound: float
    bound: float
    """The certified bound, or the solver-reported one if that is higher."""
    status: str
    subflows: int


def seeded_instance(family, splitting, flows, seed):
    """Return `flows` random flows on a random topology of a family.

    Fabrics are `two_tier`, `uniform` (two tiers, flows of one size), `fat_tree`, `budget`, `pins`
    and `per_target`. Graphs are `mesh` and `clos`.
    """
    rng = np.random.default_rng([flows, seed])
    if family in ("mesh", "clos"):
        topology, ends = _mesh(rng) if family == "mesh" else _clos(rng)
    else:
        topology, ends = _fabric(rng, family)
    largest = 1 if family == "uniform" else rng.choice([1, 4, 9, 40])
    workload = {"splitting": splitting, "flows": []}
    for _ in range(flows):
        source, target = rng.choice(ends, 2, replace=False).tolist()
        size = float(rng.integers(1, largest + 1))
        workload["flows"].append({"from": source, "to": target, "size": size})
    data = {"problem": "flow_splitting", "schema_version": 1, "name": family, "units": "normalised"}
    if family == "budget":
        data["limits"] = {"parts_per_step": flows + int(rng.integers(1, 6))}
    elif family == "pins":
        data["pin"] = {f"flow{flow}": "spine0" for flow in range(flows // 4)}
    elif family == "per_target":
        workload["routes"] = "per_target"
    data |= {"topology": topology, "workload": workload}
    return Instance.model_validate(data, context={"normalised": True})


def _fabric(rng, family):
    """Return a fabric with failed links, in which `spine0` reaches all leaves, and its ends."""
    leaves, spines = 2 * int(rng.integers(2, 5)), int(rng.integers(3, 7))
    topology = {"kind": "leaf_spine", "leaves": leaves, "spines": spines, "link_rate": 1.0}
    failures = np.argwhere(rng.random((leaves, spines - 1)) < rng.choice([0.0, 0.15, 0.4]))
    topology["failed_links"] = [
        {"leaf": f"leaf{leaf}", "spine": f"spine{spine + 1}"} for leaf, spine in failures
    ]
    if family == "fat_tree":
        topology |= {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": 0.75}
    if family == "per_target":
        return topology | {"hosts_per_leaf": 8}, [f"host{host}" for host in range(8 * leaves)]
    if family in ("two_tier", "uniform") and rng.random() < 0.25:
        topology["parallel_links"] = 2
    return topology, [f"leaf{leaf}" for leaf in range(leaves)]


def _mesh(rng):
    """Return a ring with random chords and rates, and its nodes."""
    nodes = int(rng.integers(4, 14))
    links = [(node, (node + 1) % nodes) for node in range(nodes)]
    links += [rng.choice(nodes, 2, replace=False) for _ in range(rng.integers(1, nodes))]
    return _graph(nodes, links, rng.integers(1, 4, len(links)), nodes)


def _clos(rng):
    """Return a leaf-spine fabric with missing links as a graph, and its leaves."""
    leaves, spines = int(rng.integers(3, 8)), int(rng.integers(3, 6))
    links = [
        (leaf, leaves + spine)
        for leaf, spine in np.ndindex(leaves, spines)
        if spine == 0 or rng.random() > 0.2
    ]
    return _graph(leaves + spines, links, np.ones(len(links)), leaves)


def _graph(nodes, links, rates, ends):
    rows = [
        {"a": f"node{a}", "b": f"node{b}", "rate": float(rate)}
        for (a, b), rate in zip(links, rates, strict=True)
    ]
    return {"kind": "graph", "nodes": nodes, "links": rows}, [f"node{end}" for end in range(ends)]


def search_quality(method, instance, run):
    """Call a method directly, and verify its answer."""
    entry = next(each.entry for each in METHODS if each.name == method)
    answer = pkgutil.resolve_name(entry)(instance, run)
    evaluation = evaluate(instance, answer.plan)
    checked = check_certificate(instance, answer.certificate)
    assert evaluation.violations == checked.violations == ()
    objective, certified = evaluation.objective.value, checked.bounds[evaluation.objective.name]
    bound = max(certified, answer.solver_bound or 0.0)
    status = "optimal" if objective <= bound * (1 + 1e-6) else "feasible"
    return Quality(objective, certified, bound, status, int(evaluation.metrics["parts"]))
