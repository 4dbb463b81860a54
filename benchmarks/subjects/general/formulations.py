"""A user's own constraint at real size, and gossip against a hand-written CVXPY model.

All times are CPU seconds, except for the share of the time limit.

The first table passes the default plan as `around`, and solves with a limit of 60 s: once with a
constraint that this plan meets, and once with one that it violates.

In the second, 120 workers form a random 4-regular graph, and the four busiest links share a budget
of half their sum. topoplan's time includes loading, the default solve, and verification. The
hand-written model gets the same arrays, and CVXPY's default solver, SCS. For fastest mixing, SCS
has not converged after 10,000 iterations, so it runs again with a step size tuned to this graph.

The third table solves each template unchanged, and the fourth times the refusals of larger models.
"""

import itertools
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import cvxpy as cp
import networkx as nx
import numpy as np

import planner as pl
from benchmarks.support.timing import Figure, measure

CORE = (
    "flow_splitting",
    "heterogeneous_training",
    "hierarchical_sharding",
    "expert_placement",
    "gossip_rates",
    "entanglement_scheduling",
)
DEMANDS = 1000 * [{"from": "a", "to": "b", "min_fidelity": 0.8, "rate": "4 Hz"}]
TOO_LARGE: dict[str, dict[str, Any]] = {
    "flow_splitting": {
        "workload.routes": "per_flow",
        "workload.collective.operation": "all_to_all",
        "cluster.pools[0].nodes": 64,
    },
    "hierarchical_sharding": {
        "cluster.nodes": 1440,
        "job.global_batch": 138240,
        "policy.frameworks": ["any"],
        "policy.mixed": True,
    },
    "gossip_rates": {
        "topology": {"kind": "family", "family": "grid", "size": [21, 21], "bandwidth": "10 Gbit/s"}
    },
    "entanglement_scheduling": {"workload.demands": DEMANDS, "mode": "timetable"},
}

TIME_LIMIT = 60.0
WORKERS = 120
MIXING = {"objective": "fastest_mixing", "budget": {"node": 1}}
GOSSIP: tuple[tuple[str, dict[str, Any], dict[str, Any]], ...] = (
    ("`dsgd`", {"algorithm": "dsgd"}, {}),
    ("fastest mixing", MIXING, {"max_iters": 10_000}),
    ("fastest mixing, tuned SCS", MIXING, {"adaptive_scale": False, "scale": 0.003}),
)
"""Each comparison's name, the instance's fields, and the settings of the hand-written model."""

Rows = Callable[[pl.Formulation, pl.Result, bool], list[Any]]
"""Returns constraints for a model; its default result violates them if the flag is set."""


@dataclass(frozen=True)
class Extension:
    """An instance of real size, and the constraints that a user adds to it."""

    name: str
    instance: Callable[[], Any]
    rows: Rows


def template(problem: str, changes: Mapping[str, Any]) -> Any:
    """Return a problem's template with changes."""
    return pl.load(pl.new(problem), overrides=changes)


def regular_graph(workers: int, fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return gossip on a random 4-regular graph, with latencies of 1 to 20 ms."""
    rng = np.random.default_rng(0)
    edges = [
        {"a": f"w{a}", "b": f"w{b}", "latency": f"{rng.integers(1, 21)} ms"}
        for a, b in nx.random_regular_graph(4, workers, seed=0).edges
    ]
    topology = {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges}
    return {"problem": "gossip_rates", "message_size": "47 MB", "topology": topology, **fields}


def fat_tree() -> dict[str, Any]:
    """Return an all-reduce of 1,024 GPUs on three tiers."""
    nic = {"fabric": "eth", "profile": "RoCE-400", "count": 8}
    tree = {"kind": "fat_tree", "pods": 4, "leaves": 64, "spines": 8, "cores_per_spine": 4}
    tree |= {"link_rate": "800 Gbit/s", "core_rate": "800 Gbit/s"}
    pools = [{"name": "gpus", "nodes": 128, "gpu": "H100", "nics": [nic]}]
    return {
        "problem": "flow_splitting",
        "cluster": {"pools": pools, "fabrics": {"eth": tree}},
        "workload": {"collective": {"operation": "all_reduce", "size": "1 GB"}},
    }


def drained_link(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """Leave the busiest link unused."""
    link_time = model.variables["link_time"]
    edges = default.to_networkx().edges
    link = max((edge for edge in edges if edge in link_time), key=lambda edge: edges[edge]["load"])
    return [link_time[link] <= (0 if is_binding else default.value)]


def lighter_stage(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """Take a layer off the fullest stage."""
    layers = [stage.layers for stage in default.plan.stages]
    return [model.variables["layers"][int(np.argmax(layers))] <= max(layers) - int(is_binding)]


def less_memory(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """Leave a tenth of the memory free."""
    return [model.variables["memory"] <= (0.9 if is_binding else 1) * default.metrics["memory"]]


def experts_apart(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """In each layer, keep two experts without replicas apart."""
    copies = model.variables["copies"]
    rows = []
    for layer, experts in enumerate(default.plan.experts):
        singles = experts[np.bincount(experts)[experts] == 1].tolist()
        first, second = singles[0], singles[1 if is_binding else -1]
        rows += [copies[layer, first, gpu] + copies[layer, second, gpu] <= 1 for gpu in range(32)]
    return rows


def shared_cable(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """Halve the sum over the four busiest links."""
    [(quantity, variables)] = model.variables.items()
    edges = default.to_networkx().edges
    cable = sorted(edges, key=lambda edge: -edges[edge][quantity])[:4]
    limit = (0.5 if is_binding else 1) * sum(edges[edge][quantity] for edge in cable)
    return [sum(variables[edge] for edge in cable) <= limit]


def rival_demands(model: pl.Formulation, default: pl.Result, is_binding: bool) -> list[Any]:
    """Serve at most one of two demands."""
    admitted = list(model.variables["admitted"].values())
    return [sum(admitted[demand] for demand in default.plan.demand[:2]) <= 2 - int(is_binding)]


TWO_TIERS = {
    "cluster.pools[0].nodes": 512,
    "cluster.fabrics.eth.leaves": 64,
    "cluster.fabrics.eth.spines": 32,
}
TRAINING = {
    "model": "llama-3.1-405b",
    "cluster.pools[0].nodes": 128,
    "cluster.pools[1].nodes": 128,
    "job.global_batch": 1024,
}
SHARDING = {"cluster.nodes": 8192, "job.global_batch": 262144}
DEEPSEEK = {"model.base": "deepseek-v3", "model.bytes_per_weight": 1, "cluster.nodes": 4}
QUANTUM = {
    "workload.demands": [
        {"from": source, "to": target, "min_fidelity": 0.7, "rate": "2 Hz"}
        for source, target in 2 * list(itertools.permutations("abcde", 2))
    ]
}
DADAO = {"algorithm": "dadao", "budget": {"node": 1}}
EXTENSIONS = (
    Extension("flows, 4,096 GPUs", lambda: template("flow_splitting", TWO_TIERS), drained_link),
    Extension("flows, fat-tree of 1,024 GPUs", fat_tree, drained_link),
    Extension(
        "training, 405B on 2,048 GPUs",
        lambda: template("heterogeneous_training", TRAINING),
        lighter_stage,
    ),
    Extension(
        "sharding, 65,536 GPUs", lambda: template("hierarchical_sharding", SHARDING), less_memory
    ),
    Extension(
        "experts, DeepSeek-V3 on 32 GPUs",
        lambda: template("expert_placement", DEEPSEEK),
        experts_apart,
    ),
    Extension("gossip, DADAO, 400 workers", lambda: regular_graph(400, DADAO), shared_cable),
    Extension(
        "quantum, 40 demands", lambda: template("entanglement_scheduling", QUANTUM), rival_demands
    ),
)


def cpu_timed(call: Callable[..., Any], *arguments: Any, **options: Any) -> tuple[Any, float]:
    """Return the value of a call, and its CPU seconds with those of worker processes."""
    values = []

    def contender() -> Figure:
        values.append(call(*arguments, **options))
        return Figure(None)

    seconds = measure(contender, repeats=0).processor
    return values[0], seconds


def outcome(result: pl.Result) -> str:
    """Return a result's value and proof."""
    value = "no plan" if result.value is None else f"{result.value:.6g}"
    return f"{value} ({Figure.of(result).proof})"


def table_row(*cells: str | float) -> str:
    """Return a row of a table, in which numbers are seconds."""
    texts = (cell if isinstance(cell, str) else f"{cell:.2f}" for cell in cells)
    return f"| {' | '.join(texts)} |"


def extension_row(case: Extension) -> str:
    """Return the default result, and those with a constraint that it meets and violates."""
    instance = pl.load(case.instance())
    default, default_seconds = cpu_timed(pl.solve, instance)

    build_seconds = []
    cells: list[str | float] = []
    for is_binding in (False, True):
        model, seconds = cpu_timed(pl.formulate, instance, around=default)
        build_seconds.append(seconds)
        model.add(case.rows(model, default, is_binding))

        began = time.perf_counter()
        result, seconds = cpu_timed(model.solve, time_limit=TIME_LIMIT)
        limit_share = (time.perf_counter() - began) / TIME_LIMIT
        if is_binding:
            cells += [outcome(result), seconds]
        else:
            cells += [f"{result.value:.6g}", seconds, f"{100 * limit_share:.0f} %"]
    return table_row(case.name, f"{default.value:.6g}", default_seconds, max(build_seconds), *cells)


def by_topoplan(data: Mapping[str, Any], cable: list[int], limit: float) -> tuple[float, float]:
    """Return the optimum and the price of a budget on the edges `cable`."""
    model = pl.formulate(data)
    [variables] = model.variables.values()
    by_edge = list(variables.values())
    model.add(sum(by_edge[edge] for edge in cable) <= limit, "cable")
    value = model.solve().value
    return value, model.shadow_prices().set_index("constraint").price["cable"]


def by_hand(view: Any, cable: list[int], limit: float, **settings: Any) -> tuple[float, float]:
    """Return the same as `by_topoplan`, from the textbook SDP."""
    incidence = np.zeros((view.nodes, view.edges))
    for sign, end in zip((1, -1), view.ends.T, strict=True):
        incidence[end, np.arange(view.edges)] = sign
    identity = np.eye(view.nodes)
    mean = np.full_like(identity, 1 / view.nodes)

    rate, level = cp.Variable(view.edges), cp.Variable()
    laplacian = incidence @ cp.diag(rate) @ incidence.T
    if view.objective == "fastest_mixing":
        unit = 1 / (4 * view.duration.mean())  # SCS needs rates near one.
        budget = cp.sum(rate[cable]) <= limit / unit
        busy_share = abs(incidence) @ cp.multiply(unit * view.duration, rate)
        rows = [laplacian + mean >> level * (identity - mean), rate >= 0, busy_share <= 1]
        value = cp.Problem(cp.Maximize(level), [*rows, budget]).solve(**settings)
        return unit * value, float(budget.dual_value)

    budget = cp.sum(rate[cable]) <= limit
    error = identity - mean - laplacian
    rows = [error << level * identity, error >> -level * identity]
    value = cp.Problem(cp.Minimize(level), [*rows, budget]).solve(**settings)
    return value, -float(budget.dual_value)


def gossip_rows() -> Iterator[str]:
    """Yield the optimum, price and time of both models, and the ratio of their times."""
    for name, fields, settings in GOSSIP:
        data = regular_graph(WORKERS, fields)
        rate = pl.solve(data).plan.rate
        cable = np.argsort(-rate)[:4].tolist()
        limit = 0.5 * rate[cable].sum()

        # A small instance first loads the libraries of both.
        small = regular_graph(8, fields)
        by_topoplan(small, [0], limit)
        by_hand(pl.load(small).view, [0], limit)

        ours, our_seconds = cpu_timed(by_topoplan, data, cable, limit)
        theirs, their_seconds = cpu_timed(by_hand, pl.load(data).view, cable, limit, **settings)
        figures = [f"{value:.6g}, {price:.4g}" for value, price in (ours, theirs)]
        ratio = f"{their_seconds / our_seconds:.1f}"
        yield table_row(name, figures[0], our_seconds, figures[1], their_seconds, ratio)


def template_row(problem: str) -> str:
    """Return the table row of a template: `auto`, the default solver, and OR-Tools."""
    instance = template(problem, {})
    runs = [("auto", {}), ("formulation", {}), ("formulation", {"backend": "ortools"})]
    cells: list[str | float] = []
    for method, options in runs:
        if options and problem == "gossip_rates":
            cells += ["", ""]
            continue
        result, seconds = cpu_timed(pl.solve, instance, method, options=options)
        cells += [outcome(result), seconds]
    return table_row(problem, *cells)


def refusal_row(problem: str) -> str:
    """Return the table row of a template that is too large."""

    def attempt() -> str:
        try:
            pl.formulate(template(problem, TOO_LARGE[problem]))
        except pl.CapabilityError:
            return "refused"
        return "built"

    changed = ", ".join(
        f"{len(value)} demands" if path == "workload.demands" else f"`{path}={value}`"
        for path, value in TOO_LARGE[problem].items()
    )
    return table_row(problem, changed, *cpu_timed(attempt))


def report(*, quick: bool, repeats: int) -> str:
    """Return the tables; `quick` runs only flows."""
    problems = ["flow_splitting"] if quick else list(CORE)
    lines = [
        "| instance | default plan | s | build s | constraint met | s | of the limit "
        "| constraint violated (proof) | s |",
        "|---|--:|--:|--:|--:|--:|--:|---|--:|",
        *map(extension_row, EXTENSIONS[1:2] if quick else EXTENSIONS),
        "",
        "| gossip | topoplan: optimum, price | s | by hand: optimum, price | s | ratio |",
        "|---|---|--:|---|--:|--:|",
        *([] if quick else gossip_rows()),
        "",
        "| template | `auto` (proof) | s | `formulation` | s | with OR-Tools | s |",
        "|---|---|--:|---|--:|---|--:|",
        *map(template_row, problems),
        "",
        "| template | changes | model | s |",
        "|---|---|---|--:|",
        *(refusal_row(problem) for problem in problems if problem in TOO_LARGE),
    ]
    return "\n".join(lines)
